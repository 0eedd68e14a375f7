//! Tests flag parsing with valid and invalid values.

use clap::Parser;

use super::*;

const RAW_DISK: &str = r#"[{"name":"disk","type":"SCALAR","scalar":{"value":1},
    "disk":{"source":{"type":"RAW"}}}]"#;

#[derive(Debug, Parser)]
struct Cli {
    #[command(flatten)]
    flags: Flags,
}

pub(crate) fn parse_flags(extra_args: &[&str]) -> Result<Config, ConfigError> {
    let base = ["agent", "--master", "h1:5050,h2:5050", "--work-dir", "/w"];
    Cli::try_parse_from(base.iter().chain(extra_args)).unwrap().flags.into_config()
}

#[test]
fn defaults() {
    let config = parse_flags(&[]).unwrap();
    assert_eq!(config.masters.len(), 2);
    assert_eq!(config.hostname, "127.0.0.1");
    assert_eq!(config.advertise.to_string(), "127.0.0.1:5051");
    assert!(config.ignored_flags.is_empty());
    assert!(config.resources.is_empty());
}

#[test]
fn booleans_and_empty_values() {
    assert_eq!(parse_flags(&["--strict"]).unwrap().ignored_flags, Vec::<&str>::new());
    assert_eq!(parse_flags(&["--strict=false"]).unwrap().ignored_flags, ["strict"]);
    assert_eq!(parse_flags(&["--hostname", ""]).unwrap().hostname, "127.0.0.1");
}

#[test]
fn zero_counts_as_named() {
    let config = parse_flags(&["--resources", "cpus:0;mem(ads):64"]).unwrap();
    assert_eq!(config.resource_names, BTreeSet::from(["cpus".to_owned(), "mem".to_owned()]));
    let config =
        parse_flags(&["--resources", r#"[{"name":"disk","type":"SCALAR","scalar":{"value":0}}]"#]);
    assert_eq!(config.unwrap().resource_names, BTreeSet::from(["disk".to_owned()]));
}

#[test]
fn invalid_flag_gives_one_line_naming_it() {
    for (flags, flag) in [
        (&["--listen", "nowhere"][..], "listen"),
        (&["--listen", "0.0.0.0:5051"], "advertise"),
        (&["--resources", "cpus"], "resources"),
        (&["--resources", "file:///does/not/exist"], "resources"),
        (&["--resources", "[{"], "resources"),
        (&["--resources", RAW_DISK], "resources"),
        (&["--attributes", "a:{x}"], "attributes"),
        (&["--default-role", "a b"], "default-role"),
        (&["--credential", "/does/not/exist"], "credential"),
        (&["--reconfiguration-policy", "any"], "reconfiguration-policy"),
        (&["--gc-delay", "1 fortnight"], "gc-delay"),
        (&["--executor-reregistration-timeout", "16secs"], "executor-reregistration-timeout"),
        (&["--recover", "maybe"], "recover"),
        (&["--strict=perhaps"], "strict"),
    ] {
        let error = parse_flags(flags).expect_err(flag);
        assert_eq!(error.flag, flag, "{error}");
        assert_eq!(error.to_string().lines().count(), 1, "{error}");
    }
    let no_master = Cli::try_parse_from(["agent", "--work-dir", "/w"]).unwrap();
    assert_eq!(no_master.flags.into_config().unwrap_err().flag, "master");
}

#[test]
fn secret_is_not_shown() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("credential");
    std::fs::File::create(&path)
        .and_then(|mut f| std::io::Write::write_all(&mut f, br#"{"principal":"p","secret":"s 3"}"#))
        .unwrap();
    let config = parse_flags(&["--credential", path.to_str().unwrap()]).unwrap();
    assert!(!format!("{config:?}").contains("s 3"));
    assert_eq!(config.credential.unwrap().header(), "Basic cDpzIDM=");
}

#[test]
fn each_exposure_names_the_flag_that_closes_it() {
    let flags = |extra_args: &[&str]| -> Vec<&str> {
        let exposures = parse_flags(extra_args).unwrap().exposures();
        exposures.into_iter().map(|text| text.split_once("; set ").unwrap().1).collect()
    };
    let all = [
        "--authenticate-http-readonly",
        "--authenticate-http-readwrite",
        "--authenticate-http-executors",
        "--tls-cert and --tls-key",
    ];
    assert_eq!(flags(&[]), all);
    assert_eq!(flags(&[all[2]]), [all[0], all[1], all[3]]);
}

#[test]
fn doubtful_declarations_start_with_a_warning() {
    let json = r#"--resources=[{"name":"ports","type":"RANGES","rolle":"a",
        "ranges":{"range":[{"begin":1.0,"end":2.0}]}}]"#;
    for (flag, warning) in [
        ("--resources=cpus:1 5", "has a space"),
        ("--resources=cpu:1", "did you mean 'cpus'"),
        ("--attributes=\"rack:a", "unmatched quote"),
        ("--attributes=file:///dev/null", "is empty"),
        (json, "'rolle' in [0]; did you mean 'role'"),
    ] {
        let warnings = parse_flags(&[flag]).unwrap().warnings;
        assert!(matches!(&warnings[..], [only] if only.contains(warning)), "{warnings:?}");
    }
    assert!(parse_flags(&["--resources=cpus:1; mem:1G;"]).unwrap().warnings.is_empty());
}

#[test]
fn zk_url_is_parsed_and_its_secret_is_not_shown() {
    let parse = |url| Cli::parse_from(["a", "--work-dir=w", "--master", url]).flags.into_config();
    let config = parse("zk://user:hunter2@a:1,b:2/mesos/").unwrap();
    assert!(!format!("{config:?}").contains("hunter2"));
    let url = config.zk.unwrap();
    assert_eq!((url.servers.len(), url.path.as_str()), (2, "/mesos"));
    for url in ["zk://user:hunter2@a:1", "zk://user:hunter2@a/mesos", "zk:///mesos"] {
        assert!(!parse(url).unwrap_err().to_string().contains("hunter2"));
    }
}

#[test]
fn a_repeated_acl_key_is_a_warning() {
    let config = parse_flags(&["--acls", r#"{"view_flags":[],"view_flags":[]}"#]).unwrap();
    assert!(config.warnings.concat().contains("duplicate key 'view_flags'"));
}
