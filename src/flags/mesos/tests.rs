//! Checks the table against Mesos' flags, our own flags and the docs, and parses Mesos command
//! lines.

use std::collections::BTreeSet;

use super::*;
use crate::exit::Failure;
use crate::flags::Process;

/// One line per flag of Mesos 1.11: the process, the name and its deprecated name, if any.
const MESOS_FLAGS: &str = include_str!("../../../tests/data/mesos-1.11-flags.txt");
const PAGE: &str = include_str!("../../../docs/mesos/mesos-flags.md");

/// Parses a shell line, in which the words that begin with a capital letter are variables.
fn parse<F: clap::Args>(process: Process, line: &str) -> Result<(F, Notes), String> {
    let (variables, argv): (Vec<String>, Vec<String>) =
        line.split(' ').map(str::to_owned).partition(|word| word.starts_with(char::is_uppercase));
    let variables = variables.iter().map(|word| word.split_once('=').unwrap());
    let environment = variables.map(|(name, value)| (name.to_owned(), value.into())).collect();
    match process.parse_with(&argv, &environment) {
        Ok((flags, _, notes)) => Ok((flags, notes)),
        Err(Failure::Usage(text)) => Err(text),
        Err(other) => panic!("{other:?}"),
    }
}

fn master(line: &str) -> Result<(master::config::Flags, Notes), String> {
    parse(crate::MASTER, &format!("--id=1 --work_dir=w {line}"))
}

fn agent(line: &str) -> Result<(agent::Flags, Notes), String> {
    parse(crate::AGENT, line)
}

#[test]
fn every_mesos_flag_is_treated_as_the_table_says() {
    for (daemon, command) in [
        (Daemon::Master, crate::MASTER.command::<master::config::Flags>()),
        (Daemon::Agent, crate::AGENT.command::<agent::Flags>()),
    ] {
        let warnings = |line: String| match daemon {
            Daemon::Master => master(&line).map(|(_, notes)| notes.warnings.concat()),
            Daemon::Agent => agent(&line).map(|(_, notes)| notes.warnings.concat()),
        };
        let mut found = BTreeSet::new();
        let lines = MESOS_FLAGS.lines().filter_map(|line| line.strip_prefix(command.get_name()));
        for written in lines.flat_map(str::split_whitespace) {
            let name = daemon.current_name(&written.replace('_', "-")).expect(written);
            let own = command.get_arguments().find(|it| it.get_long() == Some(name.as_str()));
            let help = own.map(|it| it.get_help().unwrap().to_string().to_lowercase());
            for flag in [format!("--{written}"), format!("MESOS_{}", written.to_uppercase())] {
                let set = |value: &str| warnings(format!("{flag}={value}"));
                let is_right = match (daemon.treatment(&name).unwrap(), &help) {
                    (Treatment::Honoured(_), Some(help)) => !help.contains("ignored"),
                    (Treatment::Ignored(reason), Some(help)) => {
                        help.contains("ignored") && help.contains(&reason.to_lowercase())
                    }
                    (Treatment::Ignored(reason), None) => set("x").unwrap().contains(reason),
                    (Treatment::Refused(advice), None) => set("x").unwrap_err().contains(advice),
                    (Treatment::Only(values, advice), None) => {
                        values.split(" or ").all(|value| set(value).unwrap().is_empty())
                            && set("x").unwrap_err().contains(advice)
                    }
                    _ => false,
                };
                assert!(is_right, "{daemon:?} {flag}");
            }
            found.insert(name.replace('-', "_"));
        }
        let mut listed: Vec<&str> = daemon.rows().flat_map(|row| row.0.split(' ')).collect();
        listed.sort_unstable();
        assert_eq!(listed, Vec::from_iter(found));
    }
}

#[test]
fn no_security_flag_is_ignored() {
    let security = "acls|authenticat(e|ors)|authoriz|credential|secret|firewall|seccomp|capabilit|\
                    allow|enforce|whitelist|_user|root_sub|modules|hooks|isolation";
    let security = regex::Regex::new(security).unwrap();
    for (names, treatment) in [BOTH, MASTER, AGENT].concat() {
        assert!(
            !(matches!(treatment, Treatment::Ignored(_)) && security.is_match(names)),
            "{names}"
        );
    }
}

#[test]
fn the_docs_have_the_same_table() {
    let page = PAGE.replace('`', "");
    let mut lines = page.lines().skip_while(|line| !line.starts_with("| Process |")).skip(2);
    for (process, rows) in [("Both", BOTH), ("Master", MASTER), ("Agent", AGENT)] {
        for (names, treatment) in rows {
            let text = match *treatment {
                Treatment::Honoured("") => "Honoured".to_owned(),
                Treatment::Honoured(note) => format!("Honoured: {note}"),
                Treatment::Only(values, advice) => format!("Only {values}: {advice}"),
                Treatment::Ignored(reason) => format!("Ignored: {reason}"),
                Treatment::Refused(advice) => format!("Refused: {advice}"),
            };
            let expected = format!("| {process} | {} | {text} |", names.replace(' ', ", "));
            assert_eq!(lines.next(), Some(expected.as_str()));
        }
    }
    assert_eq!(lines.next(), None);
}

#[test]
fn spellings_of_booleans() {
    for (line, expected) in [
        ("--authenticate_slaves", true),
        ("--authenticate_agents=1", true),
        ("MESOS_AUTHENTICATE_SLAVES=", true),
        ("MESOS_authenticate_agents=\"True\"\r", true),
        ("MESOS_AUTHENTICATE_AGENTS=true --no-authenticate_slaves", false),
    ] {
        assert_eq!(master(line).unwrap().0.authenticate_agents, expected, "{line}");
    }
}

#[test]
fn mesos_variables_come_last_and_values_may_be_files_or_lists() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        std::fs::write(folder.path().join(name), text).unwrap();
        folder.path().join(name).display().to_string()
    };
    for (line, expected) in [
        ("--quiet".to_owned(), "m"),
        ("HOLDFAST_ROLES=h".to_owned(), "h"),
        (format!("--config {}", file("c", "ROLES = ['a', 'b']")), "a,b"),
        (format!("--roles=file://{}", file("r", "\u{feff}f\r\n")), "f"),
    ] {
        assert_eq!(master(&format!("MESOS_ROLES=m {line}")).unwrap().0.roles.unwrap(), expected);
    }
}

#[test]
fn addresses() {
    for (line, listen, advertise, warning) in [
        ("--ip=::1", "[::1]:5051", None, ""),
        ("MESOS_PORT=7", "127.0.0.1:7", None, "listening on 127.0.0.1:7 only"),
        ("--ip=0.0.0.0 --port=7 --advertise_ip=h", "0.0.0.0:7", Some("h:7"), ""),
        ("--listen=h:1 --port=1 --advertise_port=2", "h:1", Some("h:2"), ""),
        ("--listen=h:1 --port=2", "h:1", None, "--port is ignored, because --listen is set"),
    ] {
        let (flags, notes) = agent(line).unwrap();
        assert_eq!((flags.listen.as_str(), flags.advertise.as_deref()), (listen, advertise));
        let warnings = notes.warnings.concat();
        assert!(
            warnings.starts_with(warning) && warnings.is_empty() == warning.is_empty(),
            "{line}"
        );
    }
}

#[test]
fn mistakes_are_named() {
    for (line, expected) in [
        ("--zk=zk://u:hunter2@h:1/mesos --hooks=x", "--zk-listen. the Mesos flag --hooks"),
        ("MESOS_PORT=x", "expected a port number (from environment variable MESOS_PORT)"),
        ("MESOS_AUTHENTICATE_AGENTS=1 MESOS_AUTHENTICATE_SLAVES=0", "remove one"),
        ("MESOS_AUTHENTICATE=ture", "(from environment variable MESOS_AUTHENTICATE)"),
        ("LIBPROCESS_SSL_ENABLED=1", "--tls-cert"),
        ("--no-acls", "boolean flag"),
        ("--no-root_submissions=false", "takes no value"),
        ("--cluster=file:///nonexistent/cluster", "No such file"),
    ] {
        let error = master(line).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{line}: {error}");
    }
    for line in ["MESOS_ACL=x", "HOLDFAST_ACL=x"] {
        assert!(master(line).unwrap().1.warnings.concat().ends_with("did you mean --acls?"));
    }
}
