//! Notes which disks and processes have stopped making progress, and sends the heartbeats that tell
//! the leader. Nothing here waits for a disk or for the event loop.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent_protocol::heartbeat::{Disk, Heartbeat, INTERVAL, STALLED_AFTER};
use agent_protocol::message::AgentMessage;
use parking_lot::Mutex;
use resources::task::ExecutorName;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout};
use tracing::{error, info};

/// Something whose progress is watched.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Disk(Disk),
    EventLoop,
    Supervisor(ExecutorName),
}

/// The progress of an agent's parts.
#[derive(Debug, Default)]
pub(crate) struct Watchdog {
    /// The time of each watched subject's last progress.
    progress: Mutex<BTreeMap<Subject, Instant>>,
    instances: Mutex<BTreeSet<ExecutorName>>,
    first_instance: Notify,
}

/// Counts its subject as stalled unless it is renewed or dropped in time.
pub(crate) struct Watch {
    watchdog: Arc<Watchdog>,
    subject: Subject,
}

impl Watch {
    pub(crate) fn renew(&self) {
        self.watchdog.progress.lock().insert(self.subject.clone(), Instant::now());
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.watchdog.progress.lock().remove(&self.subject);
    }
}

impl Watchdog {
    pub(crate) fn watch(self: &Arc<Self>, subject: Subject) -> Watch {
        let watch = Watch { watchdog: Arc::clone(self), subject };
        watch.renew();
        watch
    }

    /// Sets the executors that run instances of services.
    pub(crate) fn set_instances(&self, instances: BTreeSet<ExecutorName>) {
        let has_any = !instances.is_empty();
        // An idle agent's last heartbeat has lapsed, so the next must precede the task's status.
        if std::mem::replace(&mut *self.instances.lock(), instances).is_empty() && has_any {
            self.first_instance.notify_one();
        }
    }

    fn heartbeat(&self) -> Heartbeat {
        let (mut heartbeat, progress) = (Heartbeat::default(), self.progress.lock());
        for (subject, _) in progress.iter().filter(|(_, at)| at.elapsed() >= STALLED_AFTER) {
            match subject {
                Subject::Disk(disk) => _ = heartbeat.hung_disks.insert(disk.clone()),
                Subject::EventLoop => heartbeat.is_stalled = true,
                Subject::Supervisor(name) => {
                    heartbeat.stalled_instances.extend(self.instances.lock().get(name).cloned());
                }
            }
        }
        heartbeat
    }

    /// Sends heartbeats on a session until its stream is closed.
    pub(crate) async fn send_heartbeats(self: Arc<Self>, outbox: mpsc::WeakSender<AgentMessage>) {
        let mut last: Option<Heartbeat> = None;
        loop {
            let heartbeat = self.heartbeat();
            let is_idle = heartbeat == Heartbeat::default() && self.instances.lock().is_empty();
            if !is_idle || last.as_ref() != Some(&heartbeat) {
                let Some(outbox) = outbox.upgrade() else { return };
                let sent_at_ms = u64::try_from(jiff::Timestamp::now().as_millisecond()).ok();
                let dated = Box::new(Heartbeat { sent_at_ms, ..heartbeat.clone() });
                if outbox.send(AgentMessage::Heartbeat(dated)).await.is_err() {
                    return;
                }
            }
            let before = last.replace(heartbeat.clone()).unwrap_or_default().hung_disks;
            log_changes(&before, &heartbeat.hung_disks);
            let _elapsed = timeout(INTERVAL, self.first_instance.notified()).await;
        }
    }
}

fn log_changes(before: &BTreeSet<Disk>, after: &BTreeSet<Disk>) {
    for Disk { path, .. } in after.difference(before) {
        error!(path, "a disk does not complete writes; its instances are not ready");
    }
    for Disk { path, .. } in before.difference(after) {
        info!(path, "a disk completes writes again");
    }
}

#[cfg(test)]
mod tests {
    use resources::types::id::{ExecutorId, FrameworkId};

    use super::*;

    fn executor(id: &str) -> ExecutorName {
        let framework_id = FrameworkId::parse("f").unwrap();
        ExecutorName { framework_id, executor_id: ExecutorId::parse(id).unwrap() }
    }

    #[tokio::test(start_paused = true)]
    async fn only_what_has_made_no_progress_is_reported() {
        let watchdog = Arc::<Watchdog>::default();
        watchdog.set_instances(["db-0", "db-1"].map(executor).into());
        let disk = Disk { root: None, path: "/w".to_owned() };
        let [_stalled, alive, _of_framework] =
            ["db-0", "db-1", "job"].map(|it| watchdog.watch(Subject::Supervisor(executor(it))));
        let write = watchdog.watch(Subject::Disk(disk.clone()));
        drop(watchdog.watch(Subject::EventLoop));
        assert_eq!(watchdog.heartbeat(), Heartbeat::default());

        tokio::time::advance(STALLED_AFTER).await;
        alive.renew();
        let (hung_disks, stalled_instances) = ([disk].into(), [executor("db-0")].into());
        assert_eq!(
            watchdog.heartbeat(),
            Heartbeat { hung_disks, stalled_instances, ..Heartbeat::default() }
        );
        drop(write);
        assert_eq!(watchdog.heartbeat().hung_disks, BTreeSet::new());
    }

    #[tokio::test(start_paused = true)]
    async fn an_agent_without_instances_sends_one_heartbeat() {
        let (watchdog, (outbox, mut sent)) = (Arc::<Watchdog>::default(), mpsc::channel(8));
        tokio::spawn(Arc::clone(&watchdog).send_heartbeats(outbox.downgrade()));
        sent.recv().await.unwrap();
        assert!(timeout(INTERVAL * 7 / 2, sent.recv()).await.is_err());

        let start = Instant::now();
        watchdog.set_instances([executor("db-0")].into());
        for beats in 0..3 {
            sent.recv().await.unwrap();
            assert_eq!(start.elapsed(), beats * INTERVAL);
        }
    }
}
