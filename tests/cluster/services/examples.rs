//! Runs files of `examples/` as they are: writes through the service's own client, restarts the
//! service, and reads the data back. `readme.rs` runs `counter.yaml`, and `tests/workloads` the
//! clustered databases.

use std::fs;

use super::cli::{run, stdout};
use crate::containers::registry::Registry;
use crate::containers::support::CgroupRoot;
use crate::support::harness::{DevCluster, free_port};

/// Starts a cluster whose agents have ports of their own, outside the ephemeral range.
fn cluster(agents: u16, flags: &[&str]) -> DevCluster {
    let port = free_port();
    let resources =
        format!("--agent-resources=cpus:4;mem:4096;disk:8192;ports:[{port}-{}]", port + 19);
    DevCluster::start_with(1, agents, &[&[resources.as_str()], flags].concat())
}

/// Applies an example, runs `write` in its first instance, and restarts all instances. Then `read`
/// must print `kept` in the instance `reader`.
fn check(dev: &DevCluster, name: &str, write: &str, (reader, read): (usize, &str)) {
    let file = format!("{}/examples/{name}.yaml", env!("CARGO_MANIFEST_DIR"));
    let exec = |index: usize, script: &str| {
        stdout(run(dev, &["task", "exec", &format!("{name}-{index}"), "--", "sh", "-c", script]))
    };
    let password = tempfile::NamedTempFile::new().unwrap();
    fs::write(&password, "it's a \\secret\n").unwrap();
    let (secret, path) = (format!("{name}-password"), password.path().to_str().unwrap());
    stdout(run(dev, &["secret", "set", &secret, "--role=db", "--from-file", path]));
    stdout(run(dev, &["service", "apply", "-f", &file, "--wait", "--timeout=2m"]));
    exec(0, write);
    stdout(run(dev, &["service", "restart", name, "--wait", "--timeout=2m"]));
    assert_eq!(exec(reader, read).trim(), "kept");
    dev.assert_no_errors();
}

#[test]
#[ignore = "system: needs PostgreSQL"]
fn postgres_keeps_its_rows() {
    test_support::require::programs(&["/usr/lib/postgresql", "/usr/bin/psql"]);
    let write = "psql -c \"CREATE TABLE t AS SELECT 'kept' AS v\"";
    let read = "psql -Atc 'SELECT v FROM t'";
    check(&cluster(1, &[]), "postgres", write, (0, read));
}

#[test]
#[ignore = "system: needs MariaDB"]
fn mariadb_keeps_its_rows() {
    test_support::require::programs(&["/usr/sbin/mariadbd"]);
    let sql = |sql: &str| format!("mariadb -h 127.0.0.1 -P $PORT_MAIN -u app app -Ne \"{sql}\"");
    let write = sql("CREATE TABLE t AS SELECT 'kept' AS v");
    check(&cluster(1, &[]), "mariadb", &write, (0, &sql("SELECT v FROM t")));
}

#[test]
#[ignore = "system: needs root and a registry"]
fn redis_from_an_image_keeps_its_keys() {
    let registry = Registry::start();
    registry.push_redis("redis:7");
    let cgroups = CgroupRoot::new();
    let flags = [registry.flag(), cgroups.flag(), "isolation=auto".to_owned()];
    let flags = flags.map(|flag| format!("--agent-flag={flag}"));
    let dev = cluster(1, &flags.each_ref().map(String::as_str));
    check(
        &dev,
        "redis",
        "redis-cli -p $PORT_MAIN set k kept",
        (0, "redis-cli -p $PORT_MAIN get k"),
    );
}

#[test]
#[ignore = "system: needs etcd"]
fn etcd_members_find_each_other_and_keep_their_keys() {
    test_support::require::programs(&["/usr/bin/etcd", "/usr/bin/etcdctl"]);
    let read = "etcdctl get k --print-value-only";
    check(
        &DevCluster::start_with(1, 3, &["--separate-addresses"]),
        "etcd",
        "etcdctl put k kept",
        (2, read),
    );
}
