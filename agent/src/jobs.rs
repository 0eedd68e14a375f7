//! Runs the passes of moves and backup jobs. The leader sends the list of all passes of a kind;
//! the runner starts those that are new, withdraws the others, and repeats their reports.
//!
//! Nothing here is checkpointed. After a restart the leader assigns the passes again.

use std::fmt::Display;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{io, thread};

use parking_lot::{Condvar, Mutex};
use resources::resource::Resource;
use tokio::runtime::Handle as Runtime;
use tokio::sync::watch;
use tracing::info;

use crate::core::event::VolumeKey;

/// Time between reports while the status does not change.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// One pass of a job on this agent.
pub(crate) trait Pass: Send + Sync + Sized + 'static {
    /// The leader's description. A pass whose description changes starts again.
    type Work: PartialEq + Display;
    type Status: Clone + PartialEq + Send + Sync;

    fn work(&self) -> &Self::Work;
    fn control(&self) -> &Control<Self::Status>;
    /// Returns whether it has a volume open, or may still open it.
    fn needs(&self, key: &VolumeKey) -> bool;
    /// Returns whether it must wait for the end of a withdrawn pass.
    fn overlaps(&self, other: &Self) -> bool;
    /// Does the work, and returns soon after a cancellation.
    fn run(&self);
    fn fail(&self, reason: String);
    /// Tells the leader. It may drop the report, because each is repeated.
    fn report(&self, status: Self::Status);
}

/// The request that a pass end, with its reason. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Cancellation(watch::Sender<Option<String>>);

impl Cancellation {
    pub(crate) fn check(&self) -> io::Result<()> {
        self.0.borrow().clone().map_or(Ok(()), |reason| Err(io::Error::other(reason)))
    }

    /// Blocks until the future completes. A cancellation drops it.
    pub(crate) fn block_on<T>(
        &self,
        runtime: &Runtime,
        future: impl Future<Output = T>,
    ) -> io::Result<T> {
        let mut changes = self.0.subscribe();
        runtime.block_on(async {
            tokio::select! {
                biased;
                Ok(reason) = changes.wait_for(Option::is_some) => {
                    Err(io::Error::other(reason.clone().unwrap_or_default()))
                }
                output = future => Ok(output),
            }
        })
    }
}

/// The status, progress and threads of a pass.
pub(crate) struct Control<S> {
    pub(crate) runtime: Runtime,
    pub(crate) cancellation: Cancellation,
    pub(crate) status: watch::Sender<S>,
    pub(crate) bytes: AtomicU64,
    is_assigned: AtomicBool,
    threads: Mutex<usize>,
    thread_ended: Condvar,
}

impl<S> Control<S> {
    pub(crate) fn new(runtime: Runtime, status: S) -> Self {
        Self {
            runtime,
            cancellation: Cancellation::default(),
            status: watch::Sender::new(status),
            bytes: AtomicU64::new(0),
            is_assigned: AtomicBool::new(true),
            threads: Mutex::new(0),
            thread_ended: Condvar::new(),
        }
    }

    pub(crate) fn is_assigned(&self) -> bool {
        self.is_assigned.load(Ordering::SeqCst)
    }

    pub(crate) fn is_working(&self) -> bool {
        *self.threads.lock() > 0
    }

    fn withdraw(&self) {
        self.is_assigned.store(false, Ordering::SeqCst);
        self.cancellation.0.send_replace(Some("cancelled".to_owned()));
        // Ends the reports at once, and with them the last reference to an idle pass.
        self.status.send_modify(|_| {});
    }

    fn wait_for_threads(&self) {
        self.thread_ended.wait_while(&mut self.threads.lock(), |count| *count > 0);
    }
}

/// Counts a thread of a pass until it is dropped.
struct Working<P: Pass>(Arc<P>);

impl<P: Pass> Drop for Working<P> {
    fn drop(&mut self) {
        *self.0.control().threads.lock() -= 1;
        self.0.control().thread_ended.notify_all();
    }
}

/// Runs `work` on a new thread. The runtime's pool would delay the exit of the process.
pub(crate) fn spawn<P: Pass>(pass: &Arc<P>, work: impl FnOnce(&P) + Send + 'static) {
    *pass.control().threads.lock() += 1;
    let working = Working(Arc::clone(pass));
    let started = thread::Builder::new().name("agent-job".to_owned()).spawn(move || {
        let _context = working.0.control().runtime.enter();
        work(&working.0);
    });
    if let Err(error) = started {
        pass.fail(format!("cannot start a thread: {error}"));
    }
}

/// The passes of one kind. A pass lives as long as its reports or one of its threads.
pub(crate) struct Runner<P>(Mutex<Vec<Weak<P>>>);

impl<P: Pass> Runner<P> {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::default()))
    }

    /// Returns the assigned passes, and withdrawn ones that are still ending, oldest first.
    pub(crate) fn passes(&self) -> Vec<Arc<P>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Starts the work that is new, and withdraws the passes that are not listed. `create` also
    /// gets the withdrawn passes.
    pub(crate) fn assign(&self, all: Vec<P::Work>, create: impl Fn(P::Work, &[Arc<P>]) -> P) {
        let mut passes = self.0.lock();
        passes.retain(|pass| pass.strong_count() > 0);
        let is_kept = |pass: &Arc<P>| pass.control().is_assigned() && all.contains(pass.work());
        let (mut kept, withdrawn): (Vec<_>, Vec<_>) =
            passes.iter().filter_map(Weak::upgrade).partition(is_kept);
        withdrawn.iter().for_each(|pass| pass.control().withdraw());
        for work in all {
            if kept.iter().any(|pass| *pass.work() == work) {
                continue;
            }
            info!(%work, "work assigned");
            let pass = Arc::new(create(work, &withdrawn));
            let earlier = Vec::from_iter(withdrawn.iter().filter(|it| pass.overlaps(it)).cloned());
            spawn(&pass, move |pass| {
                earlier.into_iter().for_each(|other| other.control().wait_for_threads());
                pass.run();
            });
            pass.control().runtime.spawn(repeat_reports(Arc::clone(&pass)));
            passes.push(Arc::downgrade(&pass));
            kept.push(pass);
        }
    }

    /// Cancels the passes that need one of these volumes, and blocks until they have ended.
    pub(crate) fn release<'a>(&self, volumes: impl Iterator<Item = &'a Resource>) {
        for key in volumes.filter_map(VolumeKey::of) {
            for pass in self.passes().iter().rev().filter(|pass| pass.needs(&key)) {
                let reason = format!("volume {key} was destroyed or resized meanwhile");
                pass.control().cancellation.0.send_replace(Some(reason));
                pass.control().wait_for_threads();
            }
        }
    }

    /// Withdraws all passes, and blocks until they have ended.
    pub(crate) fn stop(&self) {
        let passes = self.passes();
        passes.iter().for_each(|pass| pass.control().withdraw());
        passes.iter().for_each(|pass| pass.control().wait_for_threads());
    }
}

/// Reports the status when it changes and at intervals, until the pass is withdrawn.
async fn repeat_reports<P: Pass>(pass: Arc<P>) {
    let mut changes = pass.control().status.subscribe();
    loop {
        let status = changes.borrow_and_update().clone();
        // Checked second, so that the failure that a withdrawal causes is never reported.
        if !pass.control().is_assigned() {
            return;
        }
        pass.report(status);
        let _elapsed = tokio::time::timeout(REPORT_INTERVAL, changes.changed()).await;
    }
}
