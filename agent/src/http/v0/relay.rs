//! Sends the events of one executor to its driver. If an event may have been lost, it asks the
//! driver to register again, which redelivers the tasks and kills that it missed.

use std::io;
use std::time::Duration;

use edge::libprocess::{Link, log_refusal};
use proto::mesos::internal::ReconnectExecutorMessage;
use proto::mesos::v1;
use proto::mesos::v1::executor::Event;
use proto::v0::executor::Encoder;
use proto::v0::{Message, Pid};
use resources::task::ExecutorName;
use resources::types::id::TaskId;
use tls::Tls;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::driver::{ExecutorView, Handle, View};
use crate::exec::runner::launch_failure;

/// Delay between attempts to reach a driver.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Number of failed attempts after which a warning is logged. An exiting executor causes fewer.
const QUIET_ATTEMPTS: u64 = 4;

pub(super) struct Relay {
    driver: Handle,
    executor: ExecutorName,
    container: String,
    pid: Pid,
    agent_pid: String,
    tls: Option<Tls>,
}

impl Relay {
    pub(super) fn new(
        driver: &Handle,
        view: &View,
        executor: &ExecutorView,
        pid: &Pid,
        tls: Option<Tls>,
    ) -> Self {
        Self {
            driver: driver.clone(),
            executor: executor.name.clone(),
            container: executor.row.container.clone(),
            pid: pid.clone(),
            agent_pid: agent_pid(view),
            tls,
        }
    }

    /// Runs until the executor has exited or was asked to register again. The stream stays open
    /// after the link has closed, because the agent takes an executor's last updates only then.
    pub(super) async fn run(self, mut events: mpsc::Receiver<Event>, encoder: Encoder) {
        let link = Box::pin(self.forward(&mut events, encoder)).await.ok();
        if link.is_none() {
            sleep(RETRY_DELAY).await;
        }
        self.reconnect(link).await;
    }

    /// Forwards events until the stream ends, as it does when it overflows.
    async fn forward(
        &self,
        events: &mut mpsc::Receiver<Event>,
        mut encoder: Encoder,
    ) -> io::Result<Link> {
        let mut link = self.connect().await?;
        loop {
            // Both branches are cancel-safe.
            let event = tokio::select! {
                event = events.recv() => event,
                () = link.closed() => return Err(io::ErrorKind::ConnectionReset.into()),
            };
            let Some(mut event) = event else { return Ok(link) };
            if let Some(launch) = event.launch_group.take() {
                self.fail_group(launch.task_group).await;
            } else if let Some(message) = encoder.encode(event) {
                link.send(&self.pid, &message).await?;
            }
        }
    }

    async fn fail_group(&self, group: v1::TaskGroupInfo) {
        let reason = "The executor uses the v0 driver, which cannot receive a task group";
        log_refusal(self.pid.address, reason);
        for task in group.tasks {
            let id = TaskId::parse(task.task_id.value).expect("the agent has validated the id");
            let event = launch_failure(&self.executor, id, reason);
            // If the stream has ended, the task fails with the executor or is delivered again.
            let _ = self.driver.call(self.executor.clone(), event).await;
        }
    }

    /// Asks the driver to register again, unless it has exited. The request is delivered only once,
    /// and after the tasks on `link`: a registration that omits a task in flight would get that
    /// task twice, which aborts the driver.
    pub(super) async fn reconnect(self, mut link: Option<Link>) {
        for attempt in 0.. {
            let Some(view) = self.driver.view().await else { return };
            let is_running = view.executors.iter().any(|it| it.row.container == self.container);
            let Some(agent_id) = view.agent_id.filter(|_| is_running) else { return };
            let agent_id = v1::AgentId { value: agent_id.to_string() };
            let message = Message::new(&ReconnectExecutorMessage { agent_id });
            let Err(error) = self.send_last(link.take(), &message).await else { return };
            if attempt == QUIET_ATTEMPTS {
                let reason = format!("Cannot reach executor {}: {error}", self.executor);
                log_refusal(self.pid.address, &reason);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn send_last(&self, link: Option<Link>, message: &Message) -> io::Result<()> {
        let mut link = match link {
            Some(link) => link,
            None => self.connect().await?,
        };
        link.send(&self.pid, message).await?;
        // The next registration aborts this task.
        link.closed().await;
        Ok(())
    }

    async fn connect(&self) -> io::Result<Link> {
        Link::open(&self.agent_pid, self.pid.address, self.tls.as_ref()).await
    }
}

/// Returns the agent's pid, as in `MESOS_SLAVE_PID`.
pub(super) fn agent_pid(view: &View) -> String {
    let (host, port) = (&view.identity.info.host, view.identity.info.port);
    if host.contains(':') {
        format!("slave(1)@[{host}]:{port}")
    } else {
        format!("slave(1)@{host}:{port}")
    }
}
