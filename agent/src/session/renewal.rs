//! Renews the certificate of a joined agent, and fetches its shared settings. Neither needs a
//! session, because an agent whose certificate has expired or is not valid yet cannot open one.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use client::schema::{AgentSettings, CertificateChain, RenewCertificate, routes};
use tls::Tls;
use tls::join::{Authorities, Issued, SigningRequest};
use tokio::sync::watch;
use tracing::{info, warn};

use super::MasterClient;
use crate::config::Flags;
use crate::driver::Handle;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause after an attempt. It also limits an agent whose clock is far off.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The longest delay of a start while no leader answers.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// The masters that the agent has learned, beside its certificate. The settings are fetched before
/// the checkpoint is open, and all masters of `--master` may have been replaced.
const MASTERS_FILE: &str = "known-masters";

/// Runs until the process exits. It does nothing while the certificate is not from a token.
pub(crate) async fn run(tls: Tls, masters: MasterClient, driver: watch::Receiver<Option<Handle>>) {
    let (mut last_failure, mut saved) = (None, Vec::new());
    loop {
        let issued = tls.issued();
        let learned = driver.borrow().as_ref().map(Handle::masters).unwrap_or_default();
        if issued.is_some() && learned != saved {
            if let Err(reason) = save_masters(&tls, &learned).await {
                warn!(reason, "cannot save the masters' addresses");
            }
            saved.clone_from(&learned);
        }
        if let Some(issued) = issued.filter(|it| it.is_due(SystemTime::now())) {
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

async fn save_masters(tls: &Tls, masters: &[String]) -> Result<(), String> {
    let certificate = tls.files().cert.as_ref().ok_or("no certificate is set")?;
    let (path, text) = (certificate.with_file_name(MASTERS_FILE), masters.join("\n") + "\n");
    off_thread(move || {
        durable::write(&path, text, 0o600).map_err(|error| format!("{}: {error}", path.display()))
    })
    .await
}

/// Returns the agents' shared settings as TOML. `None` means that this agent has not joined with a
/// token, or that the masters keep no such settings.
///
/// # Errors
/// Fails if no leader answers in time, or if it refuses the agent.
pub async fn fetch_shared_settings(flags: &Flags) -> Result<Option<String>, String> {
    let joined = flags.connection().filter(|(_, own)| own.tls.issued().is_some());
    let Some((configured, own)) = joined else { return Ok(None) };
    let (path, body, anonymous) = prove_key(&own.tls).await?;
    let known = off_thread(move || read(&path.with_file_name(MASTERS_FILE))).await;
    let mut masters: Vec<String> = known.unwrap_or_default().lines().map(str::to_owned).collect();
    masters.extend(configured.iter().map(ToString::to_string));
    let client = MasterClient::default().with_tls(anonymous);
    let sent = Box::pin(client.send(&masters, routes::get_agent_settings(&body).into()));
    let response = tokio::time::timeout(FETCH_TIMEOUT, sent).await;
    let response =
        response.map_err(|_| format!("no leader answered within {FETCH_TIMEOUT:?}"))??;
    match response.status.as_u16() {
        200 => serde_json::from_slice::<AgentSettings>(&response.body)
            .map(|settings| settings.toml)
            .map_err(|error| error.to_string()),
        401 | 404 | 405 => Err("a master runs an earlier release".to_owned()),
        _ => Err(response.message()),
    }
}

/// Returns the certificate's path, a request signed with its key, and the TLS settings to send it.
async fn prove_key(tls: &Tls) -> Result<(PathBuf, RenewCertificate, Tls), String> {
    let files = tls.files().clone();
    let (path, key) = files.cert.clone().zip(files.key.clone()).ok_or("no certificate is set")?;
    off_thread(move || {
        let certificate = read(&path)?;
        let issued = Issued::from_pem(&certificate).ok_or("the certificate was replaced")?;
        let signing_request = SigningRequest::create(&read(&key)?, &issued.grant.token_id)?;
        // The handshake would fail if it presented an expired certificate.
        let anonymous = Authorities::of(&files).ok_or("--tls-ca is unusable")?.client()?;
        Ok((path, RenewCertificate { certificate, signing_request }, anonymous))
    })
    .await
}

async fn renew(tls: &Tls, masters: &MasterClient, learned: &[String]) -> Result<(), String> {
    let (path, body, anonymous) = prove_key(tls).await?;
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
