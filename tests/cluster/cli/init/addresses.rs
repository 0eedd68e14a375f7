//! Moves all masters of a secured cluster at once.

use reqwest::{Client, StatusCode};
use tls::{ClientAuth, Files, Tls};

use super::running::Secured;

const MASTERS: [&str; 3] = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];
const AGENT: &str = "127.0.0.4";

/// Sends the agent a hint with the certificate in `folder`. Returns whether the agent has learned
/// the address, in which case it tries a probe.
async fn introduces(cluster: &Secured, folder: &str) -> bool {
    let file = |name| Some(cluster.work.path(&format!("hosts/{folder}/{name}.pem")));
    let files = Files { cert: file("host"), key: file("host-key"), ca: file("ca") };
    let tls = Tls::load(files, ClientAuth::Optional).unwrap().client_config();
    let http = Client::builder().no_proxy().use_preconfigured_tls(tls).build().unwrap();
    let post = async |path: &str| {
        let url = format!("https://{AGENT}:{}/{path}={AGENT}:{}", cluster.port + 1, cluster.port);
        http.post(url).send().await.unwrap().status()
    };
    assert_eq!(post("leader-hint?leader").await, StatusCode::ACCEPTED);
    post("probe-master?master").await == StatusCode::BAD_GATEWAY
}

fn task_ids(cluster: &Secured) -> Vec<String> {
    let table = cluster.work.run("task list");
    table.lines().filter_map(|row| Some(row.split_once(' ')?.0.to_owned())).collect()
}

#[tokio::test]
async fn masters_keep_their_data_and_the_agent_follows() {
    let mut cluster = Secured::deploy(&[AGENT]).await;
    let (tasks, hosts) = (task_ids(&cluster), "1=127.0.1.1,2=127.0.1.2,3=127.0.1.3");
    cluster.add_timer("early").await;
    cluster.add_timer("late").await;
    cluster.work.assert_fails("server readdress --prepare 1=127.0.1.1", "a host for master 2");
    let by_timer = format!("server readdress --prepare {hosts} --context late");
    cluster.work.assert_fails(&by_timer, "403");
    let steps = cluster.work.run(&format!("server readdress --prepare {hosts}"));
    assert_eq!(steps.matches("systemctl start holdfast-heal.service").count(), 2, "{steps}");
    cluster.catch_up("early").await;
    for host in MASTERS {
        cluster.stop("master", host);
    }
    assert!(!introduces(&cluster, &format!("{AGENT}/agent")).await);
    assert!(introduces(&cluster, "127.0.0.1/master").await);

    for host in MASTERS {
        cluster
            .work
            .run(&format!("server readdress {hosts} --config out/hosts/{host}/master.toml"));
        cluster.start("master", host);
    }
    cluster.work.run(&format!("context update --master 127.0.1.1:{}", cluster.port));
    cluster.wait_for("server list", "127.0.1.", 6).await;
    cluster.work.run("reservation create --agent S0 --role x --resources cpus:0.1 --wait");
    assert_eq!(task_ids(&cluster), tasks);
    cluster.catch_up("early").await;
    assert!(cluster.timer_status("late").contains("knows only former addresses"));
}
