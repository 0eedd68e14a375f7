//! The backup and restore commands of a service.

use std::fs;

use super::Operator;

const COMMANDS: &str = "  command: tar -cf /dev/stdout data/row wal/row; ! grep -x bad data/row >&2
  restore_command: tar -xf /dev/stdin && sh note >>wal/row && ! grep -x odd data/row >&2
files:
  - {path: note, template: 'test -s key && test ! -e data/conf && echo $ROLE/{{ peers[0].name }}'}
  - {path: key, secret: file-key}
  - {path: data/conf, content: text}
";

#[tokio::test]
#[ignore = "system: needs restic"]
async fn only_commands_that_succeed_make_or_restore_a_backup() {
    let it = Operator::start(1, 1);
    let file = fs::read_to_string(it.path("db.yaml")).unwrap();
    let file = file.replace("env: {", "env: {ROLE: {template: '{{ service.role }}'}, ");
    fs::write(it.path("db.yaml"), file + COMMANDS).unwrap();
    it.run("secret set backup-key --role db --from-file backup-key.txt");
    it.run("secret set file-key --role db --from-file db.yaml");
    it.run("service apply -f db.yaml --wait");
    it.write("good");
    let good = it.json("backup create db-0 --wait")["backup_id"].take();
    it.write("bad");
    it.fails("backup create db-0 --wait", "backup.command: it failed (exit status: 1): bad");
    it.run("backup scan db");
    assert_eq!(it.json("backup list db").as_array().unwrap().len(), 1);
    it.write("odd");
    it.run("backup create db-0 --wait");
    it.fails(
        "service restore db-0 --yes --wait",
        "restore_command: it failed (exit status: 1): odd",
    );
    it.run(&format!("service restore db-0 --backup {good} --yes --wait"));
    assert_eq!(it.starts(), ["db-0", "db-0 good good db/db-0"]);
}
