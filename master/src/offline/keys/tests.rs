//! Compares states with keys that are older, newer and foreign.

use resources::types::id::LogIndex;
use resources::types::role::Role;

use super::*;
use crate::authorities::rotation::{Port, Signer};
use crate::state::Moment;
use crate::state::agents::tokens::TokenCommand;
use crate::state::command::{Command, CommandKind, SourceAddr};
use crate::state::services::secrets::{SecretCommand, SecretId};

fn key_file(names: &str) -> String {
    names.chars().map(|it| it.to_string().repeat(64)).collect::<Vec<_>>().join("\n")
}

/// Returns a state with one secret under each of these keys.
fn with_secrets(names: &str) -> State {
    let (mut state, level) = (State::default(), crate::state::LEVEL);
    let secrets = names.chars().map(String::from).map(|name| {
        let id = SecretId::new(&Role::parse("db").unwrap(), &name);
        let value = Keyring::parse(&key_file(&name)).unwrap().encrypt(&id, b"x").unwrap();
        CommandKind::Secret(Box::new(SecretCommand::Set {
            id,
            value,
            is_text: true,
            fingerprints: Vec::new(),
        }))
    });
    for kind in std::iter::once(CommandKind::RaiseLevel { level }).chain(secrets) {
        let (source, if_versions) = (SourceAddr("test".into()), Default::default());
        let now = Moment { index: LogIndex(1), clock: state.clock(), wall: state.clock() };
        state.apply(
            now,
            &Command { principal: None, source, key: None, if_versions, kind, details: None },
        );
    }
    assert_eq!(state.encrypted_values().count(), names.len());
    state
}

/// Parses a generation and the first letter of a phase, such as `1f`.
fn step(text: &str) -> RotationStep {
    let phase = RotationPhase::ALL.into_iter().find(|it| it.name().starts_with(&text[1..]));
    RotationStep { generation: text[..1].parse().unwrap(), phase: phase.unwrap() }
}

fn keys(at: &str, secrets: &str) -> Keys {
    let signer = Signer { certificate: String::new(), key: String::new() };
    let port = Port { trusted: String::new(), retired: String::new(), signer, next: None };
    let rotation = Some(Rotation { step: step(at), ports: [port.clone(), port] });
    Keys { step: Some(step(at)), rotation, secrets: key_file(secrets), ..Keys::default() }
}

#[test]
fn missing_keys_are_added_and_only_a_newer_one_encrypts() {
    const SAVED_AT: u64 = 10;
    // The keys of the backup, the host, and the file; then the result and the number still missing.
    for (case, needed, (own, changed_at), (at, offered), (expected, missing)) in [
        ("nothing to do", "a", ("a", 5), ("0f", "b"), ("a", 0)),
        ("the backup is older", "a", ("b", 20), ("0f", "ca"), ("ba", 0)),
        ("the host is older", "b", ("a", 5), ("0f", "b"), ("ba", 0)),
        ("the file is from a later rotation", "a", ("a", 20), ("1f", "b"), ("ba", 0)),
        ("the host has lost its file", "a", ("", 5), ("0f", "ba"), ("a", 0)),
        ("the wrong file", "ad", ("b", 5), ("0f", "c"), ("b", 2)),
    ] {
        let own = Keys { changed_at: Some(changed_at), ..keys("0f", own) };
        let found =
            Comparison::new(&with_secrets(needed), Some(SAVED_AT), own, &[keys(at, offered)]);
        let found = found.unwrap();
        let names: String = found.keys.keyring().lines().map(|(_, mut it)| it.remove(0)).collect();
        assert_eq!((names.as_str(), found.mismatches.len()), (expected, missing), "{case}");
    }
    let full = keys("0f", &"b".repeat(16));
    let error = Comparison::new(&with_secrets("a"), None, full, &[keys("0f", "a")]).err();
    assert!(error.unwrap().contains("1 to 16 keys"));
}

#[test]
fn authorities_are_compared_by_their_step() {
    for (backup, own, offered, result, verdict) in [
        ("0f", "0f", "0f", "0f", "fits"),
        ("1t", "1f", "0f", "1f", "fits"),
        ("1f", "0f", "2f", "2f", "fits"),
        ("0f", "0f", "1t", "1t", "warns"),
        ("1t", "0f", "0f", "0f", "warns"),
        ("1f", "1i", "0f", "1i", "warns"),
        ("1i", "0f", "0f", "0f", "fails"),
        ("1d", "0f", "1t", "1t", "fails"),
        ("2f", "1f", "0f", "1f", "fails"),
    ] {
        let mut state = State::default();
        state.change_token(state.clock(), &TokenCommand::Rotate(step(backup))).unwrap();
        let found = Comparison::new(&state, None, keys(own, ""), &[keys(offered, "")]).unwrap();
        let found_verdict = match (&found.mismatches[..], &found.warning) {
            ([], None) => "fits",
            ([], Some(_)) => "warns",
            _ => "fails",
        };
        let case = format!("{backup} {own} {offered}");
        assert_eq!((found.keys.step, found_verdict), (Some(step(result)), verdict), "{case}");
    }
}

#[test]
fn authorities_of_another_cluster_are_not_taken() {
    let foreign = Keys { clusters: vec!["other".to_owned()], ..keys("3f", "") };
    let compare = |own, other| Comparison::new(&State::default(), None, own, &[other]).unwrap();
    assert_eq!(compare(keys("0f", ""), foreign.clone()).keys.step, Some(step("0f")));
    let found = compare(foreign, keys("4f", ""));
    assert_eq!(found.mismatches, [Mismatch::OtherCluster("other".to_owned())]);
    assert!(found.taken.is_empty());
}
