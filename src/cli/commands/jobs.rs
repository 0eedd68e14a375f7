//! Waits for moves and backup jobs, through changes of the leader.

use std::time::{Duration, Instant};

use schema::mesos::Raw;
use schema::routes::{self, Endpoint};
use serde::de::DeserializeOwned;

use crate::cli::client::Client;
use crate::cli::commands::service::{CRASH_LOOP_FAILURES, service_of};
use crate::cli::output::human::translate;
use crate::exit::Failure;
use crate::progress::Progress;

/// The status of a job.
pub(super) trait Status: DeserializeOwned + Clone {
    type State: Copy + PartialEq;
    const FINISHED: Self::State;
    const CANCELLED: Self::State;
    const FAILED: Self::State;

    fn state(&self) -> Self::State;
    fn reason(&self) -> Option<&str>;
    /// Returns its name in messages, and the command that shows it.
    fn names(&self) -> (String, String);
    fn endpoint(&self) -> Endpoint<Self>;
    /// Returns the progress line, given the time since the last change of state.
    fn progress(&self, elapsed: Duration) -> String;
}

/// Updates `job` until it has reached a state or ended, or the deadline has passed.
pub(super) async fn follow<J: Status>(
    client: &mut Client,
    job: &mut Raw<J>,
    wanted: J::State,
    deadline: Instant,
) -> Result<(), Failure> {
    let (name, _) = job.names();
    let (progress, mut since) = (Progress::start(&name), Instant::now());
    let last = [wanted, J::FINISHED, J::CANCELLED, J::FAILED];
    while !last.contains(&job.state()) && Instant::now() < deadline {
        let found = client.poll(job.endpoint().returning::<Raw<J>>(), deadline).await?;
        let found = found.ok_or_else(|| Failure::Unknown(format!("{name} is no longer known")))?;
        if std::mem::replace(job, found.value).state() != job.state() {
            since = Instant::now();
        }
        progress.set_text(|| job.progress(since.elapsed()));
    }
    Ok(())
}

/// Fails unless the job is in the wanted state.
pub(super) fn check<J: Status>(job: &Raw<J>, wanted: J::State) -> Result<(), Failure> {
    let ((name, command), reason) = (job.names(), job.reason().unwrap_or("running"));
    let reason = translate(reason);
    match job.state() {
        state if state == wanted => Ok(()),
        state if state == J::CANCELLED => Err(Failure::Refused(format!("{name} was cancelled"))),
        state if state == J::FAILED => Err(Failure::Refused(format!("{name} failed: {reason}"))),
        _ => Err(Failure::Unknown(format!("{name} is still {reason}; see: holdfast {command}"))),
    }
}

/// Waits until a moved or restored instance is healthy, unless it is not meant to run.
pub(crate) async fn wait_until_healthy(
    client: &mut Client,
    name: &str,
    verb: &str,
    deadline: Instant,
) -> Result<(), Failure> {
    let endpoint = routes::get_service(service_of(name).unwrap_or(name));
    let _progress = Progress::start(format!("waiting for {name} to become healthy"));
    // A restore may be the fix for the failures before it.
    let mut earlier = None;
    loop {
        let service = client.poll(endpoint.clone(), deadline).await?;
        let mut instances = service.iter().flat_map(|it| &it.instances);
        let Some(instance) = instances.find(|it| it.name == name && !it.healthy && !it.stopped)
        else {
            return Ok(());
        };
        let reason = instance.reason.as_deref().unwrap_or(instance.state.as_str());
        let text = format!("{name} was {verb}, but is not healthy: {reason}");
        let failed_on = instance.last_exit.as_ref().map(|exit| &exit.agent_id);
        let is_new =
            *earlier.get_or_insert_with(|| instance.last_exit.clone()) != instance.last_exit;
        if is_new
            && failed_on == instance.agent_id.as_ref()
            && instance.failures >= CRASH_LOOP_FAILURES
        {
            return Err(Failure::Refused(text));
        }
        if Instant::now() >= deadline {
            return Err(Failure::Unknown(text));
        }
    }
}
