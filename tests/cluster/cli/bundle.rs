//! Checks that `holdfast debug bundle` collects diagnostics and no secrets.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use flate2::read::GzDecoder;
use serde_json::Value;

use crate::support::harness::{DEADLINE, DevCluster, ROLE, assert_success, holdfast};

/// Returns the files of an archive, by name.
fn read_archive(archive: &Path) -> BTreeMap<String, String> {
    let mut archive = tar::Archive::new(GzDecoder::new(File::open(archive).unwrap()));
    let entries = archive.entries().unwrap().map(|entry| {
        let mut entry = entry.unwrap();
        let mut text = String::new();
        entry.read_to_string(&mut text).unwrap();
        (entry.path().unwrap().display().to_string(), text)
    });
    entries.collect()
}

#[tokio::test]
async fn bundle_has_diagnostics_and_no_secrets() {
    let folder = tempfile::tempdir().unwrap();
    let credentials = folder.path().join("credentials.json");
    let list = r#"{"credentials": [{"principal": "ops", "secret": "s3cret"}]}"#;
    fs::write(&credentials, list).unwrap();
    let flag = format!("credentials={}", credentials.display());
    let dev =
        DevCluster::start_with(3, 1, &["--master-flag", &flag, "--master-flag=authenticate-http"]);
    let masters = dev.cluster.masters();
    let run = |args: &[&str]| {
        let caller = ["--master", &masters.join(","), "--principal", "ops", "--secret", "s3cret"];
        let output = holdfast(&[&caller[..], args].concat());
        assert_success(&output);
        String::from_utf8(output.stdout).unwrap()
    };
    let label = "db_password=hunter2";
    let reserve_flags = ["--role", ROLE, "--resources", "cpus:1", "--label", label, "--wait"];
    run(&[&["reservation", "create", "--agent", "S0"][..], &reserve_flags].concat());
    // Bundles are typically collected while a master is down.
    let follower = (dev.leader().await + 1) % 3;
    dev.cluster.signal(Member::Master(follower), Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[Member::Master(follower)], DEADLINE).await.unwrap();

    let out = folder.path().join("bundle.tar.gz");
    let bundle_args = ["debug", "bundle", "--out", out.to_str().unwrap(), "--agent", "S0"];
    let summary: Value =
        serde_json::from_str(&run(&[&["-o", "json"][..], &bundle_args].concat())).unwrap();
    let files = read_archive(&out);
    assert_eq!(summary["files"], files.len());
    assert_eq!(fs::metadata(&out).unwrap().permissions().mode() & 0o777, 0o600);
    for (index, address) in masters.iter().enumerate() {
        let folder = format!("masters/{}", address.replace(':', "-"));
        for name in ["server.json", "version.json", "flags.json", "metrics.txt", "log.txt"] {
            let name = format!("{folder}/{name}");
            let is_present = files.contains_key(&format!("holdfast-bundle/{name}"));
            assert_eq!(is_present, index != follower, "{name}: {summary:#}");
            assert_eq!(
                summary["missing"][&name].is_string(),
                index == follower,
                "{name}: {summary:#}"
            );
        }
    }
    let reservations = &files["holdfast-bundle/cluster/reservations.json"];
    assert!(reservations.contains("db_password"), "{reservations}");
    assert!(files.keys().any(|name| name.ends_with("-S0/state.json")), "{:?}", files.keys());
    for (name, text) in &files {
        for secret in ["s3cret", "hunter2"] {
            assert!(!text.contains(secret), "{name} has {secret}: {text}");
        }
    }
}
