//! Operators who apply the same desired states at the same time. Each round declares a new volume
//! and a new reservation, and enlarges those of the round before.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::StatusCode;
use master::state::State;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use tokio::time::sleep;

use crate::checks::Violation;
use crate::clients::http::HttpRequest;
use crate::clients::leader::LeaderClient;
use crate::clients::operator::ClientContext;

pub(crate) const NAMES: [&str; 3] = ["declarer1", "declarer2", "declarer3"];
const ROLE: &str = "declared";
const ROUND_MS: u128 = 400;

pub(crate) async fn run(name: &'static str, seed: u64, shared: ClientContext) -> turmoil::Result {
    let mut random = StdRng::seed_from_u64(seed);
    let mut leader = LeaderClient::new(name, shared.clone(), &mut random);
    shared.wait_for_load_phase().await;
    while !shared.should_stop.load(Ordering::Relaxed) {
        let round = turmoil::elapsed().as_millis() / ROUND_MS;
        let (id, size) =
            if random.random_ratio(2, 3) { (round + 1, "3MiB") } else { (round, "5MiB") };
        // An agent rejects a second volume of one id, which would hide a doubled reservation.
        let file = if random.random_bool(0.5) {
            json!({"volumes": [{"id": id, "role": ROLE, "size": size}]})
        } else {
            json!({"reservations": [{"name": id, "role": ROLE, "resources": {"mem": size}}]})
        };
        let response = leader.send(HttpRequest::post("/api/v1/apply", &file), &mut random).await?;
        // A late file would shrink a volume, and an item's agent may be away.
        if !matches!(response.status, StatusCode::OK | StatusCode::CONFLICT) {
            return Err(format!("{file} got {}", response.text()).into());
        }
        sleep(Duration::from_millis(random.random_range(1..150))).await;
    }
    Ok(())
}

/// Checks that each item exists once, at a declared size, apart from what moves have left of it.
/// None is removed, so a mistake lasts.
pub(crate) fn items_exist_once(state: &State) -> Result<(), Violation> {
    let mut seen = BTreeSet::new();
    let all = state
        .agents()
        .flat_map(|agent| agent.total.iter().filter(|it| !agent.is_inactive_copy(it)));
    let own = all.filter(|it| it.reservation_role().is_some_and(|role| role.as_str() == ROLE));
    // Plain disk remains of an operation that an agent has failed.
    for item in own.filter(|it| it.name == "mem" || it.is_persistent_volume()) {
        if !seen.insert(&item.reservations)
            || ![3_000, 5_000].contains(&item.value.quantity().milli())
        {
            return Err(format!("a desired state was applied twice: {item}"));
        }
    }
    Ok(())
}
