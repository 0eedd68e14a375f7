//! A cluster with one isolating agent, and a framework that runs tasks on it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster, assert_success};
use crate::support::scheduler::{Framework, amount, reserved_for, unreserved, volume_for};
use crate::support::wait;

const ROLE: &str = "a";
const HIERARCHY: &str = "/sys/fs/cgroup";
const TERMINAL: [&str; 7] = ["FINISHED", "FAILED", "KILLED", "ERROR", "LOST", "DROPPED", "GONE"];

static NEXT_ROOT: AtomicU32 = AtomicU32::new(0);

/// The cgroup root of one test, which is removed on drop.
pub(crate) struct CgroupRoot(pub(crate) String);

impl CgroupRoot {
    pub(crate) fn new() -> Self {
        let number = NEXT_ROOT.fetch_add(1, Ordering::Relaxed);
        Self(format!("holdfast-test-{}-{number}", std::process::id()))
    }

    /// Returns the agent flag that selects this root.
    pub(crate) fn flag(&self) -> String {
        format!("--cgroups-root={}", self.0)
    }

    /// Returns the root's directory in each hierarchy that has it.
    fn directories(&self) -> Vec<PathBuf> {
        let hierarchies =
            subdirectories(Path::new(HIERARCHY)).into_iter().chain([HIERARCHY.into()]);
        hierarchies.map(|hierarchy| hierarchy.join(&self.0)).filter(|it| it.is_dir()).collect()
    }

    /// Lists the cgroups of executors.
    pub(crate) fn executors(&self) -> Vec<PathBuf> {
        self.directories().iter().flat_map(|directory| subdirectories(directory)).collect()
    }
}

impl Drop for CgroupRoot {
    fn drop(&mut self) {
        self.directories().iter().for_each(|directory| remove_cgroup(directory));
    }
}

fn remove_cgroup(directory: &Path) {
    subdirectories(directory).iter().for_each(|child| remove_cgroup(child));
    // After a failed test it may still hold a process.
    let _removed = fs::remove_dir(directory);
}

fn subdirectories(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect()
}

/// One master, one agent, and a subscribed framework whose user is root.
pub(crate) struct Isolated {
    pub(crate) dev: DevCluster,
    pub(crate) framework: Framework,
    /// Declared after `dev`, so that it is removed once the tasks have been stopped.
    pub(crate) cgroups: CgroupRoot,
    agent_id: String,
    offers: Vec<Value>,
    statuses: Vec<Value>,
}

impl Isolated {
    /// Starts the cluster with these agent flags.
    pub(crate) async fn start(agent_flags: &[&str]) -> Self {
        Self::start_with_env(&[], agent_flags).await
    }

    /// Like `start`, with extra environment variables for the master and the agent.
    pub(crate) async fn start_with_env(environment: &[(&str, &str)], agent_flags: &[&str]) -> Self {
        test_support::require::root();
        let cgroups = CgroupRoot::new();
        let own = cgroups.flag();
        let flags = agent_flags.iter().copied().chain([own.as_str()]);
        let flags = flags.map(|flag| format!("--agent-flag={}", flag.trim_start_matches('-')));
        let flags: Vec<String> = flags.collect();
        let mut flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        flags.push("--master-flag=allocation-interval=20ms");
        let dev = DevCluster::start_with_env(environment, 1, 1, &flags);
        let (framework, agent_id) = (Framework::subscribe(&dev, ROLE).await, dev.agent_id(0).await);
        Self { dev, framework, cgroups, agent_id, offers: Vec::new(), statuses: Vec::new() }
    }

    /// Reads one event. Keeps offers and statuses, and acknowledges the latter.
    async fn receive(&mut self, description: &str, begin: Instant) {
        assert!(begin.elapsed() < DEADLINE, "timed out: {description}; {:#?}", self.statuses);
        let event = self.framework.next(description, |event| Some(event.clone())).await;
        self.offers.extend(event["offers"]["offers"].as_array().into_iter().flatten().cloned());
        self.offers.retain(|offer| offer["id"] != event["rescind"]["offer_id"]);
        let status = &event["update"]["status"];
        if status["uuid"].is_string() {
            let body = json!({"agent_id": status["agent_id"], "task_id": status["task_id"],
                "uuid": status["uuid"]});
            self.framework.call("ACKNOWLEDGE", "acknowledge", body).await;
        }
        self.statuses.extend(status.is_object().then(|| status.clone()));
    }

    /// Waits until the offers hold a CPU and the volumes that `needed` mentions.
    pub(crate) async fn wait_for_offers(&mut self, needed: &Value) {
        let (ids, begin) = (volume_ids(needed), Instant::now());
        loop {
            let offered = self.offers.iter().flat_map(|it| it["resources"].as_array().unwrap());
            let offered = Value::Array(offered.cloned().collect());
            if amount(&offered, "cpus") >= 1.0
                && ids.iter().all(|id| volume_ids(&offered).contains(id))
            {
                break;
            }
            // A volume alone is too small to be offered, so it comes only with the rest.
            if !self.offers.is_empty() {
                self.framework.decline(0.0, &std::mem::take(&mut self.offers)).await;
            }
            self.receive("an offer", begin).await;
        }
    }

    async fn accept(&mut self, needed: &Value, operations: &[Value]) {
        self.wait_for_offers(needed).await;
        let offers = std::mem::take(&mut self.offers);
        self.framework.accept(&offers.iter().collect::<Vec<_>>(), operations).await;
    }

    /// Creates a persistent volume with the container path `data`, and returns its resource.
    pub(crate) async fn volume(&mut self, id: &str, megabytes: f64) -> Value {
        let volume = volume_for(ROLE, id, megabytes);
        let disk = reserved_for(ROLE, "disk", megabytes);
        let operations = [
            json!({"type": "RESERVE", "reserve": {"resources": [disk]}}),
            json!({"type": "CREATE", "create": {"volumes": [volume]}}),
        ];
        self.accept(&Value::Null, &operations).await;
        self.wait_for_offers(&volume).await;
        volume
    }

    /// Returns the directory of a volume on the host.
    pub(crate) fn volume_path(&self, id: &str) -> PathBuf {
        self.dev.work_dir(0).join("volumes/roles").join(ROLE).join(id)
    }

    /// Launches a task.
    pub(crate) async fn run(&mut self, mut task: Value) {
        task["agent_id"] = json!({"value": self.agent_id});
        let operation = json!({"type": "LAUNCH", "launch": {"task_infos": [task]}});
        self.accept(&task["resources"], &[operation]).await;
    }

    /// Launches a task group. See [`default_executor`].
    pub(crate) async fn run_group(&mut self, mut executor: Value, mut tasks: Vec<Value>) {
        executor["framework_id"] = json!({"value": self.framework.id});
        tasks.iter_mut().for_each(|task| task["agent_id"] = json!({"value": self.agent_id}));
        let group = json!({"executor": executor, "task_group": {"tasks": tasks}});
        self.accept(&group, &[json!({"type": "LAUNCH_GROUP", "launch_group": group})]).await;
    }

    pub(crate) async fn kill(&self, id: &str) {
        self.framework.call("KILL", "kill", json!({"task_id": {"value": id}})).await;
    }

    /// Returns the first status of a task that is wanted or terminal.
    pub(crate) async fn status(&mut self, id: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        let begin = Instant::now();
        loop {
            let mut own = self.statuses.iter().filter(|status| status["task_id"]["value"] == id);
            if let Some(found) = own.find(|status| is_wanted(status) || is_terminal(status)) {
                return found.clone();
            }
            self.receive(&format!("a status of {id}"), begin).await;
        }
    }

    /// Waits until a task has started, and returns that status.
    pub(crate) async fn running(&mut self, id: &str) -> Value {
        let status = self.status(id, |status| status["state"] == "TASK_RUNNING").await;
        assert_eq!(status["state"], "TASK_RUNNING", "{status}");
        status
    }

    /// Waits for the terminal status of a task.
    pub(crate) async fn ended(&mut self, id: &str) -> Value {
        self.status(id, |_| false).await
    }

    /// Runs a command task to a successful end, and returns its standard output.
    pub(crate) async fn output_of(&mut self, task: Value) -> String {
        let id = task["task_id"]["value"].as_str().unwrap().to_owned();
        self.run(task).await;
        let status = self.ended(&id).await;
        let read = |name| fs::read_to_string(self.sandbox(&id).join(name)).unwrap_or_default();
        assert_eq!(
            status["state"],
            "TASK_FINISHED",
            "{status}\n{}{}",
            read("stdout"),
            read("stderr")
        );
        read("stdout")
    }

    /// Runs a task that cannot be launched, and checks that the message has `text`.
    pub(crate) async fn assert_launch_fails(&mut self, task: Value, text: &str) {
        let id = task["task_id"]["value"].as_str().unwrap().to_owned();
        self.run(task).await;
        let status = self.ended(&id).await;
        assert_eq!(status["reason"], "REASON_CONTAINER_LAUNCH_FAILED", "{status}");
        assert!(status["message"].as_str().unwrap().contains(text), "{text}: {status}");
    }

    /// Returns the latest sandbox of an executor, which for a command task has the task's id.
    pub(crate) fn sandbox(&self, executor: &str) -> PathBuf {
        let (agent, framework) = (&self.agent_id, &self.framework.id);
        let runs = format!("slaves/{agent}/frameworks/{framework}/executors/{executor}/runs");
        self.dev.work_dir(0).join(runs).join("latest")
    }

    /// Returns the address of the agent's HTTP server.
    pub(crate) fn agent_address(&self) -> String {
        self.dev.cluster.layout().agents[0].http.clone()
    }

    /// Waits until the statistics of an executor are as wanted, and returns them.
    pub(crate) async fn statistics(&self, id: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        let read = async || {
            let all = self.dev.client.get(&self.agent_address(), "/monitor/statistics").await?;
            let own = all.as_array().unwrap().iter().find(|entry| entry["executor_id"] == id);
            let own = own.map(|entry| entry["statistics"].clone());
            own.filter(&is_wanted).ok_or_else(|| all.to_string())
        };
        wait::until("the statistics", DEADLINE, read).await.unwrap()
    }

    /// Kills the agent with SIGKILL.
    pub(crate) async fn kill_agent(&mut self) {
        let begin = Instant::now();
        self.wait_for_offers(&Value::Null).await;
        self.dev.cluster.signal(Member::Agent(0), Signal::KILL).unwrap();
        self.dev.cluster.wait_for_exit(&[Member::Agent(0)], DEADLINE).await.unwrap();
        while !self.offers.is_empty() {
            self.receive("the rescinds", begin).await;
        }
    }

    /// Kills the agent with SIGKILL and starts it again.
    pub(crate) async fn restart_agent(&mut self) {
        self.kill_agent().await;
        assert_success(&self.dev.resume());
    }

    /// Asserts that no cgroup of an executor exists, and no mount in the work directory.
    pub(crate) fn assert_nothing_is_left(&self) {
        assert_eq!(self.cgroups.executors(), Vec::<PathBuf>::new());
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        assert!(!mounts.contains(self.dev.work_dir(0).to_str().unwrap()), "{mounts}");
    }
}

fn is_terminal(status: &Value) -> bool {
    TERMINAL.iter().any(|state| status["state"] == format!("TASK_{state}"))
}

/// Lists the ids of the persistent volumes anywhere in a message.
fn volume_ids(message: &Value) -> Vec<Value> {
    match message {
        Value::Array(items) => items.iter().flat_map(volume_ids).collect(),
        Value::Object(fields) => match fields.get("persistence") {
            Some(persistence) => vec![persistence["id"].clone()],
            None => fields.values().flat_map(volume_ids).collect(),
        },
        _ => Vec::new(),
    }
}

/// Builds a command task with 0.1 CPUs.
pub(crate) fn task(id: &str, line: &str, megabytes: f64) -> Value {
    json!({"name": id, "task_id": {"value": id}, "command": {"value": line},
        "resources": [unreserved("cpus", 0.1), unreserved("mem", megabytes)]})
}

/// Adds a resource to a task or executor.
pub(crate) fn with_resource(mut task: Value, resource: &Value) -> Value {
    task["resources"].as_array_mut().unwrap().push(resource.clone());
    task
}

/// Sets the volumes of a task's container.
pub(crate) fn with_volumes(mut task: Value, volumes: &[Value]) -> Value {
    if task["container"].is_null() {
        task["container"] = json!({"type": "MESOS"});
    }
    task["container"]["volumes"] = json!(volumes);
    task
}

/// Gives a task a MESOS container with this image.
pub(crate) fn with_image(mut task: Value, name: &str) -> Value {
    task["container"]["type"] = json!("MESOS");
    task["container"]["mesos"] = json!({"image": {"type": "DOCKER", "docker": {"name": name}}});
    task
}

/// Builds a writable volume from a path in the sandbox. `kind` is SELF or PARENT.
pub(crate) fn sandbox_volume(container_path: &str, kind: &str, path: &str) -> Value {
    json!({"container_path": container_path, "mode": "RW",
        "source": {"type": "SANDBOX_PATH", "sandbox_path": {"type": kind, "path": path}}})
}

/// Builds a DEFAULT executor with 0.1 CPUs, and 32 MB each of memory and disk.
pub(crate) fn default_executor(id: &str) -> Value {
    let resources = [unreserved("cpus", 0.1), unreserved("mem", 32.0), unreserved("disk", 32.0)];
    json!({"type": "DEFAULT", "executor_id": {"value": id}, "resources": resources})
}

/// Returns a shell command that waits for a file in the working directory.
pub(crate) fn until_exists(name: &str) -> String {
    format!("until [ -e {name} ]; do sleep 0.05; done")
}

/// Waits until a file has a complete line, and returns its content.
pub(crate) async fn read_when_written(path: &Path) -> String {
    let read = async || {
        let text = fs::read_to_string(path).map_err(|error| error.to_string())?;
        if text.ends_with('\n') { Ok(text) } else { Err(text) }
    };
    wait::until(&path.display().to_string(), DEADLINE, read).await.unwrap()
}

/// Returns the pid in a status.
pub(crate) fn pid_of(status: &Value) -> u64 {
    status["container_status"]["executor_pid"].as_u64().unwrap()
}

/// Returns whether a process exists and is not a zombie.
pub(crate) fn is_alive(pid: impl std::fmt::Display) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

/// Asserts that a task failed for exceeding `mem` or `disk`, with `text` in the message.
pub(crate) fn assert_exceeded(status: &Value, resource: &str, text: &str) {
    let kind = if resource == "mem" { "MEMORY" } else { "DISK" };
    assert_eq!(status["state"], "TASK_FAILED", "{status}");
    assert_eq!(status["reason"], format!("REASON_CONTAINER_LIMITATION_{kind}"), "{status}");
    assert_eq!(status["source"], "SOURCE_AGENT", "{status}");
    assert!(amount(&status["limitation"]["resources"], resource) > 0.0, "{status}");
    assert!(status["message"].as_str().unwrap().contains(text), "{text}: {status}");
}

/// A shell command that holds 200 MB for a moment.
pub(crate) const MEMORY_HOG: &str = "dd if=/dev/zero of=/dev/null bs=200M count=1";
