//! Field report L13: one byte of a follower's state is corrupted. The masters' digest comparison
//! detects it, and only that follower is rebuilt.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use chaos::cluster::Member;
use master::machine::Replica;
use raft::{Chunk, Machine as _, Offline};
use serde_json::Value;

use crate::support::harness::{DEADLINE, DevCluster, reserved};
use crate::support::wait;

async fn server(dev: &DevCluster, master: usize) -> Result<Value, String> {
    dev.client.get(&dev.cluster.masters()[master], "/api/v1/server").await
}

/// Waits until a master's digest has been compared at an index above `after`.
async fn wait_for_comparison(dev: &DevCluster, master: usize, after: u64) -> Value {
    wait::until("a comparison", DEADLINE, async || {
        let server = server(dev, master).await?;
        let is_compared = server["compared"].as_u64().is_some_and(|index| index > after);
        if is_compared { Ok(server) } else { Err(server.to_string()) }
    })
    .await
    .unwrap()
}

/// Stops a master and replaces its state with a snapshot whose chunks were passed through `change`.
async fn rewrite_snapshot(dev: &DevCluster, master: usize, change: impl FnOnce(&mut Vec<Vec<u8>>)) {
    dev.cluster.stop_members(&[Member::Master(master)]).await.unwrap();
    let work_dir = dev.cluster.layout().masters[master].work_dir.clone();
    let offline = Offline::<Replica>::open(Path::new(&work_dir)).await.unwrap();
    let committed = offline.summary().committed.unwrap();
    offline.replay(committed, &BTreeSet::new()).await.unwrap();
    let snapshot = offline.read(|_, replica| replica.snapshot());
    let mut chunks: Vec<Vec<u8>> = Replica::chunks(&snapshot).map(|chunk| chunk.0).collect();
    change(&mut chunks);
    let replica = Replica::from_chunks(chunks.into_iter().map(Chunk)).unwrap();
    offline.overwrite_snapshot(&replica.snapshot()).await.unwrap();
}

fn corrupt_hostname(chunks: &mut [Vec<u8>]) {
    let (before, after) = (b"hostname\xa9127.0.0.1", b"hostname\xa9127.0.0.3");
    for chunk in chunks {
        if let Some(offset) = chunk.windows(before.len()).position(|bytes| bytes == before) {
            chunk[offset..offset + after.len()].copy_from_slice(after);
            return;
        }
    }
    panic!("nothing to flip");
}

#[tokio::test]
#[ignore = "system: a long run that loads the machine"]
async fn l13_corrupted_follower_is_detected_and_rebuilt() {
    let mut dev = DevCluster::start(3, 1);
    dev.operate(0, "RESERVE_RESOURCES", &[reserved("disk", 16.0)]).await;
    let leader = dev.leader().await;
    let followers: Vec<usize> = (0..3).filter(|master| *master != leader).collect();
    let mut index = 0;
    for master in 0..3 {
        let server = wait_for_comparison(&dev, master, 0).await;
        index = index.max(server["compared"].as_u64().unwrap());
    }
    // Control: an unmodified snapshot has the same digest as the applied state.
    rewrite_snapshot(&dev, followers[0], |_| {}).await;
    dev.cluster.start(Member::Master(followers[0])).unwrap();
    wait_for_comparison(&dev, followers[0], 0).await;
    rewrite_snapshot(&dev, followers[1], |chunks| corrupt_hostname(chunks)).await;
    dev.cluster.start(Member::Master(followers[1])).unwrap();
    wait::until("a follower that was rebuilt", DEADLINE, async || {
        let server = server(&dev, followers[1]).await?;
        let is_rebuilt = server["divergences"] == 1 && server["quarantine"].is_null();
        if is_rebuilt { Ok(()) } else { Err(server.to_string()) }
    })
    .await
    .unwrap();
    let log = fs::read_to_string(dev.cluster.log(Member::Master(followers[1]))).unwrap();
    let errors: Vec<&str> = log.lines().filter(|line| line.contains("ERROR")).collect();
    assert_eq!(errors.len(), 1, "{errors:#?}");
    for word in ["differs from that of the majority", "index=", "ours=", "theirs="] {
        assert!(errors[0].contains(word), "{word}: {}", errors[0]);
    }
    dev.operate(0, "RESERVE_RESOURCES", &[reserved("cpus", 0.1)]).await;
    for master in 0..3 {
        let server = wait_for_comparison(&dev, master, index).await;
        let expected = u64::from(master == followers[1]);
        assert_eq!(server["divergences"], expected, "master {master}: {server}");
    }
    let stale = "/slaves?consistency=stale";
    let slaves = dev.client.get(&dev.cluster.masters()[followers[1]], stale).await.unwrap();
    assert_eq!(slaves["slaves"][0]["hostname"], "127.0.0.1");
}
