//! Restores one master from its config file, and then on a new machine from the saved keys.

use std::fs;

use super::running::Secured;

fn restore(host: &str) -> String {
    format!("snapshot restore out/backups --config out/hosts/{host}/master.toml")
}

#[tokio::test]
async fn one_master_is_restored_and_the_others_join() {
    let mut it = Secured::deploy(&["127.0.0.4"]).await;
    fs::create_dir(it.work.path("backups")).unwrap();
    it.work.run("snapshot save out/backups/z-older");
    it.work.run("weight set db=3");
    it.work.run("snapshot save out/backups/newer");
    fs::write(it.work.path("backups/torn"), "holdfast snapshot 1\n").unwrap();
    it.work.assert_fails("snapshot keys keys --credential out/clients/join.json", "403");
    it.work.run("snapshot keys keys");

    it.work.assert_fails(&restore("127.0.0.1"), "master 1 is running");
    it.stop("master", "127.0.0.1");
    it.work.assert_fails(&restore("127.0.0.1"), "a master answers at 127.0.0.2");
    it.stop("master", "127.0.0.2");
    it.stop("master", "127.0.0.3");
    it.work.assert_fails(&format!("{} --cluster x", restore("127.0.0.1")), "another cluster");
    for host in ["127.0.0.1", "127.0.0.2"] {
        let output = it.work.run(&restore(host));
        assert!(output.contains("backups/newer") && output.contains("set-aside-1"), "{output}");
    }
    it.start("master", "127.0.0.1");
    it.wait_for("status", "1 active", 1).await;
    it.start("master", "127.0.0.2");
    it.wait_for_log("master", "127.0.0.2", "restored as the only one").await;
    let token = it.work.run("token create --for master");
    it.work.run(&it.join_line("127.0.0.1", &token, "hosts/127.0.0.2"));
    it.start("master", "127.0.0.2");
    it.wait_for("server list", " voter ", 2).await;

    it.stop("master", "127.0.0.1");
    it.stop("master", "127.0.0.2");
    for _ in 0..2 {
        it.work.run(&format!("{} --keys keys --host 127.0.0.7", restore("127.0.0.7")));
    }
    it.start("master", "127.0.0.7");
    it.work.run(&format!("context update --master 127.0.0.7:{}", it.port));
    it.wait_for("status", "1 active", 1).await;
    it.work.run("restore finish --yes");
    it.wait_for("weight list", "db", 1).await;
    it.wait_for("task exec counter-0 -- cat data/history", "started at", 1).await;
}
