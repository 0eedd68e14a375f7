//! Creates a volume in the current context, waits for its agent, and finds it in a cache and in
//! the events.
#![expect(clippy::print_stdout, reason = "the example shows its result")]

use std::time::Duration;

use holdfast_client::Client;
use holdfast_client::latest::{DesiredState, DesiredVolume, ItemChange};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::from_context(None)?;
    let mut events = client.watch(None).await?;
    let mut volumes = client.cache_volumes(&[("role", "db")]).await?;

    let state = DesiredState::default().volume(DesiredVolume::new("invoices", "db", "64MiB"));
    let result = client.apply(&state).wait_for_agents(Duration::from_secs(30)).send().await?;
    let volume = &result.volumes[0];
    println!("{}: {}", volume.name, volume.change);
    while !volumes.items().any(|it| it.id == volume.name) {
        volumes.changed().await?;
    }
    if volume.change == ItemChange::Unchanged {
        return Ok(());
    }
    loop {
        let event = events.next().await?;
        println!("{} {}", event.cursor, event.kind);
        if event.volumes.contains(&volume.name) {
            return Ok(());
        }
    }
}
