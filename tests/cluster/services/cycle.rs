//! The order of starts and stops, and the reasons that real tasks see.

use super::cli::{apply, failure, run, stdout};
use crate::support::harness::{DevCluster, stderr_of};

const MEMBERS: &str = "\
name: db
role: db
instances: 2
order: serial
command: echo +$HOLDFAST_INSTANCE $HOLDFAST_START >> LOG; touch up; exec sleep 600
stop: {command: echo -$HOLDFAST_INSTANCE $HOLDFAST_STOP $HOLDFAST_INSTANCES >> LOG}
ready: {command: test -e up, interval: 100ms, timeout: 5m}
resources: {cpus: 0.1, mem: 32MiB}
volumes: [{name: data, size: 16MiB}]
";

#[test]
fn instances_start_and_stop_in_order_and_learn_why() {
    let dev = DevCluster::start(1, 2);
    let log = dev.dir().join("cycle.log");
    let file = MEMBERS.replace("LOG", log.to_str().unwrap());
    let service =
        |line: &str| run(&dev, &["service"].into_iter().chain(line.split(' ')).collect::<Vec<_>>());
    let events_after = |line: &str| {
        stdout(service(&format!("{line} --wait")));
        let events = std::fs::read_to_string(&log).unwrap();
        std::fs::write(&log, "").unwrap();
        events.trim().replace('\n', ", ")
    };
    stdout(apply(&dev, &file.replace("name: db", "name: app\nafter: [db]"), &[]));
    let cyclic = apply(&dev, &format!("{file}after: [app]"), &[]);
    assert!(stderr_of(&cyclic).contains("db -> app -> db"), "{cyclic:?}");
    stdout(apply(&dev, &file, &[]));
    assert_eq!(
        events_after("start app"),
        "+db-0 bootstrap, +db-1 bootstrap, +app-0 bootstrap, +app-1 bootstrap"
    );
    assert_eq!(events_after("stop app"), "-app-1 restart 2, -app-0 restart 2");
    assert!(stdout(service("list")).contains("app   stopped"));
    assert_eq!(events_after("stop db-0"), "-db-0 restart 2");
    assert!(failure(&service("stop db-1"), 5).contains("db-0 is stopped"));
    assert_eq!(events_after("start db-0"), "+db-0 restart");
    assert_eq!(events_after("scale db 1"), "-db-1 remove 1");
    stdout(service("move db-0 --wait"));
    assert_eq!(events_after("start db"), "-db-0 move 1, +db-0 restart");
    dev.assert_no_errors();
}
