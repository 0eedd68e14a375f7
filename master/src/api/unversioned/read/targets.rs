//! Lists masters and agents for Prometheus' HTTP service discovery. Every master answers from its
//! own state, so discovery needs no leader.

use axum::response::Response;
use edge::address::Address;
use resources::types::truncate;
use schema::{TargetGroup, TargetGroups};

use crate::api::app::App;
use crate::api::render::respond::json;
use crate::api::render::unversioned::authority;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::leader::Consistency;
use crate::state::State;

/// Needs no permission, like the lists of masters and agents.
pub(crate) async fn host_targets(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    let query = request.query()?;
    for (name, value) in query {
        if name != "kind" || !["master", "agent"].contains(&value.as_str()) {
            let (name, value) = (truncate::text(name), truncate::text(value));
            let text = format!("Invalid '{name}={value}'; expected kind=master or kind=agent");
            return Err(ApiError::bad_request(text));
        }
    }
    let view = app.view(request, Consistency::Stale).await?;
    let wants = |kind: &str| query.get("kind").is_none_or(|it| it == kind);
    let mut groups = Vec::new();
    if wants("master") {
        let members = members(app, &view.state).into_iter();
        groups.extend(members.map(|(id, address)| target("master", id.to_string(), address)));
    }
    if wants("agent") {
        groups.extend(
            view.state.agents().map(|it| {
                target("agent", it.id.to_string(), authority(&it.info.host, it.info.port))
            }),
        );
    }
    json(request, &TargetGroups(groups))
}

/// Prometheus keeps the last answer of a master that is down. If the id were an ordinary label, an
/// address that got a new id would therefore be scraped twice.
fn target(kind: &str, id: String, address: String) -> TargetGroup {
    TargetGroup { targets: vec![address], labels: [(format!("__meta_holdfast_{kind}"), id)].into() }
}

/// Returns the id and public address of every member. A member that has never announced an address
/// must still be reported as down, so it gets the host of its peer address.
pub(super) fn members(app: &App, state: &State) -> Vec<(u64, String)> {
    let members = app.handle.members();
    let own = members.iter().find(|it| it.id == app.config.id);
    let addresses = members.iter().map(|it| {
        let announced = it.advertise.as_deref().or_else(|| state.advertised_address(it.id));
        let derived = || derive_address(&it.address, &own?.address, app.config.advertise.port);
        let address = announced.map(str::to_owned).or_else(derived);
        (it.id.0, address.unwrap_or_else(|| it.address.clone()))
    });
    addresses.collect()
}

/// Assumes that a member's public and peer ports are as far apart as this master's.
fn derive_address(peer: &str, own_peer: &str, own_port: u16) -> Option<String> {
    let (peer, own_peer) = (Address::parse_lenient(peer)?, Address::parse_lenient(own_peer)?);
    Some(peer.with_port(peer.port.wrapping_sub(own_peer.port).wrapping_add(own_port)).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derives_a_public_address_from_the_peer_address() {
        assert_eq!(derive_address("m2:6050", "m1:6050", 5050).unwrap(), "m2:5050");
        assert_eq!(derive_address("[::1]:6050", "[::1]:6052", 5052).unwrap(), "[::1]:5050");
    }
}
