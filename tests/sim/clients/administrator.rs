//! An administrator who changes the shared settings, the principal of a framework and a secret of
//! the credentials files, uses masters' tokens, starts rotations of the authorities, and reports
//! the successes of a timer.
//!
//! The API checks these changes against real files and credentials, so they go to the leader's
//! handle. Each carries the number of its round.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use agent_protocol::account::Rights;
use agent_protocol::settings::Overlay;
use master::leader::{Leadership, Request};
use master::state::values::{
    ClientCommand, Encrypted, PrincipalAction, PrincipalUpdate, RotationPhase, RotationStep,
    SharedFlags, TimerRun, Token, TokenCommand, TokenKind, TokenUse,
};
use master::state::{CommandKind, Rule, State};
use parking_lot::Mutex;
use resources::types::id::{Incarnation, MasterId, Principal};
use resources::types::role::Role;
use resources::types::time::Timestamp;
use tokio::time::{sleep, timeout};

use crate::checks::Violation;
use crate::clients::operator::ClientContext;
use crate::nodes::master::{Masters, RunningMaster};

const PRINCIPAL: &str = "web";
/// A principal of the credentials files.
const IN_FILE: &str = "operator";
const TIMER_HOST: &str = "timer";
const TIMEOUT: Duration = Duration::from_millis(700);
const PAUSE: Duration = Duration::from_millis(150);

/// The rounds from which one value may come.
#[derive(Debug, Default)]
struct Register {
    acknowledged: Option<String>,
    /// A write without an answer may take effect at any later time.
    unknown: BTreeSet<String>,
}

/// The writes of each command of a round.
#[derive(Debug, Default)]
pub(crate) struct AdminObservations([Register; 8]);

impl AdminObservations {
    /// Checks that no acknowledged change is lost, and that none is applied in part.
    pub(crate) fn check(&self, state: &State) -> Result<(), Violation> {
        let (flags, name) = (&state.settings().flags, Principal::new(PRINCIPAL));
        let account = state.accounts().get(&name);
        let digest = account.and_then(|it| it.digest.as_ref());
        if flags.master != flags.agent || digest != state.driver_secret(&name).map(|it| &it.key_id)
        {
            return Err(format!("a change was applied in part: {flags:?}, {account:?}"));
        }
        let user = match account.map(|it| &it.rights) {
            Some(Rights::Framework { users, .. }) => users.first(),
            _ => None,
        };
        let ids: Vec<_> = state.tokens().filter_map(Token::master_id).collect();
        let last_join = self.0[6].acknowledged.as_ref();
        if BTreeSet::from_iter(&ids).len() != ids.len()
            || last_join.is_some_and(|it| state.token(it).and_then(Token::master_id).is_none())
        {
            return Err(format!("masters have the ids {ids:?} after the join {last_join:?}"));
        }
        let rotation = state.rotation_step().generation.checked_sub(1).map(|it| it.to_string());
        let rotated = state.accounts().rotated.0.get(&Principal::new(IN_FILE));
        let rotated = rotated.map(|it| it.digest.trim_start_matches(IN_FILE).to_owned());
        let timer = state.expected_timer(&name, TIMER_HOST);
        let timer = timer.and_then(|it| Some(it.overdue_at().since(it.succeeded_at()?)));
        let timer = timer.map(|it| it.as_secs().to_string());
        // A timer is listed only while its principal exists.
        let timer = account.map(|_| (timer.as_ref(), &self.0[7]));
        for (found, writes) in [
            flags.agent.values().flatten().next(),
            user,
            digest,
            rotated.as_ref(),
            rotation.as_ref(),
        ]
        .into_iter()
        .zip(&self.0)
        .chain(timer)
        {
            if found != writes.acknowledged.as_ref()
                && !found.is_some_and(|it| writes.unknown.contains(it))
            {
                return Err(format!("the state has round {found:?} after {writes:?}"));
            }
        }
        Ok(())
    }

    pub(crate) fn coverage(&self) -> Option<String> {
        let is_covered = self.0.iter().all(|it| it.acknowledged.is_some());
        is_covered.then(|| "covered administration: 1".to_owned())
    }
}

fn rules(round: &str) -> [Rule; 4] {
    let flags = Overlay::from([("round".to_owned(), Some(round.to_owned()))]);
    let rights =
        Rights::Framework { roles: [Role::star()].into(), users: [round.to_owned()].into() };
    let update = |action| PrincipalUpdate::new(Principal::new(PRINCIPAL), action);
    let [fingerprint, bytes] = [round.as_bytes(); 2].map(Into::into);
    let driver_secret = Some(Encrypted { key_id: round.to_owned(), fingerprint, bytes });
    let redefine = PrincipalUpdate { adopts: true, ..update(PrincipalAction::Redefine(rights)) };
    let rotate = PrincipalUpdate { driver_secret, ..update(PrincipalAction::Rotate(round.into())) };
    let in_file = PrincipalAction::RotateInFile(format!("{IN_FILE}{round}"));
    [
        Rule::Settings(SharedFlags { master: flags.clone(), agent: flags }.into()),
        Rule::Principal(redefine.into()),
        Rule::Principal(rotate.into()),
        Rule::Principal(PrincipalUpdate::new(Principal::new(IN_FILE), in_file).into()),
    ]
}

fn token_commands(round: u64) -> [TokenCommand; 3] {
    let [id, digest, host, key] = [round; 4].map(|it| it.to_string());
    let token = Token {
        id: id.clone(),
        digest: digest.clone(),
        expires_at: Timestamp::from_nanos(u64::MAX / 2),
        incarnation: Incarnation(1),
        certificate_seconds: 60,
        host: None,
        principal: None,
        key: None,
        is_revoked: false,
        kind: TokenKind::Master { id: MasterId(101), replaces: None },
    };
    [
        TokenCommand::Rotate(RotationStep {
            generation: round + 1,
            phase: RotationPhase::Trusting,
        }),
        TokenCommand::Create(token),
        TokenCommand::UseForMaster(TokenUse { id, digest, host, key, previous: None }),
    ]
}

pub(crate) async fn run(shared: ClientContext, masters: Arc<Mutex<Masters>>) -> turmoil::Result {
    shared.wait_for_load_phase().await;
    let rounds = (0_u64..).take_while(|_| !shared.should_stop.load(Ordering::Relaxed));
    for round in rounds {
        let tokens = token_commands(round).map(|it| CommandKind::Token(it.into()));
        let run = ClientCommand::Run(TimerRun {
            principal: Principal::new(PRINCIPAL),
            host: TIMER_HOST.to_owned(),
            overdue_after: Duration::from_secs(round),
            has_succeeded: true,
        });
        let round = round.to_string();
        let rules = rules(&round).map(|it| CommandKind::SetRule(it.into()));
        let all = rules.into_iter().chain(tokens).chain([CommandKind::Client(run.into())]);
        for (index, kind) in all.enumerate() {
            let is_leading = |it: &&RunningMaster| {
                let handle = it.master.handle();
                matches!(handle.leadership(), Leadership::Leading { .. })
                    && handle.level() >= kind.required_level()
            };
            let leader = masters.lock().values().find(is_leading).cloned();
            let Some(RunningMaster { master, runtime }) = leader else { continue };
            let request = Request::internal(kind);
            let task = runtime
                .spawn(Box::pin(async move { master.handle().execute(request).await.is_ok() }));
            let is_acknowledged = matches!(timeout(TIMEOUT, task).await, Ok(Ok(true)));
            let writes = &mut shared.observations.lock().admin.0[index];
            if is_acknowledged {
                writes.acknowledged = Some(round.clone());
            } else {
                writes.unknown.insert(round.clone());
            }
        }
        sleep(PAUSE).await;
    }
    Ok(())
}
