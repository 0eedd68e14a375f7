//! The expiry and the limits of idempotency keys.

use std::collections::BTreeMap;
use std::time::Duration;

use master_state::command::{IdempotencyKey, level};
use master_state::operations::idempotency::{KeyLimits, KeyLookup, KeyName, KeyTable, KeyUsage};
use master_state::{Command, CommandKind, Moment, Rejection, Response, SourceAddr};
use resources::types::id::{LogIndex, Principal};
use resources::types::time::Timestamp;

/// Returns the real limits divided by 1,000, so that one call a second represents a thousand.
fn scaled() -> KeyLimits {
    let scale = |it: KeyUsage| KeyUsage { keys: it.keys / 1_000, bytes: it.bytes / 1_000 };
    let KeyLimits { crowded, principal, cluster } = *KeyLimits::for_level(level::HARDENING);
    KeyLimits { crowded: crowded.map(scale), principal: scale(principal), cluster: scale(cluster) }
}

/// Makes a keyed call at a second of cluster time. Returns whether it was a repeat.
fn call(table: &mut KeyTable, key: u64, second: u64) -> Result<bool, Rejection> {
    let clock = Timestamp::default() + Duration::from_secs(second);
    let key = IdempotencyKey::parse(format!("cli-{key:032x}")).unwrap();
    let name = KeyName { principal: None, key };
    let command = Command {
        principal: None,
        source: SourceAddr("test".into()),
        key: None,
        details: None,
        if_versions: BTreeMap::new(),
        kind: CommandKind::RaiseLevel { level: 1 },
    };
    table.expire(clock, &scaled());
    let KeyLookup::Fresh(digest) = table.look_up(&name, &command, &scaled())? else {
        return Ok(true);
    };
    table.store(
        Moment { index: LogIndex(1), clock, wall: clock },
        name,
        digest,
        None,
        &Response::Done,
    );
    Ok(false)
}

#[test]
fn a_sustained_rate_is_accepted_and_keys_last_five_minutes() {
    let mut table = KeyTable::default();
    for second in 0..7_200 {
        assert_eq!(call(&mut table, second, second), Ok(false), "at {second}");
        assert_eq!(call(&mut table, second.saturating_sub(300), second), Ok(true));
    }
    assert_eq!(table.len(), 301);
}

#[test]
fn keys_last_an_hour_without_pressure() {
    let mut table = KeyTable::default();
    let repeats = [0, 3_600, 3_601].map(|second| call(&mut table, 0, second).unwrap());
    assert_eq!(repeats, [false, true, false]);
}

#[test]
fn an_expired_key_is_not_read_although_no_command_has_removed_it() {
    let mut table = KeyTable::default();
    call(&mut table, 0, 0).unwrap();
    let key = &table.iter().next().unwrap().name.key;
    let at = |second| Timestamp::default() + Duration::from_secs(second);
    assert!(table.get(None, key.clone(), at(3_600)).is_some());
    assert!(table.get(None, key.clone(), at(3_601)).is_none());
    assert!(table.get(Some(Principal::new("other")), key.clone(), at(0)).is_none());
}

#[test]
fn a_table_full_of_young_keys_refuses_until_they_are_five_minutes_old() {
    let mut table = KeyTable::default();
    (0..500).for_each(|key| assert_eq!(call(&mut table, key, 0), Ok(false)));
    assert!(matches!(call(&mut table, 500, 300), Err(Rejection::KeyTableFull { .. })));
    assert_eq!(call(&mut table, 500, 301), Ok(false));
}
