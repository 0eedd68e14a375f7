//! Frameworks that decline every offer without a filter, so that each allocation run distributes
//! all agents among all frameworks.

use chaos::client::Client;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::{load, tasks};

/// The frameworks. The masters remove them when this is dropped.
pub(crate) struct Decliners {
    frameworks: JoinSet<Result<(), String>>,
    declined: mpsc::Receiver<usize>,
}

impl Decliners {
    /// Subscribes `count` frameworks at the leader, each in its own role.
    pub(crate) async fn subscribe(
        client: &Client,
        address: &str,
        count: usize,
    ) -> Result<Self, String> {
        let (mut frameworks, (sender, declined)) = (JoinSet::new(), mpsc::channel(1));
        for number in 0..count {
            let role = format!("decliner-{number}");
            let (id, mut stream) =
                tasks::subscribe(client, &[address.to_owned()], &role, None, 0).await?;
            let (client, sender) = (client.clone(), sender.clone());
            frameworks.spawn(async move {
                loop {
                    let event = tasks::next(&mut stream).await?;
                    let Some(offers) = event["offers"]["offers"].as_array() else { continue };
                    sender.send(offers.len()).await.map_err(|error| error.to_string())?;
                    // A lost call shows up as missing offers.
                    client
                        .schedule(&stream.address, &stream.stream_id, &decline(&id, offers))
                        .await;
                }
            });
        }
        Ok(Self { frameworks, declined })
    }

    /// Waits until at least `offers` offers were declined and returns the actual number.
    pub(super) async fn decline(&mut self, offers: usize) -> Result<usize, String> {
        let mut sum = 0;
        while sum < offers {
            tokio::select! {
                Some(count) = self.declined.recv() => sum += count,
                Some(ended) = self.frameworks.join_next() => load::flatten_join(Some(ended))?,
                () = chaos::client::wait::sleep(load::STALL_TIMEOUT) => {
                    return Err("no more offers".into());
                }
            }
        }
        Ok(sum)
    }
}

fn decline(framework_id: &str, offers: &[Value]) -> Value {
    let ids: Vec<&Value> = offers.iter().map(|offer| &offer["id"]).collect();
    json!({"type": "DECLINE", "framework_id": {"value": framework_id},
        "decline": {"offer_ids": ids, "filters": {"refuse_seconds": 0}}})
}
