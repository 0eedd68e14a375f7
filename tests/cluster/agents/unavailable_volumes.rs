//! Field report V17: a volume whose directory is missing is reported as unavailable by the master
//! and the agent until the directory is back. It can only be destroyed with `force`. No restart is
//! needed.

use std::fs;

use serde_json::Value;

use crate::support::harness::{
    DEADLINE, DevCluster, ROLE, assert_success, holdfast, operator_call, reserved, stderr_of,
    volume,
};
use crate::support::wait;

impl DevCluster {
    /// Waits until master and agent both report the only volume's unavailability as `expected`, and
    /// returns the agent's list.
    async fn wait_for_unavailable(&self, expected: bool) -> Value {
        let http = self.cluster.layout().agents[0].http.clone();
        wait::until("both sides", DEADLINE, async || {
            let master = self.read("/api/v1/volumes").await[0]["unavailable"].clone();
            let agent = self.client.get(&http, "/state").await?["unavailable"].clone();
            let is_listed = agent.as_array().is_some_and(|list| !list.is_empty());
            let is_expected = master == expected && is_listed == expected;
            if is_expected { Ok(agent) } else { Err(format!("{master}, {agent}")) }
        })
        .await
        .unwrap()
    }
}

#[tokio::test]
async fn v17_volume_is_unavailable_until_restored_or_force_destroyed() {
    let dev = DevCluster::start(1, 1);
    dev.call(0, "RESERVE_RESOURCES", &[reserved("disk", 512.0)]).await.expect("disk", 202, "");
    dev.call(0, "CREATE_VOLUMES", &[volume("v1", 64.0)]).await.expect("v1", 202, "");
    let directory = dev.work_dir(0).join("volumes/roles").join(ROLE).join("v1");
    let moved_dir = dev.dir().join("elsewhere");
    fs::write(directory.join("precious"), "x").unwrap();
    dev.wait_for_unavailable(false).await;

    fs::rename(&directory, &moved_dir).unwrap();
    let reasons = dev.wait_for_unavailable(true).await;
    assert!(reasons.to_string().contains("missing"), "{reasons}");
    let id = dev.agent_id(0).await;
    let destroy = operator_call(&id, "DESTROY_VOLUMES", &[volume("v1", 64.0)]);
    dev.post("/api/v1", &[], &destroy).await.expect("not forced", 400, "force=true");
    dev.post("/api/v1?force=maybe", &[], &destroy).await.expect("neither", 400, "'force'");

    fs::rename(&moved_dir, &directory).unwrap();
    dev.wait_for_unavailable(false).await;
    dev.post("/api/v1?force=true&lost=", &[], &destroy).await.expect("late", 400, "is not lost");
    assert!(directory.join("precious").exists(), "the data was removed");

    fs::rename(&directory, &moved_dir).unwrap();
    dev.wait_for_unavailable(true).await;
    let masters = dev.cluster.masters().join(",");
    let destroy = |extra_flags: &[&str]| {
        let base_args = [
            "volume", "destroy", "--id", "v1", "--role", ROLE, "--agent", "S0", "--yes",
            "--master", &masters,
        ];
        holdfast(&[&base_args[..], extra_flags].concat())
    };
    let refused = destroy(&[]);
    assert!(
        !refused.status.success() && stderr_of(&refused).contains("unavailable"),
        "{refused:?}"
    );
    assert_success(&destroy(&["--force"]));
    assert!(moved_dir.join("precious").exists(), "the moved directory was removed");
}
