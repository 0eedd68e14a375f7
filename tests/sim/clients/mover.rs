//! An operator who moves one plain volume, one labelled reservation and the instances of the
//! services between agents, and cancels some of the moves. The invariants are in `checks/moves.rs`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::Method;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::checks::Violation;
use crate::checks::moves::{ROLE, WHOLE_ROLE};
use crate::clients::borrower;
use crate::clients::http::{HttpRequest, HttpResponse};
use crate::clients::leader::LeaderClient;
use crate::clients::operator::ClientContext;
use crate::clients::operator_model::{call, reserved, transaction};

const PATH: &str = "/api/v1/moves";
const INSTANCES: [&str; 4] = ["db-0", "db-0", "db-1", "web-0"];
const BORROWERS: [&str; 2] = ["store-0", "store-1"];

pub(crate) struct Mover {
    random: StdRng,
    shared: ClientContext,
    leader: LeaderClient,
    /// The agent on which the plain volume's first disk is reserved.
    first_agent: Option<String>,
    instances: Vec<&'static str>,
}

impl Mover {
    pub(crate) fn new(seed: u64, shared: ClientContext, has_borrower: bool) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let leader = LeaderClient::new("mover", shared.clone(), &mut random);
        let borrowers = BORROWERS.into_iter().filter(|_| has_borrower);
        let instances = INSTANCES.into_iter().chain(borrowers).collect();
        Self { random, shared, leader, first_agent: None, instances }
    }

    pub(crate) async fn run(mut self) -> turmoil::Result {
        self.shared.wait_for_load_phase().await;
        while !self.shared.should_stop.load(Ordering::Relaxed) {
            sleep(Duration::from_millis(self.random.random_range(1..200))).await;
            let agents = self.list("/api/v1/agents").await?;
            let Some(agent) = agents.choose(&mut self.random) else { continue };
            let agent_id = agent["id"].as_str().unwrap();
            match self.random.random_range(0..16) {
                0 => self.cancel().await?,
                1..5 => self.move_volume(agent_id).await?,
                5..9 => self.move_reservation(agent_id).await?,
                _ => {
                    let instance = *self.instances.choose(&mut self.random).unwrap();
                    self.start(json!({"instance": instance}), agent_id).await?;
                }
            }
        }
        Ok(())
    }

    /// Moves the plain volume, or takes the next step to create it.
    async fn move_volume(&mut self, agent_id: &str) -> Result<(), Violation> {
        let mut disk = reserved(ROLE, "disk", 16);
        let Some(first_agent) = self.first_agent.clone() else {
            let reserve = call(agent_id, "RESERVE", json!({"resources": [disk]}));
            let response = self.send(HttpRequest::post("/api/v1", &reserve)).await?;
            self.first_agent = response.status.is_success().then(|| agent_id.to_owned());
            return Ok(());
        };
        let copies = self.list(&format!("/api/v1/volumes?role={ROLE}")).await?;
        // A request for a copy that is not the current one must be refused.
        match copies.choose(&mut self.random) {
            Some(copy) if copy["confirmed"] == true => {
                let volume = json!({"agent_id": copy["agent_id"], "role": ROLE, "id": "v"});
                self.start(json!({"volume": volume}), agent_id).await
            }
            Some(_) => Ok(()),
            None => {
                let mount = json!({"container_path": "data", "mode": "RW"});
                disk["disk"] = json!({"persistence": {"id": "v"}, "volume": mount});
                let create = call(&first_agent, "CREATE", json!({"volumes": [disk]}));
                self.send(HttpRequest::post("/api/v1", &create)).await.map(drop)
            }
        }
    }

    /// Moves the labelled reservation, alone or by a drain, or creates it.
    async fn move_reservation(&mut self, agent_id: &str) -> Result<(), Violation> {
        let copies = self.list(&format!("/api/v1/reservations?role={WHOLE_ROLE}")).await?;
        let Some(copy) = copies.choose(&mut self.random) else {
            let create = HttpRequest::post("/api/v1/transaction", &whole_reservation(agent_id));
            return self.send(create).await.map(drop);
        };
        if self.random.random_ratio(3, 4) {
            return self.start(json!({"reservation_id": copy["reservation_id"]}), agent_id).await;
        }
        let source = copy["agent_id"].as_str().unwrap();
        let drain = json!({"agent_id": source, "move_reservations": true, "grace": "500ms"});
        self.send(HttpRequest::post("/api/v1/drains", &drain)).await?;
        sleep(Duration::from_millis(self.random.random_range(1..1_500))).await;
        let cancel = HttpRequest::post(&format!("/api/v1/drains/{source}"), &json!({}));
        self.send(HttpRequest { method: Method::DELETE, ..cancel }).await?;
        let reactivate = call(source, "REACTIVATE_AGENT", json!({}));
        self.send(HttpRequest::post("/api/v1", &reactivate)).await.map(drop)
    }

    /// Asks for a move. Many are refused, for example because the subject is moving already.
    async fn start(&mut self, mut body: Value, agent_id: &str) -> Result<(), Violation> {
        body["grace"] = json!(format!("{}ms", self.random.random_range(0..3_000)));
        if self.random.random_bool(0.5) {
            body["to"] = json!(agent_id);
            if body["instance"].as_str().is_some_and(|it| it.starts_with(borrower::SERVICE)) {
                self.shared.observations.lock().services.named_targets.insert(agent_id.to_owned());
            }
        }
        let response = self.send(HttpRequest::post(PATH, &body)).await?;
        if response.text().contains("Invalid move") { Err(response.text()) } else { Ok(()) }
    }

    async fn cancel(&mut self) -> Result<(), Violation> {
        let moves = self.list(PATH).await?;
        let Some(job) = moves.last() else { return Ok(()) };
        let path = format!("{PATH}/{}/cancel", job["move_id"]);
        let response = self.send(HttpRequest::post(&path, &json!({}))).await?;
        let has_ended = response.json().is_some_and(|job| !job["ended_at"].is_null());
        if has_ended { Ok(()) } else { Err(format!("{path} got {}", response.text())) }
    }

    async fn list(&mut self, path: &str) -> Result<Vec<Value>, Violation> {
        let response = self.send(HttpRequest::get(path)).await?;
        let entries = response.json().and_then(|body| body.as_array().cloned());
        entries.ok_or_else(|| format!("{path} got {}", response.text()))
    }

    async fn send(&mut self, request: HttpRequest) -> Result<HttpResponse, Violation> {
        self.leader.send(request, &mut self.random).await
    }
}

/// Builds the transaction that reserves memory, spare disk and two volumes under one label.
fn whole_reservation(agent_id: &str) -> Value {
    let labelled = |name: &str, amount: u64| {
        let mut resource = reserved(WHOLE_ROLE, name, amount);
        resource["reservations"][0]["labels"] = json!({"labels": [{"key": "app", "value": "a"}]});
        resource
    };
    let [first, second] = ["v1", "v2"].map(|id| {
        let mut volume = labelled("disk", 8);
        let mount = json!({"container_path": id, "mode": "RW"});
        volume["disk"] = json!({"persistence": {"id": id}, "volume": mount});
        volume
    });
    let amounts = [labelled("mem", 32), labelled("disk", 20)];
    transaction(vec![
        (agent_id, ("RESERVE", json!({"resources": amounts}))),
        // Unlike a real agent, an emulated one does not roll back a CREATE that fails halfway.
        (agent_id, ("CREATE", json!({"volumes": [first]}))),
        (agent_id, ("CREATE", json!({"volumes": [second]}))),
    ])
}
