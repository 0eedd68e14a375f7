//! Finds a master by id, host or public address.

use schema::{Member, routes};

use crate::cli::client::Client;
use crate::exit::Failure;

/// Returns a member's host. One that has never met the leader has only its peer address.
pub(crate) fn host(member: &Member) -> &str {
    tls::host(member.advertise.as_ref().unwrap_or(&member.peer))
}

pub(crate) fn is_named(member: &Member, name: &str) -> bool {
    let is_host = |it| tls::canonical_host(host(member)) == Some(it);
    name.parse() == Ok(member.id)
        || member.advertise.as_deref() == Some(name)
        || tls::canonical_host(name).is_some_and(is_host)
}

/// Resolves `name` to an id. Any number passes, so that the removal of a master can be repeated.
pub(crate) async fn resolve(client: &mut Client, name: &str) -> Result<u64, Failure> {
    if let Ok(id) = name.parse() {
        return Ok(id);
    }
    let found = find(&client.get(routes::list_servers()).await?, name);
    client.recall("master", found).await
}

pub(crate) fn find(members: &[Member], name: &str) -> Result<u64, Failure> {
    match Vec::from_iter(members.iter().filter(|it| is_named(it, name)))[..] {
        [member] => Ok(member.id),
        [] => {
            Err(Failure::Refused(format!("no master matches '{name}'; see: holdfast server list")))
        }
        [one, other, ..] => Err(Failure::Usage(format!(
            "'{name}' is ambiguous; it matches masters {} and {}",
            one.id, other.id
        ))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cli::tests::parsed;

    #[test]
    fn names_of_masters() {
        let addresses = [(1, Some("a:5050")), (2, Some("a:5060")), (3, Some("[::1]:1")), (4, None)];
        let members = addresses.map(|(id, advertise)| {
            parsed(json!({"id": id, "role": "voter", "leader": false, "peer": "p:6050",
                "advertise": advertise}))
        });
        for (name, id) in [("1", 1), ("a:5060", 2), ("0:0::1", 3), ("[::1]:1", 3), ("P", 4)] {
            assert_eq!(find(&members, name), Ok(id), "{name}");
        }
        assert!(matches!(find(&members, "a"), Err(Failure::Usage(_))));
        assert!(matches!(find(&members, "5"), Err(Failure::Refused(_))));
    }
}
