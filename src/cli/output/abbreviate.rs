//! Abbreviates ids for tables on a terminal, to forms that commands accept.

/// Length of a cluster id, which prefixes agent and framework ids.
const CLUSTER_ID_LEN: usize = 19;
/// Prefix of reservation ids.
pub(crate) const RESERVATION: &str = "rsv-";
/// Length of an abbreviated reservation id in tables on a terminal.
const RESERVATION_SHORT_LEN: usize = RESERVATION.len() + 8;

/// Returns the abbreviation of an id that commands accept, or `None` if `id` has no known form.
pub(crate) fn short(id: &str) -> Option<&str> {
    if let Some(digits) = id.strip_prefix(RESERVATION) {
        let is_id = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        return id.get(..RESERVATION_SHORT_LEN).filter(|_| is_id);
    }
    let (cluster, rest) = id.split_once('-')?;
    let number = rest.strip_prefix('S').unwrap_or(rest);
    let is_id = cluster.len() == CLUSTER_ID_LEN
        && cluster.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
        && !number.is_empty()
        && number.bytes().all(|byte| byte.is_ascii_digit());
    is_id.then_some(rest)
}

/// Returns the abbreviation of an id, or else the id.
pub(crate) fn shorten(id: &str) -> &str {
    short(id).unwrap_or(id)
}
