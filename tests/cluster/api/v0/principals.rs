//! Changes the principals of drivers on a running master from `holdfast init`.

use std::fs;
use std::process::{Child, Stdio};

use super::*;
use crate::support::harness::{command, free_port, stderr_of};

struct Master(Child);

impl Drop for Master {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[tokio::test]
async fn a_drivers_principal_changes_without_a_restart() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
    let program = |line: &str| {
        let mut program = command(&Vec::from_iter(line.split(' ')));
        program.current_dir(&dir).env("XDG_CONFIG_HOME", dir.path());
        program
    };
    let try_run = |line: &str| {
        let output = program(line).output().unwrap();
        if output.status.success() { Ok(output.stdout) } else { Err(stderr_of(&output)) }
    };
    let run = |line: &str| try_run(line).expect(line);
    run(&format!("init --masters 127.0.0.1 --out out --in-place --port {port}"));
    run("init framework old --roles ads --users www --hosts 127.0.0.1 --out out");
    run("context import out/clients/context.toml");
    run("context use out");
    let mut master = program("master --config out/hosts/127.0.0.1/master.toml");
    let _master = Master(master.stderr(Stdio::null()).spawn().unwrap());
    let file = |name: &str| dir.path().join("out/hosts/127.0.0.1").join(name);
    let [cert, key, ca] =
        ["host", "host-key", "ca"].map(|it| Some(file(&format!("framework-old/{it}.pem"))));
    let tls = Tls::load(Files { cert, key, ca }, ClientAuth::Optional).unwrap();
    let connect = async |name: &str, secret: &str| {
        let mut driver = Driver::new(&format!("master@127.0.0.1:{port}"), Some(&tls)).await;
        driver.authenticate(name, secret).await;
        driver
    };
    let secret_of = |line: &str| {
        let context: Value =
            serde_json::from_slice(&run(&format!("principal {line} -o json"))).unwrap();
        context["secret"].as_str().unwrap().to_owned()
    };
    wait::until("a leader", DEADLINE, async || try_run("principal list")).await.unwrap();

    let new = secret_of("create new --framework --libmesos --role ads --user www");
    let old_key = fs::read_to_string(file("master/secrets.key")).unwrap();
    let new_key = master::keyring::generate();
    fs::write(file("master/secrets.key"), format!("{new_key}{old_key}")).unwrap();
    run("secret rekey");
    fs::write(file("master/secrets.key"), new_key).unwrap();
    for (name, secret) in
        [("new", new), ("old", fs::read_to_string(file("framework-old/secret")).unwrap())]
    {
        let mut driver = connect(name, &secret).await;
        driver.subscribe(framework(None), false).await;
        driver.expect_error("for role '*'").await;
        run(&format!("principal update {name} --role ads,* --user root"));
        let mut driver = connect(name, &secret).await;
        driver.register().await;
        let refusal = try_run(&format!("principal update {name} --role ads")).unwrap_err();
        assert!(refusal.contains("subscribed in role '*'"), "{refusal}");

        let rotated = secret_of(&format!("rotate {name}"));
        driver.expect_error("revoked").await;
        connect(name, &rotated).await.register().await;
        run(&format!("principal delete {name}"));
        for secret in [&secret, &rotated] {
            connect(name, secret).await.expect::<AuthenticationFailedMessage>().await;
        }
    }
    let refusal = try_run("role list --credential out/clients/framework-old.json").unwrap_err();
    assert!(refusal.contains("credential"), "{refusal}");
    for name in ["operator", "monitor", "join"] {
        let refusal = try_run(&format!("principal update {name} --role a --user b")).unwrap_err();
        assert!(refusal.contains("credentials file"), "{refusal}");
    }
}
