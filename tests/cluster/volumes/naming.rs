//! Tests how the volume commands name volumes and choose reservations.

use std::process::Output;

use serde_json::{Value, json};

use crate::support::harness::{DevCluster, holdfast, stderr_of};

/// Runs commands against a cluster.
pub(super) struct Cli(String);

impl Cli {
    pub(super) fn new(dev: &DevCluster) -> Self {
        Self(dev.cluster.masters().join(","))
    }

    pub(super) fn run(&self, line: &str) -> Output {
        let words: Vec<&str> = line.split_whitespace().collect();
        holdfast(&[&["--master", &self.0], &words[..]].concat())
    }

    /// Runs a command that must succeed, and returns its output.
    pub(super) fn text(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {}", stderr_of(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    pub(super) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.text(&format!("-o json {line}"))).unwrap()
    }

    /// Runs a command that must fail with a message that contains `part`.
    pub(super) fn fails(&self, line: &str, part: &str) {
        let output = self.run(line);
        let error = stderr_of(&output);
        assert!(!output.status.success() && error.contains(part), "{line}: {error}");
    }
}

#[tokio::test]
async fn an_id_alone_names_a_volume_where_it_is_unique() {
    let dev = DevCluster::start(1, 2);
    let cli = Cli::new(&dev);
    let create = "--role ads --size 64 --path data --reserve --wait";
    cli.text(&format!("volume create v1 --agent S0 {create}"));
    for command in [
        "shrink v1 --by 16",
        "grow --id v1 --by 8",
        "protect v1",
        "unprotect S0/ads/v1",
        "destroy v1 --grace 1h",
        "restore --agent S0 --role ads --id v1",
    ] {
        cli.text(&format!("volume {command} --wait"));
    }
    assert_eq!(cli.json("volume inspect v1")["size"], 56.0);

    cli.text(&format!("volume create --id v1 --agent S1 {create}"));
    cli.fails("volume destroy v1 --yes", "S0/ads/v1, S1/ads/v1");
    cli.fails("volume destroy v2 --yes", "there is no such volume 'v2'");
    cli.fails("volume destroy v1 --agent S1 --role web --yes", "no volume 'v1' of role 'web'");

    // A copy in the trash cannot be meant by a command that uses the volume.
    cli.text("volume destroy S0/ads/v1 --grace 1h --yes --wait");
    for command in
        ["volume grow v1 --by 8 --reserve --wait", "volume protect v1", "run --volume v1 true"]
    {
        cli.text(command);
    }
    for command in ["destroy v1 --yes", "shrink v1 --by 8", "unprotect v1"] {
        cli.fails(&format!("volume {command}"), "S0/ads/v1, S1/ads/v1");
    }
    cli.text("volume destroy v1 --agent S0 --yes --wait");
    assert_eq!(cli.json("volume inspect v1")["size"], 72.0);
    dev.assert_no_errors();
}

#[tokio::test]
async fn create_chooses_a_reservation_or_makes_one() {
    let dev = DevCluster::start(1, 1);
    let cli = Cli::new(&dev);
    for label in ["tier=fast", "tier=slow"] {
        let flags = format!("--agent S0 --role ads --resources disk:64 --label {label}");
        cli.text(&format!("reservation create {flags} --wait"));
    }
    let create = "volume create --size 16 --path data --wait";
    let tier = |id: &str| cli.json(&format!("volume inspect {id}"))["labels"][0]["value"].clone();
    cli.fails(&format!("{create} a --agent S0 --role ads"), "--reservation or --label: rsv-");
    cli.fails(&format!("{create} a --agent S0 --role ads --label tier=tape"), "add --reserve");
    cli.text(&format!("{create} a --agent S0 --role ads --label tier=slow"));
    assert_eq!(tier("a"), "slow");

    let fast = cli.json("reservation list --label tier=fast")[0]["reservation_id"].clone();
    cli.text(&format!("{create} b --reservation {}", &fast.as_str().unwrap()[..12]));
    assert_eq!(tier("b"), "fast");
    cli.fails(&format!("{create} c --reservation rsv-000000000"), "no reservation 'rsv-0");

    // A CREATE that is rejected leaves no reservation behind.
    let reserve = "--agent S0 --role ads --reserve --label tier=new";
    cli.fails(&format!("{create} a {reserve}"), "is not unique");
    assert_eq!(cli.json("reservation list --label tier=new"), json!([]));
    cli.text(&format!("{create} c {reserve}"));
    assert_eq!(cli.json("reservation list --label tier=new")[0]["quantities"]["disk"], 16.0);
    assert_eq!(tier("c"), "new");
    dev.assert_no_errors();
}
