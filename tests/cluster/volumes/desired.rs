//! Tests `holdfast apply` with a desired state, and many callers of it through failovers.

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use futures::future::{join, join_all};
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::support::harness::{DEADLINE, DevCluster, holdfast, stderr_of};
use crate::support::scheduler::Framework;
use crate::support::wait;

/// Sends a file to one master after the other, until the agents have confirmed all of it.
async fn apply(http: &reqwest::Client, masters: &[String], key: &str, file: &Value) -> Value {
    let mut masters = masters.iter().cycle();
    let applied = wait::until("the file to be applied", DEADLINE, async || {
        let url = format!("http://{}/api/v1/apply?wait=checkpointed", masters.next().unwrap());
        let request = http.post(url).header("idempotency-key", key).body(file.to_string());
        let response = request.send().await.map_err(|it| it.to_string())?;
        let status = response.status().as_u16();
        let text = response.text().await.map_err(|it| it.to_string())?;
        assert!(matches!(status, 200 | 503 | 504), "{status} {text}");
        if status == 200 { Ok(serde_json::from_str(&text).unwrap()) } else { Err(text) }
    });
    applied.await.unwrap()
}

/// The file gains two items in each round, so that every failover meets their creation.
#[tokio::test]
async fn twenty_callers_and_five_failovers_create_each_item_once() {
    let mut dev = DevCluster::start(3, 2);
    let http = reqwest::Client::builder().no_proxy().timeout(DEADLINE).build().unwrap();
    let (masters, mut volumes, mut reservations) = (dev.cluster.masters(), Vec::new(), Vec::new());
    for round in 0..5 {
        let name = format!("n{round}");
        volumes.push(json!({"id": name, "role": "db", "size": 16}));
        reservations.push(json!({"name": name, "role": "ads", "resources": {"mem": 16}}));
        let file = json!({"volumes": volumes, "reservations": reservations});
        let (leader, answered) = (Member::Master(dev.leader().await), watch::Sender::new(0));
        let call = async |key: String| {
            let result = apply(&http, &masters, &key, &file).await;
            answered.send_modify(|count| *count += 1);
            result
        };
        // The leader dies before the first answer, or after a few.
        let kill = async {
            answered.subscribe().wait_for(|count| *count >= round).await.unwrap();
            dev.cluster.signal(leader, Signal::KILL).unwrap();
        };
        let (results, ()) =
            join(join_all((0..20).map(|it| call(format!("{round}-{it}")))), kill).await;
        for list in ["volumes", "reservations"] {
            let items = results.iter().flat_map(|it| it[list].as_array().unwrap());
            let changed = items.filter(|it| it["change"] != "unchanged");
            let changed: Value = changed.map(|it| json!([it["name"], it["change"]])).collect();
            assert_eq!(changed, json!([[name, "created"]]));
        }
        dev.cluster.wait_for_exit(&[leader], DEADLINE).await.unwrap();
        dev.cluster.start(leader).unwrap();
    }
    assert_eq!(dev.read("/api/v1/volumes").await.as_array().unwrap().len(), 5);
    let agents = [dev.slave(0).await, dev.slave(1).await];
    for (role, name) in [("db", "disk"), ("ads", "mem")] {
        let amounts = agents.iter().filter_map(|it| it["reserved_resources"][role][name].as_f64());
        assert_eq!(amounts.sum::<f64>(), 80.0, "{role}");
    }
}

#[tokio::test]
async fn the_command_takes_offered_resources_and_repeats_its_first_result() {
    let dev = DevCluster::start(1, 1);
    let mut scheduler = Framework::subscribe(&dev, "other").await;
    scheduler.offers().await;
    let (master, path) = (dev.leader_address().await, dev.dir().join("state.yaml"));
    for (size, flags, code, expected) in [
        (64, "--dry-run", 0, "volume db/v would be created on agent"),
        (64, "--check", 6, "would be created"),
        (64, "--wait --key one", 0, "volume db/v created on agent"),
        (64, "--key two", 0, "unchanged"),
        (64, "--check", 0, "unchanged"),
        (96, "--wait", 0, "size: 64MiB -> 96MiB"),
        (64, "--wait --key one", 0, "volume db/v created on agent"),
        (64, "--key two --allow-data-loss", 0, "unchanged on agent"),
        (32, "--key one", 5, "'one' was used"),
        (32, "--dry-run", 5, "db/v would shrink (size: 96MiB -> 32MiB)"),
        (32, "-o json", 5, r#""reason": "DATA_LOSS""#),
        (32, "--allow-data-loss --wait", 0, "size: 96MiB -> 32MiB"),
    ] {
        std::fs::write(&path, format!("volumes:\n- {{id: v, role: db, size: {size}}}")).unwrap();
        let mut arguments = vec!["--master", &master, "apply", "-f", path.to_str().unwrap()];
        arguments.extend(flags.split(' '));
        let output = holdfast(&arguments);
        let text = stderr_of(&output) + &String::from_utf8_lossy(&output.stdout);
        assert!(output.status.code() == Some(code) && text.contains(expected), "{flags}: {text}");
    }
    assert_eq!(dev.slave(0).await["reserved_resources"]["db"]["disk"], 32.0);
    let run = |flags: &[&str]| holdfast(&[&["--master", master.as_str(), "apply"], flags].concat());
    let check = |file: &[u8]| {
        std::fs::write(&path, file).unwrap();
        let output = run(&["--check", "-o", "json", "-f", path.to_str().unwrap()]);
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    };
    assert_eq!(check(&run(&["--export"]).stdout)["volumes"][0]["change"], "unchanged");
    assert_eq!(check(&run(&["--export", "--role=ads"]).stdout)["volumes"], json!([]));
    let error = check(b"volumes: [{id: a, role: db, size: 9TiB}, {id: v, role: db, size: 16}]");
    assert_eq!(error["refusals"][0]["reason"], "INSUFFICIENT_RESOURCES");
    assert_eq!(error["refusals"][1]["item"], "volume db/v");
}

#[tokio::test]
async fn a_volume_is_placed_again_after_a_failed_create() {
    let dev = DevCluster::start(1, 2);
    let (master, path) = (dev.leader_address().await, dev.dir().join("state.yaml"));
    let run = |line: &str| {
        let output =
            holdfast(&Vec::from_iter(["--master", &master].into_iter().chain(line.split(' '))));
        (output.status.success(), stderr_of(&output) + &String::from_utf8_lossy(&output.stdout))
    };
    let apply = |role: &str, flags: &str| {
        let item = "name: r, resources: {cpus: 0.5}, volumes: [{id: v, size: 8MiB}]";
        std::fs::write(&path, format!("reservations: [{{role: {role}, {item}}}]")).unwrap();
        run(&format!("apply -f {} {flags}", path.display()))
    };
    // A file in place of the role's directory fails every CREATE.
    let block = |agent: usize, role: &str| {
        let roles = dev.work_dir(agent).join("volumes/roles");
        std::fs::create_dir_all(&roles).unwrap();
        std::fs::write(roles.join(role), "").unwrap();
    };
    let ids = [dev.agent_id(0).await, dev.agent_id(1).await];
    let planned: Value = serde_json::from_str(&apply("db", "--dry-run -o json").1).unwrap();
    let bad = ids.iter().position(|id| planned["volumes"][0]["agent_id"] == *id).unwrap();
    block(bad, "db");
    // A repeated key gives the result of the second plan too.
    for _ in 0..2 {
        let (is_success, text) = apply("db", "--wait --key one");
        let warning = format!("was placed again, because agent {} failed to create it", ids[bad]);
        assert!(is_success && text.contains(&warning), "{text}");
        assert_eq!(dev.slave(1 - bad).await["reserved_resources"]["db"]["disk"], 8.0);
    }
    assert_eq!(dev.slave(bad).await["reserved_resources"], json!({}));

    (0..2).for_each(|agent| block(agent, "ads"));
    let (is_success, text) = apply("ads", "--dry-run -o json");
    assert!(is_success && !text.contains(&ids[bad]), "the leader forgot the failure: {text}");
    let (is_success, text) = apply("ads", "--wait");
    assert!(!is_success && text.contains("volumes/roles/ads"), "{text}");
    for agent in 0..2 {
        assert_eq!(dev.slave(agent).await["reserved_resources"]["ads"], Value::Null);
    }

    assert!(run(&format!("agent deactivate {}", ids[bad])).0);
    let (_, text) = run("doctor -o json");
    assert!(text.contains("agent_deactivated") && text.contains("agent reactivate"), "{text}");
}
