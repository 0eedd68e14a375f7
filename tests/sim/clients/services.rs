//! An operator who applies, scales, restarts, replaces and deletes two services at random, and
//! deactivates agents under them. `db` has a volume and `web` has none. The invariants are in
//! `checks/services.rs` and `nodes/processes.rs`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::{Method, StatusCode};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::checks::Violation;
use crate::checks::services::{INSTANCES_MAX, MEM_MAX};
use crate::clients::http::{HttpRequest, HttpResponse};
use crate::clients::leader::LeaderClient;
use crate::clients::operator::ClientContext;

const SERVICES: [&str; 2] = ["db", "web"];
const PAUSE: Duration = Duration::from_millis(40);
/// How long the services get to converge on their own.
const PATIENCE: Duration = Duration::from_secs(20);

pub(crate) struct ServiceOperator {
    random: StdRng,
    shared: ClientContext,
    leader: LeaderClient,
    volume_mb: u64,
}

impl ServiceOperator {
    pub(crate) fn new(seed: u64, shared: ClientContext) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let leader = LeaderClient::new("services", shared.clone(), &mut random);
        Self { random, shared, leader, volume_mb: 8 }
    }

    /// Changes the services until the faults are over, waits until they have converged, and deletes
    /// them with their volumes.
    pub(crate) async fn run(mut self) -> turmoil::Result {
        self.shared.wait_for_load_phase().await;
        for name in SERVICES {
            self.apply(name).await?;
        }
        while !self.shared.should_stop.load(Ordering::Relaxed) {
            sleep(Duration::from_millis(self.random.random_range(1..500))).await;
            self.change().await?;
        }
        for agent_id in self.agent_ids().await? {
            self.set_active(&agent_id, "reactivate_agent").await?;
        }
        self.shared.observations.lock().services.awaits_convergence = true;
        let since = Instant::now();
        let mut has_restarted = false;
        while self.shared.observations.lock().services.awaits_convergence {
            sleep(PAUSE).await;
            if !has_restarted && since.elapsed() > PATIENCE {
                has_restarted = true;
                self.restart_at_old_size().await?;
            }
        }
        for name in SERVICES {
            self.request(Method::DELETE, &format!("/{name}?delete_volumes=true"), json!({}))
                .await?;
        }
        Ok(())
    }

    /// An instance starts without its resize if a move or a deactivated agent is in the way. The
    /// update then halts, and the instance's reason asks for this restart.
    async fn restart_at_old_size(&mut self) -> Result<(), Violation> {
        let status = self.send(HttpRequest::get("/api/v1/services/db")).await?.json();
        for instance in status.iter().filter_map(|it| it["instances"].as_array()).flatten() {
            if instance["reason"].as_str().is_some_and(|it| it.contains("its old size; restart")) {
                let body = json!({"instance": instance["name"]});
                self.request(Method::POST, "/db/restart", body).await?;
            }
        }
        Ok(())
    }

    async fn change(&mut self) -> Result<(), Violation> {
        let name = *SERVICES.choose(&mut self.random).unwrap();
        let index = self.random.random_range(0..INSTANCES_MAX);
        let instance = json!({"instance": format!("{name}-{index}")});
        let (verb, body) = match self.random.random_range(0..16) {
            0..4 => return self.apply(name).await,
            4..7 => ("scale", json!({"instances": self.random.random_range(0..=INSTANCES_MAX)})),
            7 => ("restart", json!({})),
            8..10 => ("restart", instance),
            10..13 => {
                self.allow_new_volumes(name, [index]);
                ("replace", instance)
            }
            13 => {
                let deletes_volumes = self.random.random_bool(0.5);
                if deletes_volumes {
                    self.allow_new_volumes(name, 0..INSTANCES_MAX);
                }
                let path = format!("/{name}?delete_volumes={deletes_volumes}");
                return self.request(Method::DELETE, &path, json!({})).await;
            }
            _ => {
                let agent_ids = self.agent_ids().await?;
                let calls = ["deactivate_agent", "reactivate_agent"];
                let call = *calls.choose(&mut self.random).unwrap();
                let agent_id = agent_ids.choose(&mut self.random).unwrap();
                return self.set_active(agent_id, call).await;
            }
        };
        self.request(Method::POST, &format!("/{name}/{verb}"), body).await
    }

    fn allow_new_volumes(&self, name: &str, indexes: impl IntoIterator<Item = u32>) {
        let mut observations = self.shared.observations.lock();
        for index in indexes {
            *observations.services.replacements.entry(format!("{name}-{index}")).or_default() += 1;
        }
    }

    async fn apply(&mut self, name: &str) -> Result<(), Violation> {
        self.volume_mb += self.random.random_range(0..2);
        let mem = self.random.random_range(MEM_MAX - 1..=MEM_MAX);
        let mut definition = json!({
            "name": name,
            "role": "services",
            "instances": self.random.random_range(1..=INSTANCES_MAX),
            "command": "serve",
            // No CPUs, because the other operators may reserve all of them.
            "resources": {"mem": format!("{mem}MiB")},
            "ports": ["main"],
        });
        if name == "db" {
            let size = format!("{}MiB", self.volume_mb);
            definition["volumes"] = json!([{"name": "data", "path": "data", "size": size}]);
        }
        self.request(Method::POST, "", definition).await
    }

    /// Sends a request on a service. It may be refused, but not as malformed.
    async fn request(&mut self, method: Method, path: &str, body: Value) -> Result<(), Violation> {
        let request = HttpRequest::post(&format!("/api/v1/services{path}"), &body);
        let response = self.send(HttpRequest { method, ..request }).await?;
        match response.status {
            StatusCode::OK | StatusCode::NOT_FOUND | StatusCode::CONFLICT => Ok(()),
            _ => Err(format!("{path} {body} was rejected: {}", response.text())),
        }
    }

    async fn agent_ids(&mut self) -> Result<Vec<Value>, Violation> {
        let response = self.send(HttpRequest::get("/api/v1/agents")).await?;
        let agents = response.json().and_then(|body| body.as_array().cloned());
        let agents = agents.ok_or_else(|| format!("no list of agents: {}", response.text()))?;
        Ok(agents.iter().map(|agent| agent["id"].clone()).collect())
    }

    /// Deactivates or reactivates an agent. Reactivating an active one is refused, which is fine.
    async fn set_active(&mut self, agent_id: &Value, call: &str) -> Result<(), Violation> {
        let body = json!({"type": call.to_uppercase(), call: {"agent_id": {"value": agent_id}}});
        let response = self.send(HttpRequest::post("/api/v1", &body)).await?;
        if response.status.is_success() || call == "reactivate_agent" {
            Ok(())
        } else {
            Err(format!("{body} was rejected: {}", response.text()))
        }
    }

    async fn send(&mut self, request: HttpRequest) -> Result<HttpResponse, Violation> {
        self.leader.send(request, &mut self.random).await
    }
}
