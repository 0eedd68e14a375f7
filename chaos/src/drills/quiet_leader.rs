//! Drill `quiet-leader`: injects no fault, but saturates the machine with busy threads and
//! continuous fsyncs while the cluster is in use. Any new term is a spurious election.

use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::Value;

use crate::check::history::{Change, Object};
use crate::client::{Client, Outcome, observe, wait};
use crate::cluster::{Cluster, Member};
use crate::drills::workload::Workload;
use crate::report::record::Record;
use crate::report::{Summary, count};

/// Timeout of each wait.
const DEADLINE: Duration = Duration::from_secs(60);

/// Bytes that the disk load writes between two syncs.
const LOAD_BYTES: usize = 4 << 20;

/// CPU and disk load that runs until it is dropped.
struct BackgroundLoad {
    should_stop: Arc<AtomicBool>,
    syncs: Arc<AtomicU64>,
    path: PathBuf,
    threads: Vec<thread::JoinHandle<()>>,
}

impl BackgroundLoad {
    fn start(hogs: usize, path: PathBuf) -> anyhow::Result<Self> {
        let should_stop = Arc::new(AtomicBool::new(false));
        let syncs = Arc::<AtomicU64>::default();
        let mut threads = Vec::new();
        for _ in 0..hogs {
            let should_stop = Arc::clone(&should_stop);
            threads.push(thread::Builder::new().name("drill-hog".to_owned()).spawn(move || {
                while !should_stop.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            })?);
        }
        let mut file = File::create(&path).with_context(|| path.display().to_string())?;
        let (stop, count) = (Arc::clone(&should_stop), Arc::clone(&syncs));
        threads.push(thread::Builder::new().name("drill-noise".to_owned()).spawn(move || {
            let block = vec![0x5A; LOAD_BYTES];
            // A write error, such as a full disk, only ends the disk load.
            while !stop.load(Ordering::Relaxed)
                && file.rewind().is_ok()
                && file.write_all(&block).is_ok()
                && file.sync_all().is_ok()
            {
                count.fetch_add(1, Ordering::Relaxed);
            }
        })?);
        Ok(Self { should_stop, syncs, path, threads })
    }
}

impl Drop for BackgroundLoad {
    fn drop(&mut self) {
        self.should_stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // A panicked thread only reduces the load.
            drop(thread.join());
        }
        drop(std::fs::remove_file(&self.path));
    }
}

/// Runs the drill for `time` beside `hogs` busy threads, cleans up, and returns its report.
///
/// # Errors
/// Fails unless a serving cluster with an agent is running in the directory.
pub async fn run(
    dir: &Path,
    time: Duration,
    hogs: usize,
    record: &Record,
) -> anyhow::Result<Summary> {
    let cluster = Cluster::open(dir)?;
    let client = Client::of_master(cluster.argv(Member::Master(0)))?;
    let leader = observe::leader(&client, &cluster, DEADLINE).await?;
    let slaves = client.get(&cluster.masters()[leader], "/slaves").await;
    let slaves = slaves.map_err(|error| anyhow::anyhow!("{error}"))?;
    let agents = slaves["slaves"].as_array().into_iter().flatten();
    let agents: Vec<String> =
        agents.filter_map(|agent| agent["id"].as_str().map(str::to_owned)).collect();
    anyhow::ensure!(!agents.is_empty(), "the cluster has no agent");
    let mut target = cluster.masters()[leader].clone();
    let workload = Workload { client, masters: cluster.masters(), agents };
    let (mut report, mut gap_ms) = (Summary { rounds: 1, ..Summary::default() }, 0);
    let first = term(&workload, &cluster).await?;
    let load = BackgroundLoad::start(hogs, dir.join("noise"))?;
    let begun = Instant::now();
    let (mut last, mut acknowledged_at) = (first, begun);
    let subject = (0, Object::Mark { label: format!("quiet-{}", std::process::id()) });
    let mut change = Change::Create;
    while (begun.elapsed() < time && record.is_running()) || change == Change::Remove {
        let call = workload.call(&subject, change);
        let answer = workload.attempt(&mut target, &call).await?;
        match answer.outcome {
            Outcome::Accepted => {
                report.operations += 1;
                gap_ms = answer.at.duration_since(acknowledged_at).as_millis().max(gap_ms);
                acknowledged_at = answer.at;
                change = opposite(change);
            }
            // An earlier call with unknown outcome took effect, so continue with the opposite one.
            Outcome::Refused { .. } => change = opposite(change),
            Outcome::Unknown { .. } | Outcome::NotExecuted { .. } => {}
        }
        let now = term(&workload, &cluster).await?;
        if now > last {
            let election = format!("term {now} after {:.1} s", begun.elapsed().as_secs_f64());
            tracing::warn!("{election}");
            report.violations.push(election);
            last = now;
        }
    }
    report.totals = format!(
        "{:.0} s with {hogs} hogs and {} syncs of {} MiB: {} acknowledged, longest time without \
         {gap_ms} ms, {} after term {first}",
        begun.elapsed().as_secs_f64(),
        load.syncs.load(Ordering::Relaxed),
        LOAD_BYTES >> 20,
        report.operations,
        count(report.violations.len(), "election")
    );
    Ok(report)
}

const fn opposite(change: Change) -> Change {
    match change {
        Change::Create => Change::Remove,
        Change::Remove => Change::Create,
    }
}

/// Returns the highest term of any master.
async fn term(workload: &Workload, cluster: &Cluster) -> anyhow::Result<u64> {
    wait::until("a master that answers", DEADLINE, async || {
        let mut newest = None;
        for address in cluster.masters() {
            let server: Value = match workload.client.get(&address, "/api/v1/server").await {
                Ok(server) => server,
                Err(_) => continue,
            };
            newest = newest.max(server["term"].as_u64());
        }
        newest.ok_or_else(|| "no master reports a term".to_owned())
    })
    .await
}
