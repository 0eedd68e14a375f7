//! Measures the time without a leader before each election.

use std::sync::Arc;
use std::time::Instant;

use crate::api::App;
use crate::leader::Leadership;

/// Records elections until the master stops.
pub(super) async fn watch(app: Arc<App>) {
    let App { handle, elections, .. } = &*app;
    let mut changes = handle.leadership_changes();
    let (mut previous, mut lost_at) = (Leadership::Unknown, None::<Instant>);
    loop {
        let current = changes.borrow_and_update().clone();
        let gap = lost_at.map(|at| at.elapsed());
        lost_at = match (&previous, &current) {
            (_, Leadership::Leading { term }) => {
                elections.record(term.0, handle.identity().id.0, gap);
                None
            }
            (_, Leadership::Following { term, master_id, .. }) => {
                elections.record(term.0, master_id.0, gap);
                None
            }
            // The outage began with the leader's last message, not when it was detected.
            (Leadership::Following { .. }, Leadership::Unknown) => {
                Instant::now().checked_sub(handle.status().staleness.unwrap_or_default())
            }
            (Leadership::Leading { .. }, Leadership::Unknown) => Some(Instant::now()),
            (Leadership::Unknown, Leadership::Unknown) => lost_at,
        };
        previous = current;
        if changes.changed().await.is_err() {
            return;
        }
    }
}
