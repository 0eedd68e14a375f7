//! Lists the volumes over TLS, without a context.
#![expect(clippy::print_stdout, reason = "the example shows its result")]

use holdfast_client::tls::{ClientAuth, Files, Tls};
use holdfast_client::{Client, Credential};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [masters, ca, credential] = arguments.as_slice() else {
        return Err("usage: tls HOST:PORT,... CA_FILE CREDENTIAL_FILE".into());
    };
    // For a client certificate, also set `cert` and `key`.
    let tls = Tls::load(Files { ca: Some(ca.into()), ..Files::default() }, ClientAuth::Optional)?;
    let credential: Credential = serde_json::from_slice(&std::fs::read(credential)?)?;
    let client = Client::new(masters.split(','), Some(credential), Some(&tls))?;
    for volume in client.volumes(&[]).await? {
        println!("{}: {} MiB on {}", volume.id, volume.size, volume.hostname);
    }
    Ok(())
}
