//! An operator who declares spread reservations with a volume in each, runs a service on those
//! volumes, and then changes the service in every way that would alter a volume of its own.

use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::{Method, StatusCode};
use master::state::State;
use master::state::jobs::Phase;
use master::state::services::borrowed::is_borrowed;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use resources::task::TaskState;
use serde_json::json;
use tokio::time::sleep;

use crate::checks::Violation;
use crate::checks::services::ServiceObservations;
use crate::clients::http::HttpRequest;
use crate::clients::leader::LeaderClient;
use crate::clients::operator::ClientContext;

const ROLE: &str = "lent";
pub(crate) const SERVICE: &str = "store";
const PAUSE: Duration = Duration::from_millis(40);
const SPREAD: &str = "spread reservations with volumes";
const BORROWED: &str = "instances on borrowed volumes";
const REPLACED: &str = "replacements of borrowed volumes";
const MOVED: &str = "moves of declared volumes";
pub(crate) const REQUIRED: [&str; 4] = [SPREAD, BORROWED, REPLACED, MOVED];

fn declaration() -> HttpRequest {
    let reservations = [0, 1].map(|index| {
        json!({
            "name": format!("replica-{index}"), "role": ROLE, "resources": {"mem": "3MiB"},
            "volumes": [{"id": format!("{SERVICE}-{index}-data"), "size": "8MiB"}],
            "spread": {"group": "replicas", "by": "agent"},
        })
    });
    HttpRequest::post("/api/v1/apply", &json!({"reservations": reservations}))
}

fn definition(instances: u32, size: u32) -> HttpRequest {
    // Half of `MEM_MAX`: an instance that returns to its declared volume reserves memory there
    // before its other site is released.
    let file = json!({
        "name": SERVICE, "role": ROLE, "instances": instances, "command": "serve",
        "resources": {"mem": "16MiB"}, "volumes": [{"name": "data", "size": format!("{size}MiB")}],
    });
    HttpRequest::post("/api/v1/services?allow_data_loss=true", &file)
}

fn deletion() -> HttpRequest {
    let path = format!("/api/v1/services/{SERVICE}?delete_volumes=true");
    HttpRequest { method: Method::DELETE, ..HttpRequest::post(&path, &json!({})) }
}

struct Borrower {
    random: StdRng,
    leader: LeaderClient,
}

impl Borrower {
    /// Returns whether a request was accepted. It may be refused, but not as malformed.
    async fn send(&mut self, request: HttpRequest) -> Result<bool, Violation> {
        let response = self.leader.send(request, &mut self.random).await?;
        match response.status {
            StatusCode::OK => Ok(true),
            StatusCode::NOT_FOUND | StatusCode::CONFLICT => Ok(false),
            _ => Err(format!("the borrower got {}", response.text())),
        }
    }
}

pub(crate) async fn run(seed: u64, shared: ClientContext) -> turmoil::Result {
    let mut random = StdRng::seed_from_u64(seed);
    let leader = LeaderClient::new("borrower", shared.clone(), &mut random);
    let mut client = Borrower { random, leader };
    let has_reached = |what: &str| shared.observations.lock().services.reached.contains(what);
    shared.wait_for_load_phase().await;
    while !client.send(declaration()).await? || !client.send(definition(2, 8)).await? {
        sleep(PAUSE).await;
    }
    while !has_reached(BORROWED) {
        sleep(PAUSE).await;
    }
    let replacement = || {
        let (instance, mut seen) = (format!("{SERVICE}-1"), shared.observations.lock());
        *seen.services.replacements.entry(instance.clone()).or_default() += 1;
        let path = format!("/api/v1/services/{SERVICE}/replace");
        HttpRequest::post(&path, &json!({"instance": instance}))
    };
    while !shared.should_stop.load(Ordering::Relaxed) {
        let random = &mut client.random;
        sleep(Duration::from_millis(random.random_range(1..500))).await;
        let request = match random.random_range(0..8) {
            0..2 => declaration(),
            2 => replacement(),
            3 => deletion(),
            _ => definition(random.random_range(0..=2), random.random_range(6..=10)),
        };
        client.send(request).await?;
    }
    // Every seed ends with a service that has both kinds of volume.
    while !client.send(definition(2, 8)).await? || !client.send(replacement()).await? {
        sleep(PAUSE).await;
    }
    shared.observations.lock().services.awaits_convergence = true;
    while shared.observations.lock().services.awaits_convergence {
        sleep(PAUSE).await;
    }
    client.send(deletion()).await?;
    Ok(())
}

/// Checks that the declared volumes stay whole, apart and with their memory, and that the instance
/// which is never replaced gets no other volume.
pub(crate) fn check(state: &State, seen: &mut ServiceObservations) -> Result<(), Violation> {
    let mut homes = Vec::new();
    for agent in state.agents() {
        // The target of a move, and what it has left on its source, are not the declared volumes.
        let volumes = agent.total.volumes().filter(|it| !agent.is_inactive_copy(it));
        for volume in volumes.filter(|it| it.reservation_role().unwrap().as_str() == ROLE) {
            if is_borrowed(volume) {
                let rest = agent.reserved_with(volume);
                if state
                    .moves()
                    .any(|job| job.phase == Phase::Finished && job.volumes.contains(volume))
                {
                    seen.reached.insert(MOVED);
                }
                let amounts = rest.iter().chain([volume]).map(|it| it.value.quantity().milli());
                if !amounts.eq([3_000, 8_000]) || agent.safeguard(volume).is_some() {
                    return Err(format!("the reservation of {volume} has changed: {rest:?}"));
                }
                homes.push(&agent.id);
            } else if state.user_of(volume).is_some_and(|it| it.index == 0) {
                return Err(format!("{volume} was made beside a declared volume"));
            } else {
                seen.reached.insert(REPLACED);
            }
        }
    }
    // A named target overrides the declared spread.
    if homes.len() == 2 && (homes[0] != homes[1] || seen.named_targets.contains(homes[0].as_str()))
    {
        seen.reached.insert(SPREAD);
    } else if !homes.is_empty() || seen.reached.contains(SPREAD) {
        return Err(format!("the two declared volumes are on {homes:?}"));
    }
    let task = state.service(SERVICE).and_then(|it| state.live_task(it, 0));
    let running = task.filter(|it| it.state == TaskState::Running);
    if running.is_some_and(|task| task.resources.iter().any(is_borrowed)) {
        seen.reached.insert(BORROWED);
    }
    Ok(())
}
