//! Background write load. Each call has its own idempotency key and is retried until it is
//! acknowledged, so it takes effect exactly once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use chaos::client::{Client, Outcome};
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, operator_call, reserved};

/// Reserves 0.001 CPUs per call on the leader until `stop` is set. Returns the number of
/// acknowledged calls.
pub(crate) async fn load(
    client: Client,
    masters: Vec<String>,
    agent: String,
    stop: Arc<AtomicBool>,
) -> u64 {
    let mut acknowledged = 0;
    let mut others = masters.iter().cycle();
    let mut target = masters[0].clone();
    let mut last_ack = Instant::now();
    while !stop.load(Ordering::Acquire) {
        let mut resource = reserved("cpus", 0.001);
        resource["reservations"][0]["role"] = json!("load");
        let call = operator_call(&agent, "RESERVE_RESOURCES", &[resource]);
        match client.call_keyed(&target, &format!("load-{acknowledged}"), &call).await {
            Outcome::Accepted => {
                acknowledged += 1;
                last_ack = Instant::now();
                continue;
            }
            Outcome::NotExecuted { leader: Some(leader) } => target = leader,
            Outcome::NotExecuted { leader: None } | Outcome::Unknown { .. } => {
                others.next().unwrap().clone_into(&mut target);
            }
            Outcome::Refused { status, text } => panic!("a call failed: {status} {text}"),
        }
        assert!(last_ack.elapsed() < DEADLINE, "no acknowledgement after {acknowledged}");
        chaos::wait::pause().await;
    }
    acknowledged
}

/// Returns how many load calls are reflected in an agent's `/slaves` entry.
pub(crate) fn applied_load_calls(agent: &Value) -> u64 {
    let cpus = agent["reserved_resources"]["load"]["cpus"].as_f64().unwrap_or_default();
    format!("{:.0}", cpus * 1000.0).parse().unwrap()
}
