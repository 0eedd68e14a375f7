//! Tests the flags of `holdfast master`: parsing, defaults and error messages.

use clap::Parser;
use master::config::{Config, Flags};

#[derive(Parser)]
#[command(no_binary_name = true)]
struct CommandLine {
    #[command(flatten)]
    flags: Flags,
}

const REQUIRED_FLAGS: &[&str] = &["--id", "1", "--work-dir", "d", "--peers", "1=127.0.0.1:6050"];

fn config(extra_flags: &[&str]) -> Result<Config, String> {
    let args = REQUIRED_FLAGS.iter().chain(extra_flags);
    let flags = CommandLine::try_parse_from(args).map_err(|error| error.to_string())?.flags;
    flags.into_config().map_err(|error| error.to_string())
}

fn check_rejected(extra_flags: &[&str], expected: &str) {
    let error = config(extra_flags).err().unwrap_or_else(|| panic!("{extra_flags:?} is accepted"));
    assert!(error.contains(expected), "{extra_flags:?}: {error}");
}

#[test]
fn defaults_match_the_documentation() {
    let config = config(&[]).unwrap();
    assert_eq!(config.listen.to_string(), "127.0.0.1:5050");
    assert_eq!(config.advertise.to_string(), "127.0.0.1:5050");
    assert_eq!(config.peer_listen.to_string(), "127.0.0.1:6050");
    assert_eq!(config.heartbeat.as_millis(), 100);
    assert_eq!(config.election_timeout.as_millis(), 300);
    assert_eq!(config.agent_ping_timeout.as_secs(), 15);
    assert_eq!(config.agent_pings_missed_max, 5);
    assert!(config.ignored.is_empty());
    for (name, value) in [
        ("allocation_interval", "1secs"),
        ("agent_reregister_timeout", "10mins"),
        ("min_allocatable_resources", "cpus:0.01|mem:32"),
        ("authenticate_http_readwrite", "false"),
        ("root_submissions", "true"),
        ("agent_ping_timeout", "15secs"),
    ] {
        assert_eq!(config.flags.get(name).map(String::as_str), Some(value), "{name}");
    }
    assert_eq!(config.flags.get("offer_timeout"), None);
}

#[test]
fn every_documented_flag_parses() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("f");
    std::fs::write(&file, "{}").unwrap();
    let file = file.to_str().unwrap();
    let config = config(&[
        "--listen=0.0.0.0:5050",
        "--advertise=h:1",
        "--peer-listen=[::]:2",
        "--zk-listen=127.0.0.1:2181",
        "--authenticate-http=false",
        "--authenticate-http-readonly=false",
        "--authenticate-agents=false",
        "--acls",
        file,
        "--roles=a,b/c",
        "--heartbeat-interval=50ms",
        "--election-timeout=0.5s",
        "--allocation-interval=1s",
        "--offer-timeout=3secs",
        "--min-allocatable-resources=cpus:0.01|mem:32|disk:1",
        "--agent-ping-timeout=1s",
        "--max-agent-ping-timeouts=2",
        "--agent-reregister-timeout=1s",
        "--agent-timeout-spans-elections",
        "--agent-removal-rate-limit=1/10mins",
        "--recovery-agent-removal-limit=80%",
        "--registry-gc-interval=15mins",
        "--registry-max-agent-age=2weeks",
        "--registry-max-agent-count=5",
        "--max-completed-frameworks=1",
        "--root-submissions=false",
        "--publish-per-framework-metrics",
        "--cluster",
        "",
    ])
    .unwrap();
    assert_eq!(config.advertise.to_string(), "h:1");
    assert_eq!(config.election_timeout.as_millis(), 500);
    for name in ["max_completed_frameworks", "publish_per_framework_metrics"] {
        assert!(config.ignored.contains(&name), "{name}");
    }
    assert_eq!(config.flags["cluster"], "");
    assert_eq!(config.flags["root_submissions"], "false");
}

#[test]
fn authenticate_frameworks_requires_credentials_of_frameworks() {
    check_rejected(&["--authenticate-frameworks"], "frameworks: requires --credentials");
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("credentials");
    std::fs::write(&file, r#"{"credentials": [{"principal": "a", "secret": "b"}]}"#).unwrap();
    let flags = ["--authenticate-frameworks", "--authenticate-http-frameworks=false"];
    let config =
        config(&[&flags[..], &["--credentials", file.to_str().unwrap()]].concat()).unwrap();
    assert!(config.ignored.is_empty());
    assert_eq!(config.flags["authenticate_frameworks"], "true");
    assert_eq!(config.flags["authenticate_http_frameworks"], "true");
}

#[test]
fn errors_name_the_flag_and_the_expected_value() {
    check_rejected(&["--listen=5050"], "--listen '5050': expected host:port");
    check_rejected(&["--listen=h:0"], "expected a port from 1 to 65535");
    check_rejected(&["--listen="], "--listen '': expected host:port");
    check_rejected(&["--listen=0.0.0.0:5050"], "--advertise: expected an address");
    check_rejected(&["--listen=0.0.0.0:5050", "--advertise=[::]:1"], "--advertise is [::]:1");
    check_rejected(&["--listen=h:65000"], "--peer-listen: expected host:port");
    check_rejected(&["--election-timeout=150ms"], "at least twice --heartbeat-interval");
    check_rejected(&["--heartbeat-interval=1ms"], "--heartbeat-interval 1ms: expected at least");
    check_rejected(&["--agent-ping-timeout=1ms"], "--agent-ping-timeout 1ms: expected from 1secs");
    check_rejected(&["--max-agent-ping-timeouts=0"], "max-agent-ping-timeouts");
    check_rejected(&["--heartbeat-interval=5"], "heartbeat-interval");
    check_rejected(&["--authenticate-http"], "--authenticate-http: requires --credentials");
    check_rejected(&["--authenticate-agents"], "--authenticate-agents: requires --credentials");
    check_rejected(&["--authenticate-http=yes"], "yes");
    check_rejected(&["--credentials=/nonexistent/file"], "--credentials '/nonexistent/file'");
    check_rejected(&["--acls=/nonexistent/file"], "--acls '/nonexistent/file': ");
    check_rejected(&["--acls={nope"], "--acls '{nope': expected a JSON object");
    check_rejected(&["--acls={\"view_role\":[]}"], "'view_role' is not an ACL action");
    check_rejected(&["--tls-ca=c"], "--tls-ca 'c': requires --tls-cert and --tls-key");
    check_rejected(&["--tls-cert=c"], "--tls-key '': required with a certificate");
    check_rejected(
        &["--tls-cert=/nonexistent/c", "--tls-key=k"],
        "--tls-cert '/nonexistent/c': No",
    );
    check_rejected(&["--peer-tls-key=k"], "--peer-tls-cert '': required with a key");
    check_rejected(&["--roles=a,*/b"], "--roles '*/b': expected a role, ");
    check_rejected(&["--recovery-agent-removal-limit=80"], "expected a percentage");
    check_rejected(&["--registry-max-agent-count=-1"], "registry-max-agent-count");
    check_rejected(&["--no-such-flag"], "no-such-flag");
}

#[test]
fn peers_contain_this_master_once() {
    let peers = |text: &str| {
        let args = ["--id=2", "--work-dir=d", "--peers", text];
        let flags =
            CommandLine::try_parse_from(args).unwrap_or_else(|error| panic!("{error}")).flags;
        flags.into_config().map(|config| config.peers.len()).map_err(|error| error.to_string())
    };
    assert_eq!(peers("1=h:1,2=h:2,3=h:3"), Ok(3));
    assert_eq!(peers("2=h:2"), Ok(1));
    for (text, expected) in [
        ("", "--peers: expected"),
        ("1=h:1", "--peers: expected an entry for --id 2, found 1"),
        ("2=h:1,2=h:2", "the id 2 is listed twice"),
        ("h:1", "found no '='"),
        ("x=h:1", "the id must be a positive integer"),
        ("0=h:1", "the id must be a positive integer"),
        ("2=h", "--peers '2=h': expected id=host:port, expected host:port"),
        ("2=0.0.0.0:1", "the peers can reach"),
    ] {
        let error = peers(text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
    let args =
        CommandLine::try_parse_from(["--id=1", "--work-dir=d"]).unwrap_or_else(|e| panic!("{e}"));
    assert!(args.flags.into_config().unwrap_err().to_string().starts_with("--peers: expected"));
}

#[test]
fn credentials_are_read_at_the_start() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("credentials.json");
    let flag = format!("--credentials=file://{}", file.display());
    std::fs::write(&file, r#"{"credentials":[{"principal":"ops","secret":"s"}]}"#).unwrap();
    assert!(config(&[&flag, "--authenticate-http"]).is_ok());
    std::fs::write(&file, "ops s").unwrap();
    check_rejected(&[&flag], "--credentials");
}

#[test]
fn access_control_lists_come_inline_or_from_a_file() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("acls.json");
    let rules = r#"{"permissive":false,"register_agents":
        [{"principals":{"values":["a"]},"agents":{"type":"ANY"}}]}"#;
    std::fs::write(&file, rules).unwrap();
    for value in
        [rules.to_owned(), file.display().to_string(), format!("file://{}", file.display())]
    {
        let config = config(&[&format!("--acls={value}")]).unwrap();
        let may_register = |name: &str| {
            let principal = resources::types::id::Principal::new(name);
            config.authorizer.may(Some(&principal), master::auth::Action::RegisterAgent, None)
        };
        assert!(may_register("a") && !may_register("b"), "{value}");
        assert_eq!(config.flags["acls"], value);
        assert!(config.ignored.is_empty());
    }
}

/// ACLs are read once. An invalid file prevents startup, and later changes to the file have no
/// effect.
#[test]
fn z02_invalid_acls_fail_only_at_startup() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("acls.json");
    let none = r#"{"register_agents":[{"principals":{"type":"ANY"},"agents":{"type":"NONE"}}]}"#;
    std::fs::write(&file, none).unwrap();
    let started = config(&["--acls", file.to_str().unwrap()]).unwrap();
    std::fs::write(&file, "{broken").unwrap();
    let register = master::auth::Action::RegisterAgent;
    assert!(
        !started.authorizer.may(None, register, None),
        "the ACLs loaded at startup still apply"
    );
    check_rejected(&["--acls", file.to_str().unwrap()], "expected a JSON object");
    std::fs::write(
        &file,
        r#"{"view_flags":[{"principals":{"type":"ANY"},
        "flags":{"values":["x"]}}]}"#,
    )
    .unwrap();
    check_rejected(&["--acls", file.to_str().unwrap()], "can only be ANY or NONE");
}

#[test]
fn a_whitelist_holds_its_roles_and_star() {
    let roles = |value: &str| config(&[&format!("--roles={value}")]).unwrap().whitelist.unwrap();
    let names = |value: &str| roles(value).iter().map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!(names("b/c,a"), ["*", "a", "b/c"]);
    assert_eq!(names(""), ["*"]);
    assert!(config(&[]).unwrap().whitelist.is_none());
}

#[test]
fn a_repeated_acl_key_is_a_warning() {
    let config = config(&["--acls", r#"{"run_tasks":[],"run_tasks":[]}"#]).unwrap();
    assert!(config.warnings.concat().contains("duplicate key 'run_tasks'"));
}

#[test]
fn shared_settings_differ_only_if_their_effect_does() {
    let dir = tempfile::tempdir().unwrap();
    let login = |principal: &str, secret: &str| {
        let entry = serde_json::json!({"principal": principal, "secret": secret});
        let path = dir.path().join(secret);
        std::fs::write(&path, format!(r#"{{"credentials":[{entry}]}}"#)).unwrap();
        format!("--credentials={}", path.display())
    };
    let acls = |more: &str, users: &str| {
        let rule = format!(r#"{{"principals":{{"type":"ANY"}},"users":{{"values":[{users}]}}}}"#);
        format!(r#"--acls={{{more}"run_tasks":[{rule}]}}"#)
    };
    let check = |one: &str, other: &str, expected: &[&str]| {
        let [one, other] = [one, other].map(|it| config(&[it]).unwrap().shared_settings());
        let names = one.keys().filter(|it| other.get(*it).is_some_and(|value| *value != one[*it]));
        assert_eq!(Vec::from_iter(names.map(String::as_str)), expected);
    };
    check("--offer-timeout=60secs", "--offer-timeout=1mins", &[]);
    check("--roles=a,b", "--roles=b,*,a", &[]);
    check("--min-allocatable-resources=mem:32.0|cpus:0.010", "--whitelist=*", &[]);
    check("--listen=127.0.0.2:5", "--hostname=other", &[]);
    check("--snapshot-dir=a", "--snapshot-dir=b", &[]);
    check("--snapshot-dir=a", "--root-submissions=false", &["root-submissions", "snapshot-dir"]);
    check(&login("ann", "one"), &login("ann", "two"), &[]);
    check(&login("ann", "one"), &login("bob", "two"), &["credentials"]);
    let both = acls("", r#""a","b""#);
    check(&both, &acls(r#""permissive": true, "view_roles": [],"#, r#""b","a""#), &[]);
    check(&both, &acls("", r#""a""#), &["acls"]);
    check(&both, &acls(r#""permissive":false,"#, r#""a","b""#), &["acls"]);
}

#[test]
fn every_flag_is_shared_or_known_not_to_be() {
    let own = "id listen advertise peer-listen peers join replaces work-dir hostname weights \
               external-log-file secrets-key tls-key issuer-dir peer-tls-key peer-tls-ca api-name";
    let shorthands = ["authenticate-http", "authenticate-frameworks"];
    let command = <CommandLine as clap::CommandFactory>::command();
    let mut flags: Vec<_> = command.get_arguments().collect();
    flags.retain(|it| !it.get_help().unwrap().to_string().starts_with("Ignored"));
    let mut flags: Vec<_> = flags.iter().filter_map(|it| it.get_long()).collect();
    flags.retain(|flag| own.split(' ').chain(shorthands).all(|it| it != *flag));
    flags.sort_unstable();
    let shared = config(&["--snapshot-dir=d"]).unwrap().shared_settings();
    assert_eq!(Vec::from_iter(shared.into_keys()), flags);
}
