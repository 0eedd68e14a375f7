//! The primary, the commands that add and remove members, and the lasting paths of volumes.

use std::fs;

use serde_json::{Value, json};

use super::cli::{apply, inspect, run, spawn, stdout};
use super::health::{doctor, expect};
use crate::support::harness::{DEADLINE, DevCluster, stderr_of};
use crate::support::wait;

fn service(keys: &Value) -> String {
    let mut file = json!({
        "name": "db", "role": "db", "instances": 3, "command": "exec sleep 600",
        "resources": {"cpus": 0.1, "mem": "32MiB"}, "ready": {"command": "true"},
    });
    file.as_object_mut().unwrap().extend(keys.as_object().unwrap().clone());
    file.to_string()
}

#[tokio::test]
async fn member_commands_run_on_the_primary_until_they_succeed() {
    let (dev, folder) = (DevCluster::start(1, 1), tempfile::tempdir().unwrap());
    let set = spawn(&dev, &["secret", "set", "pw", "--role", "db", "--from-file", "-"], "hunter2");
    stdout(set.wait_with_output().unwrap());
    let note = "echo $HOLDFAST_MEMBER on $HOLDFAST_INSTANCE";
    let file = |leave: &str| {
        service(&json!({
            "env": {"LOG": folder.path().join("log"), "PW": {"secret": "pw"}},
            "primary": {"command": "test $HOLDFAST_INDEX = 1"},
            "members": {"join": format!("{note} joins >> $LOG"), "leave": leave, "timeout": "2s"},
        }))
    };
    stdout(apply(&dev, &file("echo denied for $PW; exec sleep 600"), &["--wait"]));
    let probe = async || {
        let found = inspect(&dev, "db")["primaries"].clone();
        (found == json!(["db-1"])).then_some(()).ok_or_else(|| found.to_string())
    };
    wait::until("the primary", DEADLINE, probe).await.unwrap();
    let first = inspect(&dev, "db")["instances"][0]["task_id"].clone();
    stdout(run(&dev, &["service", "scale", "db", "5", "--wait"]));
    stdout(run(&dev, &["service", "scale", "db", "4"]));
    expect(&dev, "deploying", "timed out after 2s: denied for ***").await;
    assert_eq!(inspect(&dev, "db")["running"], 5);
    let forced = stdout(run(&dev, &["service", "scale", "db", "4", "--force", "--wait"]));
    assert!(forced.contains("members.leave is skipped for db-4"), "{forced}");

    // The file has three instances. Its corrected command restarts none.
    stdout(apply(&dev, &file(&format!("{note} leaves >> $LOG")), &["--wait"]));
    let log = fs::read_to_string(folder.path().join("log")).unwrap();
    assert_eq!(log, "db-3 on db-1 joins\ndb-4 on db-1 joins\ndb-3 on db-1 leaves\n");
    let service = inspect(&dev, "db");
    assert_eq!(service["instances"][0]["task_id"], first);
    assert!(stdout(apply(&dev, &service["definition"].to_string(), &[])).contains("unchanged"));
}

#[test]
fn each_process_of_an_instance_gets_its_address_unless_the_file_sets_one() {
    let (dev, folder) = (DevCluster::start(1, 1), tempfile::tempdir().unwrap());
    let log = folder.path().join("log");
    let note = |name: &str| format!("echo {name} $HOLDFAST_IP > {name}");
    let file = service(&json!({
        "instances": 1, "env": {"LOG": log},
        "init": [{"command": note("init")}, {"command": note("own"), "env": {"HOLDFAST_IP": "x"}}],
        "command": format!("{}; exec sleep 600", note("main")),
        "ready": {"command": "test -s main && test $HOLDFAST_IP = 127.0.0.1"},
        "members": {"join": "echo $(cat init own main) join $HOLDFAST_MEMBER_IP > $LOG"},
    }));
    stdout(apply(&dev, &file, &["--wait"]));
    stdout(run(&dev, &["service", "scale", "db", "2", "--wait"]));
    let expected = "init 127.0.0.1 own x main 127.0.0.1 join 127.0.0.1\n";
    assert_eq!(fs::read_to_string(log).unwrap(), expected);
}

#[tokio::test]
async fn a_leave_that_hangs_is_killed_and_gets_its_corrected_file() {
    let (dev, folder) = (DevCluster::start(1, 1), tempfile::tempdir().unwrap());
    let log = folder.path().join("log");
    let file = |script: &str| {
        service(&json!({
            "env": {"LOG": log}, "members": {"leave": "exec sh leave", "timeout": "24h"},
            "files": [{"path": "leave", "content": script}, {"path": "other", "content": "kept"}],
        }))
    };
    stdout(apply(&dev, &file("echo $$ > $LOG; exec sleep 600"), &["--wait"]));
    stdout(run(&dev, &["service", "replace", "db-1"]));
    let probe = async || {
        let text = fs::read_to_string(&log).unwrap_or_default();
        text.trim().parse::<u32>().map_err(|_| text)
    };
    let pid = wait::until("the first attempt", DEADLINE, probe).await.unwrap();
    stdout(apply(&dev, &file("echo 'corrected and' $(cat other) > $LOG"), &["--wait"]));
    assert_eq!(fs::read_to_string(log).unwrap(), "corrected and kept\n");
    assert!(!fs::exists(format!("/proc/{pid}")).unwrap());
}

#[tokio::test]
async fn doctor_reports_two_primaries_and_none() {
    let dev = DevCluster::start(1, 1);
    for (check, text) in [
        ("test $HOLDFAST_INDEX != 1", "db-0, db-2 pass the `primary` check together"),
        ("false", "no instance passes the `primary` check"),
    ] {
        stdout(apply(&dev, &service(&json!({"primary": {"command": check}})), &["--wait"]));
        let probe = async || {
            Some(doctor(&dev)).filter(|it| it.contains(text)).ok_or("not found".to_owned())
        };
        wait::until(text, DEADLINE, probe).await.unwrap();
    }
}

#[test]
fn commands_warn_of_failed_stops_missing_ports_and_dependants() {
    let dev = DevCluster::start(1, 1);
    stdout(apply(&dev, &service(&json!({"stop": {"command": "exit 7"}})), &["--wait"]));
    let warning = stderr_of(&run(&dev, &["service", "scale", "db", "2", "--wait"]));
    assert!(warning.contains("db-2: the stop command failed"), "{warning}");

    let other = service(&json!({"name": "app", "after": ["db"], "ports": {"group": 33061}}));
    assert!(stdout(apply(&dev, &other, &[])).contains("no agent offers the port 33061"));
    let deletion = stdout(run(&dev, &["service", "delete", "db", "--dry-run"]));
    assert!(deletion.contains("through `after`: app"), "{deletion}");
}

/// Checks that the variable and a template give the same path to the data, before and after each
/// operation, and returns that path.
fn lasting_path(dev: &DevCluster, keys: &Value, operations: &[&str]) -> String {
    let mut all = json!({
        "instances": 1, "volumes": [{"name": "my-data", "size": "16MiB"}],
        "files": [{"path": "path", "template": "{{ volumes['my-data'].path }}"}],
        "command": "test -e my-data/first || cp path my-data/first; exec sleep 600",
        "ready": {"command": "cmp path $HOLDFAST_VOLUME_MY_DATA/first && test -d $(cat path)"},
    });
    all.as_object_mut().unwrap().extend(keys.as_object().unwrap().clone());
    stdout(apply(dev, &service(&all), &["--wait"]));
    for operation in operations {
        stdout(run(dev, &["service", operation, "db-0", "--wait"]));
        stdout(run(dev, &["service", "start", "db-0", "--wait"]));
    }
    stdout(run(dev, &["task", "exec", "db-0", "--", "cat", "path"]))
}

#[test]
fn a_volume_keeps_its_path_across_restarts() {
    let path = lasting_path(&DevCluster::start(1, 1), &json!({}), &["restart"]);
    assert!(path.starts_with('/') && path.ends_with("db-0-my-data"), "{path}");
}

#[test]
#[ignore = "system: needs root"]
fn under_isolation_a_volume_keeps_its_path_in_a_move_and_init_steps_share_scratch() {
    test_support::require::root();
    let dev = DevCluster::start_with(1, 2, &["--agent-flag", "isolation=filesystem/linux"]);
    let keys = json!({
        "user": "nobody", "scratch": ["/mnt"],
        "init": [{"user": "root", "command": "test ! -e /mnt/made && touch /mnt/made"}],
        "health": {"command": "test -e /mnt/made && touch /mnt/own"},
    });
    assert_eq!(lasting_path(&dev, &keys, &["restart", "move"]), "/run/holdfast-volumes/my-data");
    assert_eq!(fs::read_dir("/run/holdfast-volumes").unwrap().count(), 0);
}
