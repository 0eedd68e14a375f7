//! Measures what isolation adds to the time from an ACCEPT to TASK_RUNNING. The three kinds of task
//! take turns, so that other load on the machine affects them alike.

use std::time::{Duration, Instant};

use crate::isolated::{Isolated, task, with_image, with_resource};
use crate::print_percentiles;
use crate::registry::Registry;

const ROUNDS: usize = 100;

pub(crate) async fn measure() {
    if !rustix::process::geteuid().is_root() {
        return println!("the cost of isolation is measured only as root");
    }
    let registry = Registry::start();
    let image = registry.push_busybox("box:1", &[]);
    let mut kinds = Vec::new();
    for (label, flag, image) in [
        ("plain process", "--isolation=posix/cpu", None),
        ("cgroups and mounts", "--isolation=auto", None),
        ("cached image", "--isolation=auto", Some(&image)),
    ] {
        let mut agent = Isolated::start(&[flag]).await;
        let volume = agent.volume("v", 8.0).await;
        kinds.push((label, agent, volume, image, Vec::<Duration>::new()));
    }
    // Round 0 pulls the image and is not counted.
    for round in 0..=ROUNDS {
        for (_, agent, volume, image, times) in &mut kinds {
            let id = format!("t{round}");
            let mut task = with_resource(task(&id, "true", 32.0), volume);
            if let Some(image) = image {
                task = with_image(task, image);
            }
            agent.wait_for_offers(volume).await;
            let begin = Instant::now();
            agent.run(task).await;
            agent.running(&id).await;
            times.extend((round > 0).then(|| begin.elapsed()));
            assert_eq!(agent.ended(&id).await["state"], "TASK_FINISHED");
        }
    }
    for (label, _, _, _, times) in kinds {
        print_percentiles(&format!("ACCEPT to TASK_RUNNING, {label}"), times);
    }
}
