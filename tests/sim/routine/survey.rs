//! Runs the checks of `holdfast doctor` against the simulated masters.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use doctor::{Finding, Kind, ReadError, Severity, Source, Survey};
use master::Master;
use resources::types::time::Timestamp;
use serde_json::{Value, json};

use crate::clients::http::{self, HttpRequest, HttpResponse, SendResult};
use crate::nodes::master::{public_address, wall_time};

const TIMEOUT: Duration = Duration::from_millis(700);

struct Leader {
    address: String,
    master: Arc<Master>,
}

impl Leader {
    /// A search runs on a real thread, which would race with the master's simulated tasks. It
    /// therefore gets a runtime of its own, while the simulation is stopped.
    fn search(&self, path: &str) -> HttpResponse {
        let request = HttpRequest::get(&format!("{path}&consistency=stale"));
        let run = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(async {
                let (near, far) = tokio::io::duplex(1 << 16);
                tokio::spawn(self.master.serve(far, SocketAddr::from(([10, 0, 0, 1], 1))));
                http::exchange(near, &self.address, &request, None).await.unwrap()
            })
        };
        std::thread::scope(|scope| scope.spawn(run).join().unwrap())
    }
}

impl Source for Leader {
    async fn read(&self, _: Option<&str>, path: &str) -> Result<Value, ReadError> {
        let result = if path.starts_with("/api/v1/search/") {
            SendResult::Response(self.search(path))
        } else {
            Box::pin(http::send(&self.address, &HttpRequest::get(path), TIMEOUT)).await
        };
        let SendResult::Response(response) = result else {
            return Err(ReadError::Failed("no response".to_owned()));
        };
        let body = response.json().filter(|_| response.status.is_success());
        let mut body = body.ok_or_else(|| ReadError::Failed(response.text()))?;
        if path.starts_with("/api/v1/diagnostics") {
            // Emulated agents do not measure their hosts, and exits age by the real clock.
            body["unreported_agents"] = json!([]);
            body["crashing_instances"] = json!([]);
        }
        Ok(body)
    }
}

/// Returns the problems and warnings. `doctor` says "all is well" if there are none.
pub(super) async fn examine(master: Arc<Master>) -> Vec<Finding> {
    let address = public_address(master.node().status().id.0);
    let leader = Leader { address: address.clone(), master };
    let server = leader.read(None, "/api/v1/server").await.map_err(|it| format!("{it:?}"));
    let response = server.map(|it| serde_json::from_value(it).unwrap());
    let response = response.map_err(doctor::ProbeError::Silent);
    let mut survey = Survey::default();
    survey.masters.push(doctor::Master { address, response, round_trip: None, clock_ahead: None });
    Box::pin(survey.complete(&leader)).await;
    let now = wall_time(0).since(Timestamp::default()).as_secs_f64();
    let mut findings = doctor::examine(&survey, now);
    // Simulated masters have no key file, and emulated agents have no port to probe.
    findings.retain(|it| {
        it.severity != Severity::Note && !matches!(it.kind, Kind::SecretsKey | Kind::FailoverPath)
    });
    findings
}
