//! Join tokens, and the hosts that have joined with them. A token is used once, and a principal
//! has at most one token whose certificates are accepted.

use std::time::Duration;

pub use agent_protocol::rotated::AGENT_PREFIX;
use resources::types::id::{MasterId, Principal};
use resources::types::time::Timestamp;

use super::Agent;
use crate::State;
pub use crate::values::{
    RotationPhase, RotationStep, Token, TokenCommand, TokenKind, TokenRefusal, TokenUse,
};

const UNUSED_MAX: usize = 10_000;
/// How long an expired token is kept, so that its refusal can name the cause.
const EXPIRED_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

impl Token {
    /// Returns whether a host has joined with the token, and may still use its certificates.
    #[must_use]
    pub const fn is_joined(&self) -> bool {
        self.key.is_some() && !self.is_revoked
    }

    /// Returns the id of the master that has used the token.
    #[must_use]
    pub fn master_id(&self) -> Option<MasterId> {
        let TokenKind::Master { id, .. } = self.kind else { return None };
        self.key.is_some().then_some(id)
    }

    /// Returns whether an agent has joined with the token, and may still use its certificates.
    #[must_use]
    pub const fn is_joined_agent(&self) -> bool {
        self.is_joined() && matches!(self.kind, TokenKind::Agent | TokenKind::AgentBesideMaster)
    }

    pub const fn is_unused(&self) -> bool {
        self.key.is_none() && !self.is_revoked
    }
}

impl Agent {
    /// Returns whether the agent has this address or host name.
    #[must_use]
    pub fn is_on(&self, host: &str) -> bool {
        let is_host = |it: &String| it.trim_matches(['[', ']', '.']).eq_ignore_ascii_case(host);
        is_host(&self.info.host) || is_host(&self.info.hostname)
    }
}

impl State {
    /// Returns all tokens, by id.
    pub fn tokens(&self) -> impl Iterator<Item = &Token> {
        self.agents.tokens.values()
    }

    /// Returns a token.
    #[must_use]
    pub fn token(&self, id: &str) -> Option<&Token> {
        self.agents.tokens.get(id)
    }

    /// Returns whether a token is from before a restore or recovery of the masters.
    #[must_use]
    pub fn predates_restore(&self, token: &Token) -> bool {
        self.is_restored || token.incarnation != self.incarnation
    }

    /// Returns the tokens of the masters that are members, or may still become members.
    pub fn joined_masters(&self) -> impl Iterator<Item = (MasterId, &Token)> {
        let current = self.tokens().filter(|it| it.is_joined() && !self.predates_restore(it));
        current.filter_map(|it| Some((it.master_id()?, it)))
    }

    /// Returns the last recorded step of a rotation. After a restore, the masters' files are ahead.
    #[must_use]
    pub fn rotation_step(&self) -> RotationStep {
        self.agents.rotation
    }

    /// Applies a command at the wall time `now`.
    ///
    /// # Errors
    /// A refused command changes nothing.
    pub fn change_token(
        &mut self,
        now: Timestamp,
        command: &TokenCommand,
    ) -> Result<(), TokenRefusal> {
        match command {
            TokenCommand::Create(token) => self.create_token(now, token)?,
            TokenCommand::Use(request) => {
                let token = self.used_token(now, request)?;
                self.record_join(token);
            }
            TokenCommand::UseBesideMaster(request) => {
                let token = self.used_token(now, request)?;
                self.record_join(Token { kind: TokenKind::AgentBesideMaster, ..token });
            }
            TokenCommand::UseForMaster(request) => self.join_master(now, request)?,
            TokenCommand::Rotate(step) => {
                // Each generation starts once, so that two leaders cannot give it different keys.
                if step.phase == RotationPhase::Trusting && *step <= self.agents.rotation {
                    return Err(TokenRefusal::OtherRotation);
                }
                self.agents.rotation = self.agents.rotation.max(*step);
            }
            TokenCommand::Adopt(token) => {
                if self.token(&token.id).is_none_or(Token::is_unused) {
                    self.record_join(token.clone());
                }
            }
            TokenCommand::Revoke(id) => {
                let token = self.token(id).ok_or(TokenRefusal::Unknown)?;
                let principal = token.principal.as_ref().filter(|_| token.is_joined());
                if let Some(agent) = self.agents_bound_to(principal).first() {
                    return Err(TokenRefusal::InUse(agent.id.clone()));
                }
                self.revoke_tokens(|token| token.id == *id);
            }
        }
        Ok(())
    }

    fn create_token(&mut self, now: Timestamp, token: &Token) -> Result<(), TokenRefusal> {
        let unused = || self.tokens().filter(|it| it.is_unused());
        if unused().filter(|it| now < it.expires_at).count() >= UNUSED_MAX {
            return Err(TokenRefusal::TooMany(UNUSED_MAX));
        }
        let old = unused().filter(|it| it.expires_at + EXPIRED_RETENTION < now);
        for id in old.map(|it| it.id.clone()).collect::<Vec<_>>() {
            self.agents.tokens.remove_mut(&id);
        }
        self.agents.tokens.insert_mut(token.id.clone(), token.clone());
        Ok(())
    }

    fn usable_token(&self, now: Timestamp, request: &TokenUse) -> Result<&Token, TokenRefusal> {
        let token = self.token(&request.id).filter(|it| it.digest == request.digest);
        let token = token.ok_or(TokenRefusal::Unknown)?;
        let (key, host) = (Some(request.key.clone()), Some(request.host.clone()));
        let refusals = [
            // The same key may repeat a request whose response was lost.
            (token.key.is_some() && (token.key != key || token.host != host), TokenRefusal::Used),
            (token.is_revoked, TokenRefusal::Revoked),
            (token.expires_at <= now, TokenRefusal::Expired),
            (self.predates_restore(token), TokenRefusal::Restored),
        ];
        if let Some((_, refusal)) = refusals.into_iter().find(|(applies, _)| *applies) {
            return Err(refusal);
        }
        Ok(token)
    }

    fn join_master(&mut self, now: Timestamp, request: &TokenUse) -> Result<(), TokenRefusal> {
        let token = self.usable_token(now, request)?.clone();
        let TokenKind::Master { id: lowest, replaces } = token.kind else {
            return Err(TokenRefusal::ForAgent);
        };
        // An agent on another machine must not keep getting certificates for a master's host.
        let agent = self.token_of_host(&request.host).filter(|it| it.kind == TokenKind::Agent);
        if let Some(agent) = agent.cloned() {
            if agent.principal != request.previous {
                return Err(TokenRefusal::JoinedHost(request.host.clone(), agent.id));
            }
            let agent = Token { kind: TokenKind::AgentBesideMaster, ..agent };
            self.agents.tokens.insert_mut(agent.id.clone(), agent);
        }
        // Used tokens are never deleted, so no id is given twice.
        let later = self.tokens().filter_map(|it| Some(MasterId(it.master_id()?.0 + 1)));
        let id = token.master_id().unwrap_or_else(|| later.fold(lowest, MasterId::max));
        let (key, host) = (Some(request.key.clone()), Some(request.host.clone()));
        let token = Token { host, key, kind: TokenKind::Master { id, replaces }, ..token };
        self.agents.tokens.insert_mut(token.id.clone(), token);
        Ok(())
    }

    /// Keeps a removed master from adding itself again.
    pub(crate) fn revoke_token_of_master(&mut self, id: MasterId) {
        self.revoke_tokens(|it| it.master_id() == Some(id));
    }

    /// Checks an agent's request, and returns the token as it is afterwards.
    fn used_token(&self, now: Timestamp, request: &TokenUse) -> Result<Token, TokenRefusal> {
        let token = self.usable_token(now, request)?;
        if matches!(token.kind, TokenKind::Master { .. }) {
            return Err(TokenRefusal::ForMaster);
        }
        let (key, host) = (Some(request.key.clone()), Some(request.host.clone()));
        let of_key = || self.tokens().find(|it| it.is_joined() && it.key == key)?.principal.clone();
        let known = token.principal.clone().or_else(of_key).or_else(|| request.previous.clone());
        let principal =
            known.unwrap_or_else(|| Principal::new(format!("{AGENT_PREFIX}{}", token.id)));
        self.check_host_is_free(&request.host, &principal)?;
        Ok(Token { host, key, principal: Some(principal), ..token.clone() })
    }

    fn check_host_is_free(&self, host: &str, principal: &Principal) -> Result<(), TokenRefusal> {
        // One of several agents with this principal could otherwise take the host of another.
        if let [agent, _, ..] = self.agents_bound_to(Some(principal)).as_slice() {
            return Err(TokenRefusal::SharedPrincipal(agent.id.clone()));
        }
        let mut others = self.agents().filter(|it| it.principal.as_ref() != Some(principal));
        if let Some(agent) = others.find(|it| it.is_on(host)) {
            return Err(TokenRefusal::AgentHost(host.to_owned(), agent.id.clone()));
        }
        match self.token_of_host(host).filter(|it| it.principal.as_ref() != Some(principal)) {
            Some(token) => Err(TokenRefusal::JoinedHost(host.to_owned(), token.id.clone())),
            None => Ok(()),
        }
    }

    /// Returns the token under which a joined agent on this host gets certificates.
    #[must_use]
    pub fn token_of_host(&self, host: &str) -> Option<&Token> {
        let is_host = |it: &String| it.eq_ignore_ascii_case(host);
        self.tokens().find(|it| it.is_joined_agent() && it.host.as_ref().is_some_and(is_host))
    }

    fn record_join(&mut self, token: Token) {
        // Agents from `init` may share a principal, and their old files must not revoke a join.
        if token.kind != TokenKind::Init {
            self.revoke_tokens(|it| it.is_joined() && it.principal == token.principal);
        }
        self.agents.tokens.insert_mut(token.id.clone(), token);
    }

    /// Revokes the tokens of a removed agent, unless its host runs another work directory.
    pub(super) fn revoke_tokens_of(&mut self, removed: &Agent) {
        let is_own = |it: &Token| it.principal.is_some() && it.principal == removed.principal;
        if self.tokens().any(is_own) && self.agents_bound_to(removed.principal.as_ref()).is_empty()
        {
            self.revoke_tokens(is_own);
        }
    }

    fn revoke_tokens(&mut self, matches: impl Fn(&Token) -> bool) {
        for token in self.tokens().filter(|it| matches(it)).cloned().collect::<Vec<_>>() {
            self.agents.tokens.insert_mut(token.id.clone(), Token { is_revoked: true, ..token });
        }
    }

    fn agents_bound_to(&self, principal: Option<&Principal>) -> Vec<&Agent> {
        self.agents()
            .filter(|it| principal.is_some() && it.principal.as_ref() == principal)
            .collect()
    }
}
