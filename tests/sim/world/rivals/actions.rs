//! The faults, requests and offline commands of the scenario.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ::master::offline::recovery::Survivor;
use bytes::Bytes;
use parking_lot::Mutex;
use raft::adapter::runtime::SeedGuard;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use serde_json::json;

use super::SPARE;
use super::checks::Rivalry;
use crate::checks::Violation;
use crate::clients::http::{HttpRequest, SendResult, send};
use crate::nodes::{agent, master};
use crate::world::World;
use crate::world::faults::Direction;
use crate::world::routine::{read_work_dir, restored_files};

const REQUEST_TIMEOUT: Duration = Duration::from_millis(700);
const REQUEST_PAUSE: Duration = Duration::from_millis(100);

impl World {
    /// Injects one random fault, on either side.
    pub(super) fn disturb(&mut self, it: &mut Rivalry) {
        let until = self.elapsed() + self.random_duration(self.profile.fault_duration_ms.clone());
        let any = *it.former.choose(&mut self.random).unwrap();
        let leader = self.leader_of(&it.former).unwrap_or(any);
        let id = self.random.random_range(1..=self.profile.size.agents);
        let (machine, host, newer) =
            (master::name(leader), agent::name(id), master::name(it.newer));
        match self.random.random_range(0..9) {
            0 => self.power_off(&machine, until),
            1 => self.kill(&machine, until),
            2 => self.partition(&machine, &self.peers(leader), Direction::Both, until),
            3 => self.kill(&host, until),
            4 => self.power_off(&host, until),
            5 if self.running.lock().contains_key(&it.newer) => self.power_off(&newer, until),
            5 | 6 => self.partition(&host, &[newer], Direction::Both, until),
            _ => {
                // Long enough, at times, for the agent to give up its masters.
                let until = until + self.random_duration(0..12_000);
                self.cut_from_former(it, id, until);
            }
        }
    }

    /// Lets each agent reach only one side for about as long as an inquiry takes, so that the copy
    /// may get some before it hears from the others.
    pub(super) fn split_agents(&mut self, it: &mut Rivalry) {
        for id in 1..=self.profile.size.agents {
            let until = self.elapsed() + self.random_duration(6_500..11_000);
            if self.random.random_bool(0.6) {
                self.cut_from_former(it, id, until);
            } else {
                self.partition(&agent::name(id), &[master::name(it.newer)], Direction::Both, until);
            }
        }
    }

    fn cut_from_former(&mut self, it: &mut Rivalry, id: u64, until: Duration) {
        self.trace_event(&format!("a{id} is cut off until {until:?}"));
        let former = Vec::from_iter(it.former.iter().map(|id| master::name(*id)));
        self.partition(&agent::name(id), &former, Direction::Both, until);
        let known = it.cut_until.entry(id).or_default();
        *known = until.max(*known);
    }

    pub(super) fn cut_agents_off(&mut self, side: &[u64], until: Duration) {
        let agents = Vec::from_iter(self.agents.keys().map(|id| agent::name(*id)));
        for id in side {
            self.partition(&master::name(*id), &agents, Direction::Both, until);
        }
    }

    pub(super) fn save_backup(&mut self, it: &mut Rivalry) -> Result<Bytes, Violation> {
        self.request(it, &[1, 2, 3], HttpRequest::get("/api/v1/snapshot"))
    }

    pub(super) fn claim(&mut self, it: &mut Rivalry, side: &[u64]) -> Result<(), Violation> {
        self.trace_event("an operator claims the agents");
        self.request(it, side, HttpRequest::post("/api/v1/restore/claim", &json!({}))).map(drop)
    }

    pub(super) fn write(&mut self, it: &mut Rivalry, side: &[u64]) -> Result<(), Violation> {
        self.request(it, side, any_write()).map(drop)
    }

    /// Sends a request to the masters of one side in turn, until it succeeds.
    fn request(
        &mut self,
        it: &mut Rivalry,
        side: &[u64],
        request: HttpRequest,
    ) -> Result<Bytes, Violation> {
        let (result, side) = (Arc::new(Mutex::new(None)), side.to_vec());
        let (body, goal) = (result.clone(), format!("{} succeeds", request.path));
        self.sim.client(format!("c{}", self.elapsed().as_millis()), async move {
            for id in side.iter().cycle() {
                if let Some(answer) = try_request(*id, &request).await {
                    *body.lock() = Some(answer);
                    break;
                }
            }
            Ok(())
        });
        self.wait(it, &goal, |_, _| result.lock().is_some())?;
        Ok(result.lock().take().unwrap())
    }

    /// Starts a client that knows only the former masters, and writes to them for good.
    pub(super) fn start_writer(&mut self, it: &Rivalry) {
        let (side, last_write) = (it.former.clone(), it.last_write.clone());
        self.sim.client("writer", async move {
            for id in side.iter().cycle() {
                let sent_at = turmoil::sim_elapsed();
                if try_request(*id, &any_write()).await.is_some() {
                    *last_write.lock() = sent_at;
                }
            }
            Ok(())
        });
    }

    pub(super) fn restore_on_spare(&mut self, backup: &[u8]) {
        self.trace_event("the backup is restored on the spare machine");
        let seed = self.random.random();
        // The offline commands use real files and threads, so they need a runtime of their own.
        let files = std::thread::scope(|scope| {
            scope.spawn(|| restored_files(backup, SPARE, SPARE..=SPARE, seed)).join().unwrap()
        });
        self.masters[&SPARE].disk.restore_image(files);
        self.masters[&SPARE].enable();
        self.start(&master::name(SPARE));
    }

    pub(super) fn recover_survivor(&mut self) {
        self.trace_event("m1 is recovered");
        self.kill(&master::name(1), Duration::ZERO);
        let (disk, seed) = (&self.masters[&1].disk, self.random.random());
        let image = disk.copy().image();
        let files = std::thread::spawn(move || recovered_files(image, seed)).join().unwrap();
        disk.restore_image(files);
    }
}

fn any_write() -> HttpRequest {
    let weights = json!({"weight_infos": [{"role": "ads", "weight": 2.0}]});
    HttpRequest::post("/api/v1", &json!({"type": "UPDATE_WEIGHTS", "update_weights": weights}))
}

/// Returns the body of a successful response, after a pause.
async fn try_request(id: u64, request: &HttpRequest) -> Option<Bytes> {
    let result = send(&master::public_address(id), request, REQUEST_TIMEOUT).await;
    tokio::time::sleep(REQUEST_PAUSE).await;
    let SendResult::Response(response) = result else { return None };
    response.status.is_success().then_some(response.body)
}

/// Does what `holdfast recover` does, and returns the files of the work directory.
fn recovered_files(image: BTreeMap<PathBuf, Vec<u8>>, seed: u64) -> BTreeMap<PathBuf, Vec<u8>> {
    let _seed_guard = SeedGuard::new(seed);
    let dir = tempfile::tempdir().unwrap();
    for (path, mut bytes) in image {
        // The command expects journals of the real size, and zeros are free space.
        if path.extension().is_some_and(|it| it == "journal") {
            let size = raft::Limits::default().journal_bytes;
            bytes.resize(size.max(bytes.len()), 0);
        }
        let path = dir.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    let work_dir = dir.path().join("master");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let survivor = Survivor::open(&work_dir, &BTreeSet::new()).await.unwrap();
        survivor.recover(&work_dir).await.unwrap();
    });
    read_work_dir(&work_dir)
}
