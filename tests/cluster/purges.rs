//! Purges and times to live by command, on real agents' disks.

use chaos::cluster::Member;
use chaos::wait;
use rustix::process::Signal;
use serde_json::Value;

use crate::harness::{DEADLINE, Dev, ROLE, errors, holdfast, reserved, volume};

/// What a command prints that ends with `code`.
fn run(dev: &Dev, line: &str, code: i32) -> String {
    let masters = dev.cluster.masters().join(",");
    let words: Vec<&str> = ["--master", &masters].into_iter().chain(line.split(' ')).collect();
    let output = holdfast(&words);
    assert_eq!(output.status.code(), Some(code), "{line}: {}", errors(&output));
    String::from_utf8(output.stdout).unwrap()
}

async fn until(dev: &Dev, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let look = async || {
        let found = dev.read(path).await;
        if holds(&found) { Ok(found) } else { Err(found.to_string()) }
    };
    wait::until(path, DEADLINE, look).await.unwrap()
}

#[tokio::test]
async fn a_purge_waits_for_an_agent_and_outlives_its_leader() {
    let mut dev = Dev::start(3, 2);
    for agent in 0..2 {
        let wanted = [reserved("disk", 128.0), reserved("cpus", 1.0)];
        dev.call(agent, "RESERVE_RESOURCES", &wanted).await.expect("disk", 202, "");
        let volumes = [volume("v1", 64.0), volume("v2", 64.0)];
        dev.call(agent, "CREATE_VOLUMES", &volumes).await.expect("volumes", 202, "");
    }
    let roots = [0, 1].map(|agent| dev.work_dir(agent).join("volumes/roles").join(ROLE));
    let there = || roots.each_ref().map(|root| ["v1", "v2"].map(|id| root.join(id).exists()));
    let first = dev.agent_id(0).await;
    run(&dev, &format!("volume protect --agent {first} --role {ROLE} --id v2"), 0);
    dev.cluster.end(&[Member::Agent(1)], &[Signal::USR1]).await.unwrap();

    let plan = run(&dev, "purge role ads --dry-run", 0);
    assert!(plan.contains("protected") && plan.contains("once the agent is back"), "{plan}");
    run(&dev, "purge role ads", 2);
    assert_eq!(dev.read("/api/v1/purges").await.to_string(), "[]");

    run(&dev, "purge role ads --yes --key once --wait --timeout 1ms", 4);
    until(&dev, "/api/v1/purges/1", |purge| purge["agents"][1].is_null()).await;
    assert_eq!(there(), [[false, true], [true, true]]);

    let leader = Member::Master(dev.leader().await);
    dev.cluster.end(&[leader], &[Signal::KILL]).await.unwrap();
    dev.cluster.start(Member::Agent(1)).unwrap();
    let shown = run(&dev, "-o json purge role ads --yes --key once --wait --timeout 60s", 0);
    let purge: Value = serde_json::from_str(&shown).unwrap();
    assert_eq!((purge["purge_id"].as_u64(), purge["destroyed"].as_u64()), (Some(1), Some(3)));
    assert_eq!(there(), [[false, true], [false, false]]);
    let left = dev.read("/api/v1/reservations").await;
    assert_eq!(left.as_array().unwrap().len(), 1);
    assert_eq!(left[0]["quantities"].to_string(), r#"{"disk":64.0}"#);
    dev.assert_no_errors();
}

#[tokio::test]
async fn a_reservation_lives_for_its_time() {
    let dev = Dev::start(1, 1);
    let create = "reservation create --agent S0 --role ci --resources cpus:1 --ttl";
    run(&dev, &format!("{create} 10ms"), 2);
    run(&dev, &format!("{create} 1h"), 0);
    run(&dev, &format!("{create} 1s"), 0);
    let left = until(&dev, "/api/v1/reservations", |all| all[1].is_null()).await;
    assert_eq!(left[0]["labels"][0]["value"], "1h");
    assert!(left[0]["expires_in"].is_f64());
    run(&dev, &format!("reservation renew {}", left[0]["reservation_id"].as_str().unwrap()), 0);
}
