//! Backups that lack the data that an operator expects.

use std::fs;

use super::Operator;
use crate::support::harness::stderr_of;

#[test]
#[ignore = "system: needs restic"]
fn missing_data_is_reported() {
    let it = Operator::start(1, 1);
    it.run("secret set backup-key --role db --from-file backup-key.txt");
    it.run("service apply -f db.yaml --wait");
    it.run("backup create db-0 --wait");

    fs::rename(it.path("backups"), it.path("unmounted")).unwrap();
    it.fails("backup create db-0 --wait", "the repository of the earlier backups is missing");
    fs::remove_dir_all(it.path("backups")).ok();
    fs::rename(it.path("unmounted"), it.path("backups")).unwrap();

    let file = fs::read_to_string(it.path("db.yaml")).unwrap();
    let file = file.replace("volumes: [", "volumes: [{name: log, size: 16MiB}, ");
    let commands = "  command: sh -c 'exit 7' | gzip\n  restore_command: zcat > data/row\n";
    fs::write(it.path("db.yaml"), file + commands).unwrap();
    it.run("service apply -f db.yaml --wait");
    it.fails("backup create db-0 --wait", "exit status: 7");
    let warnings = stderr_of(&it.output("service restore db-0 --dry-run"));
    assert!(warnings.contains("backup 1 lacks volume 'log', which will be empty"), "{warnings}");
}

#[test]
#[ignore = "system: needs restic"]
fn a_target_inside_a_volume_is_refused() {
    let it = Operator::start(1, 1);
    let volume =
        format!("{}/volumes/roles/db/db-0-data", it.dev.cluster.layout().agents[0].work_dir);
    fs::remove_dir_all(it.path("backups")).unwrap();
    std::os::unix::fs::symlink(volume, it.path("backups")).unwrap();
    it.run("secret set backup-key --role db --from-file backup-key.txt");
    it.run("service apply -f db.yaml --wait");
    it.fails("backup create db-0 --wait", "the target is inside volume");
    assert!(!it.path("backups/db").exists());
}
