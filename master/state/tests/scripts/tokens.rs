//! The use, adoption and revocation of join tokens.

use master_state::agents::tokens::{
    RotationPhase, RotationStep, Token, TokenCommand, TokenKind, TokenRefusal, TokenUse,
};
use master_state::{CommandKind, codec};
use resources::types::id::{Incarnation, MasterId, Principal};
use resources::types::time::Timestamp;

use crate::rig::{Log, agent_id};

const NOW: Timestamp = Timestamp::from_nanos(0);
const EXPIRY: Timestamp = Timestamp::from_nanos(100);

/// Returns a cluster with the unused tokens `a` and `b`, and an agent on `h1`.
fn cluster() -> Log {
    let mut log = Log::new(Vec::new());
    for id in ["a", "b"] {
        log.apply(CommandKind::Token(Box::new(TokenCommand::Create(Token {
            id: id.to_owned(),
            digest: "right".to_owned(),
            expires_at: EXPIRY,
            incarnation: Incarnation(1),
            certificate_seconds: 60,
            host: None,
            principal: None,
            key: None,
            is_revoked: false,
            kind: TokenKind::Agent,
        }))));
    }
    log
}

fn request(line: &str) -> TokenCommand {
    let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
    let [id, digest, host, key] = words.try_into().unwrap();
    TokenCommand::Use(TokenUse { id, digest, host, key, previous: None })
}

#[test]
fn a_token_admits_one_key_to_a_free_host() {
    let mut state = cluster().state;
    for (now, line, expected) in [
        (NOW, "a wrong h2 k1", Err(TokenRefusal::Unknown)),
        (EXPIRY, "a right h2 k1", Err(TokenRefusal::Expired)),
        (NOW, "a right h1 k1", Err(TokenRefusal::AgentHost("h1".into(), agent_id()))),
        (NOW, "a right h2 k1", Ok(())),
        (NOW, "a right h2 k1", Ok(())),
        (NOW, "a right h2 k2", Err(TokenRefusal::Used)),
        (NOW, "a right h3 k1", Err(TokenRefusal::Used)),
        (NOW, "b right h2 k2", Err(TokenRefusal::JoinedHost("h2".into(), "a".into()))),
        (NOW, "b right h3 k1", Ok(())),
        (NOW, "a right h2 k1", Err(TokenRefusal::Revoked)),
    ] {
        assert_eq!(state.change_token(now, &request(line)), expected, "{line}");
    }
    assert_eq!(state.token("b").unwrap().principal, Some(Principal::new("agent@a")));
    assert_eq!(codec::from_chunks(codec::chunks(&state.snapshot())).unwrap(), state);
}

#[test]
fn restored_masters_adopt_a_host_until_its_agent_is_gone() {
    let (mut lost, mut log) = (cluster().state, cluster());
    lost.change_token(NOW, &request("a right h2 k1")).unwrap();
    log.apply(CommandKind::NewIncarnation { incarnation: Incarnation(2) });
    let reuse = log.state.change_token(NOW, &request("a right h3 k2"));
    assert_eq!(reuse, Err(TokenRefusal::Restored));
    let adopt = TokenCommand::Adopt(lost.token("a").unwrap().clone());
    log.state.change_token(NOW, &adopt).unwrap();
    assert!(log.state.token_of_host("h2").is_some());

    let principal = Principal::new("agent@a");
    log.apply(CommandKind::BindAgent { agent_id: agent_id(), principal });
    let revoked = log.state.change_token(NOW, &TokenCommand::Revoke("a".into()));
    assert_eq!(revoked, Err(TokenRefusal::InUse(agent_id())));
    log.apply(CommandKind::MarkGone { agent_id: agent_id() });
    log.state.change_token(NOW, &adopt).unwrap();
    assert!(log.state.token("a").unwrap().is_revoked);
    assert!(log.state.token("b").unwrap().is_unused());
}

#[test]
fn adopting_a_gone_agent_reinstates_its_token_unless_the_host_has_another() {
    for has_joined_again in [false, true] {
        let mut log = cluster();
        log.apply(CommandKind::RaiseLevel { level: master_state::LEVEL });
        log.state.change_token(NOW, &request("a right h2 k1")).unwrap();
        let principal = Principal::new("agent@a");
        log.apply(CommandKind::BindAgent { agent_id: agent_id(), principal: principal.clone() });
        log.apply(CommandKind::MarkGone { agent_id: agent_id() });
        if has_joined_again {
            log.state.change_token(NOW, &request("b right h2 k2")).unwrap();
        }
        log.apply(CommandKind::AdoptGone { agent_id: agent_id() });
        assert_eq!(log.state.token("a").unwrap().is_revoked, has_joined_again);
        assert_eq!(log.state.agent(&agent_id()).unwrap().principal, Some(principal));
    }
}

#[test]
fn a_master_needs_its_own_kind_of_token_and_gets_a_new_id() {
    let mut state = cluster().state;
    let kind = TokenKind::Master { id: MasterId(101), replaces: None };
    for id in ["m", "n"] {
        let token = Token { id: id.to_owned(), kind, ..state.token("a").unwrap().clone() };
        state.change_token(NOW, &TokenCommand::Create(token)).unwrap();
    }
    let master = |line, agent: Option<&str>| {
        let TokenCommand::Use(claim) = request(line) else { unreachable!() };
        TokenCommand::UseForMaster(TokenUse { previous: agent.map(Principal::new), ..claim })
    };
    let start =
        TokenCommand::Rotate(RotationStep { generation: 1, phase: RotationPhase::Trusting });
    for (command, expected) in [
        (master("a right h2 k1", None), Err(TokenRefusal::ForAgent)),
        (request("m right h2 k1"), Err(TokenRefusal::ForMaster)),
        (request("a right h2 k1"), Ok(())),
        (master("m right h2 k2", None), Err(TokenRefusal::JoinedHost("h2".into(), "a".into()))),
        (master("n right h3 k3", None), Ok(())),
        (master("m right h2 k2", Some("agent@a")), Ok(())),
        (master("n right h3 k3", None), Ok(())),
        (master("n right h3 k4", None), Err(TokenRefusal::Used)),
        (start.clone(), Ok(())),
        (start, Err(TokenRefusal::OtherRotation)),
    ] {
        assert_eq!(state.change_token(NOW, &command), expected, "{command}");
    }
    assert_eq!(state.joined_masters().map(|it| it.0.0).collect::<Vec<_>>(), [102, 101]);
    assert_eq!(state.token("a").unwrap().kind, TokenKind::AgentBesideMaster);
    assert_eq!(codec::from_chunks(codec::chunks(&state.snapshot())).unwrap(), state);
}
