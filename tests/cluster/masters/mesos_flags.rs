//! Runs a cluster that is configured as for Mesos: by variables, a `zk://` URL and fault domains.

use std::process::Child;

use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster, command, holdfast, stderr_of};
use crate::support::scheduler::{self, Framework};
use crate::support::wait;

/// An agent outside the layout of `holdfast dev`.
struct Agent(Child);

impl Drop for Agent {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

fn domain(region: &str) -> Value {
    json!({"fault_domain": {"region": {"name": region}, "zone": {"name": "a"}}})
}

#[tokio::test]
async fn remote_agent_registers_by_zk_and_is_offered_to_region_aware_frameworks() {
    let home = domain("home").to_string();
    let variables =
        [("MESOS_CLUSTER", "green"), ("MESOS_HOSTNAME", "localhost"), ("MESOS_DOMAIN", &*home)];
    let dev = DevCluster::start_with_env(&variables, 1, 1, &[]);
    let port = dev.port + 19;
    let mut agent = command(&["agent", "--ip=127.0.0.1", "--no-hostname_lookup"]);
    agent.args([format!("--port={port}"), format!("--domain={}", domain("away"))]);
    // The first server is not running.
    let servers = format!("127.0.0.1:{},127.0.0.1:{}", dev.port + 2001, dev.port + 2000);
    agent.env("MESOS_MASTER", format!("zk://{servers}/mesos"));
    let _agent = Agent(agent.env("MESOS_WORK_DIR", dev.dir().join("remote")).spawn().unwrap());

    let state = wait::until("the remote agent", DEADLINE, async || {
        let state = dev.read("/state").await;
        if state["activated_slaves"] == 2.0 { Ok(state) } else { Err(state.to_string()) }
    });
    let state = state.await.unwrap();
    assert_eq!([&state["cluster"], &state["hostname"]], ["green", "localhost"]);
    assert_eq!(state["leader_info"]["domain"], domain("home"));
    assert_eq!(state["slaves"][1]["domain"], domain("away"));
    let own = dev.client.get(&format!("127.0.0.1:{port}"), "/state").await.unwrap();
    assert_eq!((&own["master_hostname"], &own["domain"]), (&json!("localhost"), &domain("away")));

    // The first framework keeps its offers, so the second gets only what the first could not.
    let domains = |offers: Vec<Value>| Vec::from_iter(offers.iter().map(|it| it["domain"].clone()));
    let mut local = Framework::subscribe(&dev, "a").await;
    assert_eq!(domains(local.offers().await), [domain("home")]);
    let mut info = scheduler::info("b");
    info["capabilities"].as_array_mut().unwrap().push(json!({"type": "REGION_AWARE"}));
    let mut aware = Framework::subscribe_as(&dev, info).await;
    assert_eq!(domains(aware.offers().await), [domain("away")]);

    let line = "reservation create --agent S0 --role a --dry-run --resources cpu:1 --master";
    let line = format!("{line} {}", dev.leader_address().await);
    let error = stderr_of(&holdfast(&Vec::from_iter(line.split(' '))));
    assert!(error.contains("did you mean 'cpus'?"), "{error}");
}
