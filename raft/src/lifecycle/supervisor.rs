//! Spawns a node's tasks and makes their unexpected end fatal. Without its listener or watchers a
//! node would be broken, yet responsive enough that its peers would not notice.

use std::sync::Arc;

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::adapter::env::FatalHook;
use crate::error::FatalError;

/// Starts tasks that run until the node closes.
pub(crate) struct Supervisor {
    pub(crate) closing: CancellationToken,
    pub(crate) fatal: Arc<dyn FatalHook>,
}

impl Supervisor {
    /// Spawns a task that observes the shutdown token itself, because it has cleanup to do.
    pub(crate) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        let guard = TaskGuard { name, closing: self.closing.clone(), fatal: self.fatal.clone() };
        tokio::spawn(async move {
            task.await;
            guard.report();
        })
    }

    /// Spawns a task that is cancelled at shutdown.
    pub(crate) fn spawn_endless(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        let closing = self.closing.clone();
        self.spawn(name, async move {
            closing.run_until_cancelled(task).await;
        })
    }
}

/// Reports a fatal error if its task returns or panics before shutdown. A task dropped by the
/// runtime is not reported, because the process is exiting or a test has killed the node.
struct TaskGuard {
    name: &'static str,
    closing: CancellationToken,
    fatal: Arc<dyn FatalHook>,
}

impl TaskGuard {
    fn report(&self) {
        if !self.closing.is_cancelled() {
            self.fatal.fatal(&FatalError::Task(self.name));
        }
    }
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.report();
        }
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[derive(Default)]
    struct RecordedErrors(Mutex<Vec<String>>);

    impl FatalHook for RecordedErrors {
        fn fatal(&self, error: &FatalError) {
            self.0.lock().push(error.to_string());
        }
    }

    #[tokio::test]
    async fn task_exit_is_fatal_only_before_shutdown() {
        let (errors, closing) = (Arc::new(RecordedErrors::default()), CancellationToken::new());
        let supervisor = Supervisor { closing: closing.clone(), fatal: errors.clone() };
        supervisor.spawn("returning", async {}).await.unwrap();
        supervisor.spawn_endless("also returning", async {}).await.unwrap();
        let panicking = supervisor.spawn("panicking", async { panic!("on purpose") });
        assert!(panicking.await.unwrap_err().is_panic());
        let expected = ["returning", "also returning", "panicking"];
        assert_eq!(*errors.0.lock(), expected.map(|name| format!("the task '{name}' ended")));

        let endless = supervisor.spawn_endless("endless", std::future::pending());
        let orderly = supervisor.spawn("orderly", closing.clone().cancelled_owned());
        closing.cancel();
        endless.await.unwrap();
        orderly.await.unwrap();
        supervisor.spawn("aborted", std::future::pending()).abort();
        assert_eq!(errors.0.lock().len(), expected.len());
    }
}
