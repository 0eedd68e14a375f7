//! A v1 framework that suppresses offers, and asks for a status to test its calls and its stream.
//! The masters remove it with the other canaries. Also finds other frameworks that are down.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail};
use client::Client;
use scheduler::Subscription;
use serde_json::{Value, json};

use super::{DEADLINE, ROLE, until};
use crate::wait;

/// The pause between two calls while no event arrives.
const REPEAT_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the names, by id, of the frameworks with tasks or volumes that are not subscribed.
pub(super) async fn down(client: &Client) -> anyhow::Result<BTreeMap<String, String>> {
    let path = client::latest::routes::get_diagnostics().path;
    let faults = client.get::<client::latest::Diagnostics>(&path).await?.frameworks.into_iter();
    let down = faults.filter(|it| it.outage.is_some() && it.name != ROLE);
    Ok(down.map(|it| (it.framework_id, it.name)).collect())
}

pub(super) struct Framework {
    info: Value,
    stream: Option<Subscription<Value>>,
    pings: u64,
}

impl Framework {
    pub(super) async fn subscribe(
        client: &Client,
        principal: Option<&str>,
    ) -> anyhow::Result<Self> {
        let info = json!({
            "name": ROLE, "user": "nobody", "principal": principal, "roles": [ROLE],
            "capabilities": [{"type": "MULTI_ROLE"}], "failover_timeout": DEADLINE.as_secs(),
        });
        let mut framework = Self { info, stream: None, pings: 0 };
        let is_transient = |error: &anyhow::Error| {
            matches!(error.downcast_ref(), Some(client::Error::Unavailable(_)))
        };
        let opened = until("the framework subscribes", DEADLINE, async || {
            match framework.open(client).await {
                Err(error) if is_transient(&error) => Err(error),
                result => Ok(result),
            }
        })
        .await?;
        framework.stream = Some(opened?);
        Ok(framework)
    }

    async fn open(&mut self, client: &Client) -> anyhow::Result<Subscription<Value>> {
        let call = json!({
            "type": "SUBSCRIBE", "framework_id": self.info["id"],
            "subscribe": {"framework_info": self.info, "suppressed_roles": [ROLE]},
        });
        let mut stream = Subscription::<Value>::open(client, call.to_string().as_bytes()).await?;
        stream.idle_timeout = DEADLINE;
        let event = stream.next().await?.context("the stream ended")?;
        let Some(id) = event.pointer("/subscribed/framework_id") else {
            bail!("the subscription was refused: {}", event["error"]["message"]);
        };
        self.info["id"] = id.clone();
        Ok(stream)
    }

    /// Sends a call to the leader. A new leader refuses it, and the next call subscribes again.
    async fn send(&mut self, client: &Client, mut call: Value) -> anyhow::Result<()> {
        let stream = match self.stream.take() {
            Some(stream) => stream,
            None => self.open(client).await?,
        };
        call["framework_id"] = self.info["id"].clone();
        client.send(scheduler::request(&stream.stream_id, call.to_string()).read_only()).await?;
        self.stream = Some(stream);
        Ok(())
    }

    /// Returns once a leader has answered a call with an event.
    pub(super) async fn ping(&mut self, client: &Client) -> anyhow::Result<()> {
        self.pings += 1;
        let task = json!({"value": format!("ping-{}", self.pings)});
        let call = json!({"type": "RECONCILE", "reconcile": {"tasks": [{"task_id": task}]}});
        wait::until("the framework gets an event", DEADLINE, async || {
            self.send(client, call.clone()).await.map_err(|error| format!("{error:#}"))?;
            let status = tokio::time::timeout(REPEAT_INTERVAL, self.status_of(&task)).await;
            status.ok().flatten().ok_or_else(|| "no status arrives".to_owned())
        })
        .await
    }

    async fn status_of(&mut self, task: &Value) -> Option<()> {
        while let Ok(Some(event)) = self.stream.as_mut()?.next().await {
            if event["update"]["status"]["task_id"] == *task {
                return Some(());
            }
        }
        self.stream = None;
        None
    }
}
