//! Calls without a pause while something else goes on, each under a key of its own: made again
//! until it is acknowledged, and counted once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use chaos::client::{Client, Outcome, wait};
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, operator_call, reserved};

/// Reserves one CPU after another from whoever leads, under a key, until it is told to end.
/// Gives how many calls were acknowledged.
pub(crate) async fn load(
    client: Client,
    masters: Vec<String>,
    agent: String,
    end: Arc<AtomicBool>,
) -> u64 {
    let mut acknowledged = 0;
    let mut others = masters.iter().cycle();
    let mut at = masters[0].clone();
    let mut begun = Instant::now();
    while !end.load(Ordering::Acquire) {
        let mut resource = reserved("cpus", 0.001);
        resource["reservations"][0]["role"] = json!("load");
        let call = operator_call(&agent, "RESERVE_RESOURCES", &[resource]);
        match client.call_keyed(&at, &format!("load-{acknowledged}"), &call).await {
            Outcome::Accepted => {
                acknowledged += 1;
                begun = Instant::now();
                continue;
            }
            Outcome::NotExecuted { leader: Some(leader) } => at = leader,
            Outcome::NotExecuted { leader: None } | Outcome::Unknown { .. } => {
                others.next().unwrap().clone_into(&mut at);
            }
            Outcome::Refused { status, text } => panic!("a call failed: {status} {text}"),
        }
        assert!(begun.elapsed() < DEADLINE, "no acknowledgement after {acknowledged}");
        wait::pause().await;
    }
    acknowledged
}

/// How many calls of a load an agent's entry holds.
pub(crate) fn loaded(agent: &Value) -> u64 {
    let held = agent["reserved_resources"]["load"]["cpus"].as_f64().unwrap_or_default();
    format!("{:.0}", held * 1000.0).parse().unwrap()
}
