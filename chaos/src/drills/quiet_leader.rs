//! Drill `quiet-leader`: injects no fault, but saturates the machine with busy threads and
//! continuous fsyncs while the cluster is in use. Any new term is a spurious election.

use std::fmt;
use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::path::PathBuf;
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

/// Timeout of each wait.
const DEADLINE: Duration = Duration::from_secs(60);

/// Bytes that the disk load writes between two syncs.
const LOAD_BYTES: usize = 4 << 20;

/// The drill's options.
#[derive(Debug, Clone)]
pub struct Options {
    /// Directory of a running `holdfast dev` cluster.
    pub dir: PathBuf,
    /// Duration of the drill.
    pub time: Duration,
    /// Number of busy-looping threads.
    pub hogs: usize,
    /// The enclosing run, which may be cancelled.
    pub record: Record,
}

/// A spurious election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Election {
    /// Time since the start of the drill.
    pub after: Duration,
    /// The term.
    pub term: u64,
}

/// The drill's report.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// Actual duration.
    pub time: Duration,
    /// Number of busy-looping threads.
    pub hogs: usize,
    /// Number of syncs by the disk load.
    pub syncs: u64,
    /// Calls that were acknowledged.
    pub acknowledged: usize,
    /// Longest time without an acknowledged call, in milliseconds.
    pub gap_ms: u128,
    /// The initial term.
    pub term: u64,
    /// The elections that followed.
    pub elections: Vec<Election>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Election { after, term } in &self.elections {
            writeln!(f, "violation: term {term} after {:.1} s", after.as_secs_f64())?;
        }
        write!(
            f,
            "{:.0} s with {} hogs and {} syncs of {} MiB: {} acknowledged, longest time without \
             {} ms, {} elections after term {}",
            self.time.as_secs_f64(),
            self.hogs,
            self.syncs,
            LOAD_BYTES >> 20,
            self.acknowledged,
            self.gap_ms,
            self.elections.len(),
            self.term
        )
    }
}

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

/// Runs the drill, cleans up, and returns its report.
///
/// # Errors
/// Fails unless a serving cluster with an agent is running in the directory.
pub async fn run(options: Options) -> anyhow::Result<Report> {
    let cluster = Cluster::open(&options.dir)?;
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
    let mut report = Report { hogs: options.hogs, ..Report::default() };
    report.term = term(&workload, &cluster).await?;
    let load = BackgroundLoad::start(options.hogs, options.dir.join("noise"))?;
    let begun = Instant::now();
    let (mut last, mut acknowledged_at) = (report.term, begun);
    let subject = (0, Object::Mark { label: format!("quiet-{}", std::process::id()) });
    let mut change = Change::Create;
    while (begun.elapsed() < options.time && options.record.is_running())
        || change == Change::Remove
    {
        let call = workload.call(&subject, change);
        let answer = workload.attempt(&mut target, &call).await?;
        match answer.outcome {
            Outcome::Accepted => {
                report.acknowledged += 1;
                let gap = answer.at.duration_since(acknowledged_at).as_millis();
                report.gap_ms = report.gap_ms.max(gap);
                acknowledged_at = answer.at;
                change = opposite(change);
            }
            // An earlier call with unknown outcome took effect, so continue with the opposite one.
            Outcome::Refused { .. } => change = opposite(change),
            Outcome::Unknown { .. } | Outcome::NotExecuted { .. } => {}
        }
        let now = term(&workload, &cluster).await?;
        if now > last {
            tracing::warn!("term {now} after {:.1} s", begun.elapsed().as_secs_f64());
            report.elections.push(Election { after: begun.elapsed(), term: now });
            last = now;
        }
    }
    report.time = begun.elapsed();
    report.syncs = load.syncs.load(Ordering::Relaxed);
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
