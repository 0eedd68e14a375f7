//! Renews the certificate of a joined agent. It needs no session, because an agent whose
//! certificate has expired or is not valid yet cannot open one.

use std::path::Path;
use std::time::{Duration, SystemTime};

use client::schema::{CertificateChain, RenewCertificate, routes};
use tls::Tls;
use tls::join::{Authorities, Issued, SigningRequest};
use tokio::sync::watch;
use tracing::{info, warn};

use super::MasterClient;
use crate::driver::Handle;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause after an attempt. It also limits an agent whose clock is far off.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Runs until the process exits. It does nothing while the certificate is not from a token.
pub(crate) async fn run(tls: Tls, masters: MasterClient, driver: watch::Receiver<Option<Handle>>) {
    let mut last_failure = None;
    loop {
        if let Some(issued) = tls.issued().filter(|it| it.is_due(SystemTime::now())) {
            let learned = driver.borrow().as_ref().map(Handle::masters).unwrap_or_default();
            let failure = Box::pin(renew(&tls, &masters, &learned)).await.err();
            match &failure {
                None => info!("renewed the certificate"),
                Some(_) if failure == last_failure => {}
                Some(reason) => warn!(reason, "cannot renew the certificate; retrying"),
            }
            last_failure = failure;
            tokio::time::sleep((issued.grant.lifetime / 30).min(PAUSE_MAX)).await;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

async fn renew(tls: &Tls, masters: &MasterClient, learned: &[String]) -> Result<(), String> {
    let files = tls.files().clone();
    let (path, key) = files.cert.clone().zip(files.key.clone()).ok_or("no certificate is set")?;
    let (path, body, anonymous) = off_thread(move || {
        let certificate = read(&path)?;
        let issued = Issued::from_pem(&certificate).ok_or("the certificate was replaced")?;
        let signing_request = SigningRequest::create(&read(&key)?, &issued.grant.token_id)?;
        // The handshake would fail if it presented an expired certificate.
        let anonymous = Authorities::of(&files).ok_or("--tls-ca is unusable")?.client()?;
        Ok((path, RenewCertificate { certificate, signing_request }, anonymous))
    })
    .await?;
    let request = routes::renew_certificate(&body).into();
    let response = masters.clone().with_tls(anonymous).send(learned, request).await?;
    let renewed: CertificateChain =
        serde_json::from_slice(&response.body).map_err(|_| response.message())?;
    off_thread(move || {
        // `holdfast join` may have written the certificate of a newer token meanwhile.
        if read(&path)? != body.certificate {
            return Ok(());
        }
        durable::write(&path, &renewed.pem, 0o600)
            .map_err(|error| format!("{}: {error}", path.display()))
    })
    .await
}

async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

fn read(path: &Path) -> Result<String, String> {
    edge::input::read_file(path).map_err(|error| format!("{}: {error}", path.display()))
}
