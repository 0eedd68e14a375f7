//! A registry on the loopback interface, with images built from the host's programs.

use std::fs::{self, File};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::authority::CertPair;

use crate::support::harness::{DEADLINE, assert_success, free_port};

const PAUSE: Duration = Duration::from_millis(10);
const BUSYBOX: &str = "/bin/busybox";
const REDIS_SERVER: &str = "/usr/bin/redis-server";
/// The user and password of a private registry.
pub(crate) const LOGIN: &str = "reader:secret";
/// [`LOGIN`] with the password as a bcrypt hash.
const HTPASSWD: &str = "reader:$2b$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW\n";
/// The users of each image. No host has `app`.
const PASSWD: &str = "root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n\
                      app:x:41234:42345::/:/bin/sh\n";

/// A running `docker-registry`, which is stopped on drop.
pub(crate) struct Registry {
    folder: TempDir,
    address: String,
    process: Child,
}

impl Registry {
    /// Starts a registry with plain HTTP.
    pub(crate) fn start() -> Self {
        Self::start_with(|_, _| {})
    }

    /// Starts a registry that requires [`LOGIN`].
    pub(crate) fn start_private() -> Self {
        Self::start_with(|config, folder| {
            let path = folder.join("htpasswd");
            fs::write(&path, HTPASSWD).unwrap();
            config["auth"] = json!({"htpasswd": {"realm": "test", "path": path}});
        })
    }

    /// Starts a registry with HTTPS.
    pub(crate) fn start_with_tls(pair: &CertPair) -> Self {
        Self::start_with(|config, _| {
            config["http"]["tls"] = json!({"certificate": pair.cert, "key": pair.key});
        })
    }

    fn start_with(change: impl FnOnce(&mut Value, &Path)) -> Self {
        let programs = ["docker-registry", "skopeo", "umoci", BUSYBOX, REDIS_SERVER];
        test_support::require::root();
        test_support::require::programs(&programs);
        let folder = tempfile::tempdir().unwrap();
        let address = format!("127.0.0.1:{}", free_port());
        let mut config = json!({"version": "0.1", "http": {"addr": address},
            "log": {"level": "error"},
            "storage": {"filesystem": {"rootdirectory": folder.path().join("data")}}});
        change(&mut config, folder.path());
        // JSON is valid YAML.
        let path = folder.path().join("config.yml");
        fs::write(&path, config.to_string()).unwrap();
        let log = File::create(folder.path().join("log")).unwrap();
        let mut command = Command::new("docker-registry");
        command.arg("serve").arg(path).stdout(log.try_clone().unwrap()).stderr(log);
        let registry = Self { process: command.spawn().unwrap(), folder, address };
        let started = Instant::now();
        while TcpStream::connect(&registry.address).is_err() {
            assert!(started.elapsed() < DEADLINE, "{}", registry.log());
            std::thread::sleep(PAUSE);
        }
        registry
    }

    /// Returns `127.0.0.1:PORT`.
    pub(crate) fn address(&self) -> String {
        self.address.clone()
    }

    /// Returns the agent flag that resolves names without a host to this registry.
    pub(crate) fn flag(&self) -> String {
        format!("--docker-registry=http://{}", self.address)
    }

    /// Returns the access log.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap()
    }

    /// Pushes a busybox image as `name:tag`, and returns its full name. `config` holds arguments
    /// for `umoci config`.
    pub(crate) fn push_busybox(&self, name: &str, config: &[&str]) -> String {
        self.push(name, config, &["--format", "v2s2"], |_| {})
    }

    /// Pushes an image with busybox and the host's redis, whose default command is `redis-server`.
    pub(crate) fn push_redis(&self, name: &str) -> String {
        self.push(name, &["--config.cmd", "redis-server"], &[], |root| {
            for program in [REDIS_SERVER, "/usr/bin/redis-cli"] {
                let listing = run(Command::new("ldd").arg(program));
                let libraries = listing.split_whitespace().filter(|word| word.starts_with('/'));
                libraries.chain([program]).for_each(|file| copy_into(root, file));
            }
            // Some libraries may be outside the loader's default directories.
            copy_into(root, "/etc/ld.so.cache");
        })
    }

    /// Pushes a busybox image to which `add` adds files, with more arguments for `skopeo copy`.
    pub(crate) fn push(
        &self,
        name: &str,
        config: &[&str],
        copy: &[&str],
        add: impl FnOnce(&Path),
    ) -> String {
        let build = tempfile::tempdir_in(self.folder.path()).unwrap();
        add(&make_busybox_root(build.path()));
        let umoci = |arguments: &[&str]| {
            run(Command::new("umoci").args(arguments).current_dir(build.path()));
        };
        umoci(&["init", "--layout", "oci"]);
        umoci(&["new", "--image", "oci:new"]);
        umoci(&["insert", "--image", "oci:new", build.path().join("root").to_str().unwrap(), "/"]);
        let path = "PATH=/usr/local/bin:/usr/bin:/bin";
        umoci(&[&["config", "--image", "oci:new", "--config.env", path], config].concat());
        let name = format!("{}/{name}", self.address);
        let mut skopeo = Command::new("skopeo");
        skopeo.args([
            "--insecure-policy",
            "copy",
            "--dest-tls-verify=false",
            "--dest-creds",
            LOGIN,
        ]);
        run(skopeo
            .args(copy)
            .args(["oci:oci:new", &format!("docker://{name}")])
            .current_dir(&build));
        name
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

fn make_busybox_root(parent: &Path) -> PathBuf {
    let root = parent.join("root");
    copy_into(&root, BUSYBOX);
    for applet in run(Command::new(BUSYBOX).arg("--list")).lines().filter(|it| *it != "busybox") {
        symlink("busybox", root.join("bin").join(applet)).unwrap();
    }
    fs::create_dir(root.join("etc")).unwrap();
    fs::write(root.join("etc/passwd"), PASSWD).unwrap();
    fs::write(root.join("etc/group"), "root:x:0:\nextra:x:43456:app\n").unwrap();
    root
}

/// Copies a file of the host to the same path below `root`.
fn copy_into(root: &Path, file: &str) {
    let target = root.join(file.trim_start_matches('/'));
    fs::create_dir_all(target.parent().unwrap()).unwrap();
    fs::copy(file, target).unwrap();
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert_success(&output);
    String::from_utf8(output.stdout).unwrap()
}
