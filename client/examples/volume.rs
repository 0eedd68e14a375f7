//! Reserves disk and creates a volume on it, on the masters given as arguments.
#![expect(clippy::print_stdout, reason = "the example shows its result")]

use std::time::Duration;

use holdfast_client::Client;
use holdfast_client::schema::{Operation, Resource, TransactionRequest};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut client = Client::new(std::env::args().skip(1), None, None)?;
    client.discover().await?;
    let agents = client.agents(&[("connected", "true")]).await?;
    let agent = agents.first().ok_or("no agent is connected")?;

    let disk = Resource::scalar("disk", 64.0).reserved("db", None);
    let volume = disk.clone().volume("orders", "data");
    let operations = [Operation::reserve([disk]), Operation::create([volume])];
    // With a key of our own, a second run returns the first run's result.
    let done = client
        .apply_transaction(&TransactionRequest::default().on(&agent.id, operations))
        .key("create-orders")
        .wait_for_agents(Duration::from_secs(30))
        .send()
        .await?;
    println!("transaction {}", done.transaction_id);

    for volume in client.volumes(&[("role", "db")]).await? {
        println!("{}: {} MB on {}", volume.id, volume.size, volume.hostname);
    }
    Ok(())
}
