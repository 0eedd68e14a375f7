//! Prints the cursor of each event in the current context. Meanwhile, it sends each line of its
//! input as a transaction. Both continue through a failover.
#![expect(clippy::print_stdout, reason = "the example shows its result")]

use holdfast_client::latest::TransactionRequest;
use holdfast_client::{Client, Watch};

type Outcome = Result<(), Box<dyn std::error::Error>>;

#[tokio::main]
async fn main() -> Outcome {
    let client = Client::from_context(None)?;
    let events = client.watch(None).await?;
    tokio::select! {
        outcome = print(events) => outcome,
        outcome = write(&client) => outcome,
    }
}

async fn print(mut events: Watch) -> Outcome {
    loop {
        let event = events.next().await?;
        println!("event {}", event.cursor);
    }
}

async fn write(client: &Client) -> Outcome {
    // On a thread of the runtime, a pending read would delay the exit after an error.
    let (sender, mut lines) = tokio::sync::mpsc::channel::<std::io::Result<String>>(1);
    std::thread::spawn(move || std::io::stdin().lines().all(|it| sender.blocking_send(it).is_ok()));
    while let Some(line) = lines.recv().await {
        let body: TransactionRequest = serde_json::from_str(&line?)?;
        let done = client.apply_transaction(&body).send().await?;
        println!("written {}", done.transaction_id);
    }
    Ok(())
}
