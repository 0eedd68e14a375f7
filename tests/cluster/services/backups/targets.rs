//! Each service has a target that fails in another way. Doctor must name the cause, and once it is
//! content, a new cluster must be able to restore the newest data.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use serde_json::{Value, json};

use super::{Operator, start_cluster};
use crate::services::cli;
use crate::support::harness::assert_success;

struct Row {
    name: &'static str,
    /// A script that spoils the directory `$T` after a first backup.
    fault: &'static str,
    cause: &'static str,
    /// A script that repairs it, and the commands that doctor's findings name.
    repair: &'static str,
    commands: &'static [&'static str],
}

#[rustfmt::skip]
const ROWS: [Row; 6] = [
    Row { name: "missing", fault: "mv $T $T.away", cause: "earlier backups is missing",
          repair: "mv $T.away $T", commands: &[] },
    Row { name: "readonly", fault: "mount -o bind,ro $T $T", cause: "ead-only file system",
          repair: "umount $T", commands: &[] },
    Row { name: "emptied", fault: "rm -r $T/*", cause: "backup delete",
          repair: "", commands: &["backup delete --all-of emptied --yes"] },
    Row { name: "expired", fault: "find $T -type f -size +100k -delete", cause: "lacks data",
          repair: "", commands: &[] },
    Row { name: "foreign", cause: "another cluster",
          fault: "r=\"restic --no-cache -p backup-key.txt -r $T/foreign/foreign-0\"; echo x > x
                  $r backup x --tag holdfast=1-1,cluster=other,generation=1,files=1 \
                    --tag captured_ms=1,method=copy,pause_ms=0",
          repair: "restic --no-cache -p backup-key.txt -r $T/foreign/foreign-0 forget \
                   --tag cluster=other --unsafe-allow-remove-all", commands: &[] },
    Row { name: "slow", fault: "", cause: "timed out", repair: "", commands: &[] },
];

/// Unmounts a directory if the test fails before it does.
struct Unmount(std::path::PathBuf);

impl Drop for Unmount {
    fn drop(&mut self) {
        Command::new("umount").arg(&self.0).output().unwrap();
    }
}

impl Operator {
    fn apply_with_target(&self, name: &str, target: &str) {
        let key = json!({"secret": "backup-key"});
        let mut backup =
            json!({"to": target, "password": key, "keep": {"last": 1}, "max_pause": "60s"});
        if target.starts_with("s3:") {
            (backup["access_key"], backup["secret_key"]) = (key.clone(), key);
        }
        let file = json!({
            "name": name, "role": "db", "resources": {"cpus": 0.1, "mem": 32}, "backup": backup,
            "command": "echo $HOLDFAST_DATA > start; exec sleep 600",
            "ready": {"command": "test -e start"}, "volumes": [{"name": "data", "size": 16}],
        });
        fs::write(self.path("file.json"), file.to_string()).unwrap();
        self.run("service apply -f file.json --wait");
    }

    fn target(&self, name: &str) -> String {
        self.path("backups").join(name).display().to_string()
    }

    fn on_target(&self, name: &str, script: &str) {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).env("T", self.target(name)).current_dir(self.home.path());
        assert_success(&command.output().unwrap());
    }

    fn inside(&self, name: &str, script: &str) -> String {
        cli::stdout(cli::run(
            &self.dev,
            &["task", "exec", &format!("{name}-0"), "--", "sh", "-c", script],
        ))
    }

    fn tasks(&self) -> Vec<Value> {
        let inspect = |row: &Row| self.json(&format!("service inspect {}", row.name));
        ROWS.iter().map(|row| inspect(row)["instances"][0]["task_id"].take()).collect()
    }
}

/// Returns the messages of doctor's findings about the backups of a service.
fn findings(report: &str, name: &str) -> String {
    let report: Value = serde_json::from_str(report).unwrap();
    let all = report["findings"].as_array().unwrap().iter().map(Value::to_string);
    all.filter(|it| it.contains("\"backup") && it.contains(&format!("{name}-0"))).collect()
}

#[tokio::test]
#[ignore = "system: needs root and restic"]
async fn doctor_is_content_only_with_backups_that_a_new_cluster_can_restore() {
    let mut it = Operator::start(1, 2);
    let (silent, _mount) =
        (TcpListener::bind("127.0.0.1:0").unwrap(), Unmount(it.target("readonly").into()));
    it.run("secret set backup-key --role db --from-file backup-key.txt");
    for Row { name, fault, .. } in ROWS {
        test_support::restic::seed(format!("{}/{name}/{name}-0", it.target(name)).as_ref());
        it.apply_with_target(name, &it.target(name));
        it.until("doctor -o json", |text| findings(text, name).contains("no backup yet")).await;
        assert_eq!(it.inside(name, "head -c 200K /dev/urandom > data/old; cat start"), "empty\n");
        it.run(&format!("backup create {name}-0 --wait"));
        it.on_target(name, fault);
    }
    let (tasks, good) = (it.tasks(), it.json("backup list"));
    it.apply_with_target("slow", &format!("s3:http://{}/bucket", silent.local_addr().unwrap()));
    // A new version of the secret has every target probed again.
    fs::write(it.path("backup-key.txt"), format!("{}\n", test_support::restic::PASSWORD)).unwrap();
    it.run("secret set backup-key --role db --from-file backup-key.txt");
    for Row { name, cause, .. } in ROWS {
        if !matches!(name, "slow" | "foreign") {
            it.fails(&format!("backup create {name}-0 --wait"), "failed");
        }
        it.until("doctor -o json", |text| findings(text, name).contains(cause)).await;
        let none = format!("none for {name}-0");
        it.until(&format!("service inspect {name}"), |text| text.contains(&none)).await;
    }
    let listed = it.json("backup list").to_string();
    assert!(
        good.as_array().unwrap().iter().all(|it| listed.contains(it["snapshot"].as_str().unwrap()))
    );

    it.apply_with_target("slow", &it.target("slow"));
    for Row { name, repair, commands, .. } in ROWS {
        it.on_target(name, repair);
        commands.iter().for_each(|line| drop(it.run(line)));
        it.inside(name, "echo newest > data/row");
        it.run(&format!("backup create {name}-0 --wait"));
        it.until("doctor -o json", |text| findings(text, name).is_empty()).await;
    }
    assert_eq!(it.tasks(), tasks);

    it.dev = start_cluster(&it.home, 1, 1, &[]);
    for Row { name, .. } in ROWS {
        let keys = "--role db --password-file backup-key.txt";
        it.run(&format!("service restore {name} --from {} {keys} --wait", it.target(name)));
        assert_eq!(it.inside(name, "cat start data/row"), "restored\nnewest\n", "{name}");
    }
}
