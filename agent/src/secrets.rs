//! Fetches the values of secrets from the leader. Tasks and jobs refer to secrets by name only, so
//! no value reaches the log or the checkpoint.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use proto::convert::agent::SESSION_TOKEN;
use proto::holdfast::agent::secret_service_client::SecretServiceClient;
use proto::holdfast::agent::secrets_request::{Consumer, Task};
use proto::holdfast::agent::{SecretsRequest, SecretsResponse};
use proto::holdfast::task::File;
use resources::types::id::{FrameworkId, TaskId};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Request};
use tracing::debug;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum size of a response. The masters refuse a service whose secrets could exceed it.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// The secrets of one task or job, by name.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretValues(pub BTreeMap<String, Vec<u8>>);

impl fmt::Debug for SecretValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl SecretValues {
    /// Returns a value exactly as it was set, for a file.
    ///
    /// # Errors
    /// Fails if the task or job has no such secret.
    pub fn bytes(&self, name: &str) -> Result<&[u8], String> {
        let value = self.0.get(name).map(Vec::as_slice);
        value.ok_or_else(|| format!("the leader did not send the secret '{name}'"))
    }

    /// Returns a value for a variable or a password: without the line end that `echo` or an editor
    /// adds.
    ///
    /// # Errors
    /// Also fails if the value is not UTF-8 or contains NUL.
    pub fn text(&self, name: &str) -> Result<&str, String> {
        let text = str::from_utf8(self.bytes(name)?).ok().filter(|text| !text.contains('\0'));
        let text = text.ok_or_else(|| format!("the secret '{name}' is not text; use a file"))?;
        Ok(text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(text))
    }
}

/// The leader's answer for a job.
#[derive(Debug, Clone, Default)]
pub struct JobInputs {
    /// The job's secrets.
    pub secrets: SecretValues,
    /// The rendered variables of a restore command.
    pub environment: BTreeMap<String, String>,
    /// The rendered files of a restore command.
    pub files: Vec<File>,
}

/// The connection of a session, and the token that the session was opened with.
#[derive(Debug, Clone)]
pub(crate) struct Link {
    pub(crate) channel: Channel,
    token: MetadataValue<Ascii>,
}

impl Link {
    pub(crate) fn new(channel: Channel) -> Self {
        let token = hex::encode(rand::random::<[u8; 16]>());
        let mut token = MetadataValue::try_from(token).expect("hexadecimal digits are ASCII");
        token.set_sensitive(true);
        Self { channel, token }
    }

    pub(crate) fn add_token<T>(&self, request: &mut Request<T>) {
        request.metadata_mut().insert(SESSION_TOKEN, self.token.clone());
    }
}

/// A cloneable client that follows the agent's session. Its calls wait for as long as there is no
/// leader, and are cancelled by dropping them.
#[derive(Debug, Clone, Default)]
pub struct Secrets(watch::Sender<Option<Link>>);

impl Secrets {
    pub(crate) fn link(&self) -> Option<Link> {
        self.0.borrow().clone()
    }

    pub(crate) fn set_link(&self, link: Option<Link>) {
        self.0.send_replace(link);
    }

    /// Returns the secrets of a service's task on this agent.
    ///
    /// # Errors
    /// Returns the leader's reason for a refusal, as a message for the operator.
    pub async fn of_task(
        &self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
    ) -> Result<SecretValues, String> {
        let task = Task { framework_id: framework_id.to_string(), task_id: task_id.to_string() };
        self.fetch(Consumer::Task(task)).await.map(|inputs| inputs.secrets)
    }

    /// Returns the secrets of a backup job on this agent.
    ///
    /// # Errors
    /// Returns the leader's reason for a refusal, as a message for the operator.
    pub async fn of_job(&self, job_id: u64) -> Result<JobInputs, String> {
        self.fetch(Consumer::JobId(job_id)).await
    }

    async fn fetch(&self, consumer: Consumer) -> Result<JobInputs, String> {
        let mut links = self.0.subscribe();
        loop {
            let link = links.borrow_and_update().clone();
            if let Some(link) = link {
                let mut request = Request::new(SecretsRequest { consumer: Some(consumer.clone()) });
                link.add_token(&mut request);
                let mut client = SecretServiceClient::new(link.channel)
                    .max_decoding_message_size(RESPONSE_BYTES_MAX);
                match timeout(CALL_TIMEOUT, client.fetch(request)).await {
                    Ok(Ok(response)) => {
                        let SecretsResponse { values, environment, files } = response.into_inner();
                        let values = values.into_iter().map(|(name, it)| (name, it.into()));
                        let secrets = SecretValues(values.collect());
                        return Ok(JobInputs { secrets, environment, files });
                    }
                    Ok(Err(status))
                        if matches!(
                            status.code(),
                            Code::FailedPrecondition | Code::Unimplemented
                        ) =>
                    {
                        return Err(format!("cannot get secrets: {}", status.message()));
                    }
                    Ok(Err(status)) => debug!(%status, "cannot get secrets yet"),
                    Err(_) => debug!("the request for secrets timed out"),
                }
            }
            let _elapsed = timeout(RETRY_INTERVAL, links.changed()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_loses_one_line_end_and_bytes_lose_nothing() {
        let cases: [(&[u8], _); 6] = [
            (b"pw", Some("pw")),
            (b"pw\n", Some("pw")),
            (b"pw\r\n", Some("pw")),
            (b" a\nb \n\n", Some(" a\nb \n")),
            (b"a\0b", None),
            (b"\xff", None),
        ];
        for (value, text) in cases {
            let values = SecretValues([("a".to_owned(), value.to_vec())].into());
            assert_eq!((values.bytes("a"), values.text("a").ok()), (Ok(value), text));
            assert_eq!(format!("{values:?}"), r#"{"a"}"#);
        }
    }
}
