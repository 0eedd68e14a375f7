//! The tasks that run beside the public API and share its state. No request starts them, and they
//! end with the master.
//!
//! - `services/`: the driver of the built-in scheduler, which makes a framework's calls in process
//! - `elections.rs`: measures the gap before each election
//! - `keys.rs`: watches the keys for secrets
//! - `secrets.rs`: keeps this master's copy of the rotated secrets
//! - `settings.rs`: keeps this master's copy of the shared settings

mod elections;
mod keys;
mod secrets;
pub(crate) mod services;
mod settings;

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::api::App;
use crate::api::cluster::servers::local_faults;

/// The minimum time between flushes.
const AUDIT_FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the tasks.
pub(crate) fn start(app: &Arc<App>, tasks: &mut JoinSet<()>) {
    let app = || Arc::clone(app);
    tasks.spawn(keys::watch(app()));
    tasks.spawn(settings::watch(app()));
    if app().config.identities.is_self_managed {
        tasks.spawn(secrets::watch(app()));
    }
    if let Some(certificates) = app().authorities.clone() {
        tasks.spawn(certificates.run(app().handle.clone()));
    }
    tasks.spawn(watch_fitness(app()));
    tasks.spawn(elections::watch(app()));
    tasks.spawn(watch_drills(app()));
    tasks.spawn(services::run(app()));
    if app().config.audit_bytes > 0 {
        tasks.spawn(flush_audit_buffer(app()));
    }
}

/// Watches the failovers of live drills.
async fn watch_drills(app: Arc<App>) {
    app.handle.watch_successions(|term| *app.settled_term.lock() = Some(term)).await;
}

async fn flush_audit_buffer(app: Arc<App>) {
    loop {
        tokio::time::sleep(AUDIT_FLUSH_INTERVAL).await;
        app.audit_buffer.flush(&app.handle).await;
    }
}

/// Keeps testing whether this master could lead.
pub(crate) async fn watch_fitness(app: Arc<App>) {
    let tls = app.config.identities.public.as_ref();
    app.fitness.run(tls, app.config.forwards_to_leader, || local_faults(&app)).await;
}
