//! Tests `holdfast context`, which stores connection settings under a name.

use std::fs;
use std::path::Path;
use std::process::Output;

use crate::support::harness::{DevCluster, assert_success, command, free_port, stderr_of};

/// Runs a command with `home` as the configuration directory.
fn run(home: &Path, line: &str) -> Output {
    let args: Vec<&str> = line.split_whitespace().collect();
    command(&args).env("XDG_CONFIG_HOME", home).output().unwrap()
}

fn stdout_of(home: &Path, line: &str) -> String {
    let output = run(home, line);
    assert_success(&output);
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a command that must fail with a one-line usage error, and returns that line.
fn usage_error(home: &Path, line: &str) -> String {
    let output = run(home, line);
    assert_eq!(output.status.code(), Some(2), "{line}: {}", stderr_of(&output));
    assert_eq!(stderr_of(&output).lines().count(), 1, "{}", stderr_of(&output));
    stderr_of(&output)
}

#[tokio::test]
async fn contexts_store_connection_settings() {
    let dev = DevCluster::start(1, 1);
    let masters = dev.cluster.masters().join(",");
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path();
    let file = home.join("holdfast/config.toml");
    fs::create_dir(home.join("holdfast")).unwrap();
    fs::write(&file, "# Mine.\n").unwrap();
    fs::write(home.join("ops"), r#"{"principal": "ops", "secret": "word"}"#).unwrap();

    let credential = home.join("ops").display().to_string();
    stdout_of(home, &format!("context set here --master {masters} --credential {credential}"));
    stdout_of(home, "context set gone --master 127.0.0.1:1");
    assert!(stdout_of(home, "--context here status").contains("leader"));
    stdout_of(home, "context use here");
    assert!(stdout_of(home, "status").contains("leader"));
    // The context also supplies the principal.
    stdout_of(home, "reservation create --agent S0 --role ads --resources cpus:1");
    assert!(stdout_of(home, "-o json reservation list").contains("\"ops\""));
    let list = stdout_of(home, "context list");
    assert!(list.contains(&masters) && !list.contains("word"), "{list}");
    assert!(fs::read_to_string(&file).unwrap().contains("# Mine.\n"));

    // Flags override the context, and `--context` overrides the current context.
    assert!(stdout_of(home, "--master 127.0.0.1:1 server status").contains("refused"));
    assert!(stdout_of(home, "--context gone server status").contains("refused"));
    assert!(
        stdout_of(home, &format!("--context gone --master {masters} status")).contains("leader")
    );

    let line = usage_error(home, "--context nowhere status");
    assert!(line.contains("'nowhere'") && line.contains("has gone, here"), "{line}");
    stdout_of(home, "context remove here --yes");
    assert_eq!(run(home, "context show").status.code(), Some(1));
    fs::write(&file, "current = 'a'\n[context.a]\nmaster = 'b'\n").unwrap();
    let line = usage_error(home, "status");
    let location = format!("(from {}, key 'context.a.master')", file.display());
    assert!(line.contains(&location), "{line}");
    fs::write(&file, "[context.a]\nmastr = 'b:1'\n").unwrap();
    assert!(usage_error(home, "--context a status").contains("key 'context.a.mastr'"));
    assert!(
        usage_error(home, "context set b --master a:1 --principal p --secret s").contains("file")
    );
}

#[test]
fn a_connection_error_names_the_context_that_is_not_in_use() {
    let folder = tempfile::tempdir().unwrap();
    let (home, closed) = (folder.path(), format!("127.0.0.1:{}", free_port()));
    let saved = stdout_of(home, &format!("context set prod --master {closed}"));
    assert!(saved.ends_with("holdfast context use prod\n"), "{saved}");
    let error = |arguments: &[&str]| {
        let mut command = command(arguments);
        command.env("XDG_CONFIG_HOME", home).env("HOLDFAST_MASTER", &closed);
        let output = command.output().unwrap();
        assert_eq!(output.status.code(), Some(3), "{output:?}");
        stderr_of(&output)
    };
    let text = error(&["doctor"]);
    assert!(text.contains("next: the saved context 'prod' is not in use"), "{text}");
    assert!(!error(&["doctor", "--context", "prod"]).contains("context"));
    assert!(!error(&["doctor", "--master", &closed]).contains("context"));
}

#[test]
fn a_context_outlives_the_directory_of_init_and_takes_single_changes() {
    let folder = tempfile::tempdir().unwrap();
    let (home, out) = (folder.path(), folder.path().join("Prod+1"));
    stdout_of(home, &format!("init --masters 127.0.0.1 --out {}", out.display()));
    stdout_of(home, &format!("context import {}/clients/context.toml", out.display()));
    stdout_of(home, "context use Prod+1");
    let originals = ["operator.json", "ca.pem"].map(|it| fs::read(out.join("clients").join(it)));
    fs::remove_dir_all(out).unwrap();
    let show = || -> serde_json::Value {
        serde_json::from_str(&stdout_of(home, "context show -o json")).unwrap()
    };
    let mut expected = show();
    let copies = ["credential", "tls-ca"].map(|it| fs::read(expected[it].as_str().unwrap()));
    assert_eq!(copies.map(Result::unwrap), originals.map(Result::unwrap));

    stdout_of(home, "context update --master 127.0.0.2:1,127.0.0.3:1");
    expected["master"] = "127.0.0.2:1,127.0.0.3:1".into();
    assert_eq!(show(), expected);

    // An authority from Holdfast replaces the context's copy. Any other is used in place.
    stdout_of(home, &format!("init --masters 127.0.0.1 --out {}/next", home.display()));
    let generated = home.join("next/clients/ca.pem");
    stdout_of(home, &format!("context update --tls-ca {}", generated.display()));
    let copy = fs::read(show()["tls-ca"].as_str().unwrap()).unwrap();
    assert_eq!((show(), copy), (expected.clone(), fs::read(generated).unwrap()));
    let own = test_support::authority::Authority::new(home, "own").ca.display().to_string();
    stdout_of(home, &format!("context update --tls-ca {own}"));
    expected["tls-ca"] = own.into();
    assert_eq!(show(), expected);
    assert!(usage_error(home, "context update").contains("expected one of --master"));
    assert!(usage_error(home, "context update other --master a:1").contains("'other'"));
    assert!(usage_error(home, "context prometheus --out x --master 127.0.0.1:1").contains("TLS"));
}
