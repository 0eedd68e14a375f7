//! Compares the sums that quota reads with a full count, and the check that skips their refresh
//! with the exact one.

use std::sync::Arc;

use agent_protocol::account::Rights;
use master_state::command::rejection::Rejection;
use master_state::command::{Command, Response, level};
use master_state::operations::dry_run::{OperationRequest, RequestKind};
use master_state::values::{PrincipalAction, PrincipalUpdate};
use master_state::{CommandKind, LEVEL, Moment, Rule, State, testing};
use proptest::collection::vec;
use proptest::prelude::*;
use resources::cluster::quota::Quota;
use resources::format::parse::resources_text;
use resources::operation::Operation;
use resources::resource::quantity::{Limits, Quantities};
use resources::resource::value::{Scalar, Value};
use resources::resource::{Reservation, ReservationKind, Resource};
use resources::types::id::{AgentId, FrameworkId, LogIndex, Principal};
use resources::types::role::Role;
use resources::types::time::Timestamp;

use crate::rig::{Log, agent_id, command, operate, registration};

const ROLES: [&str; 4] = ["*", "ads", "ads/eu", "web"];

/// Returns consumption, capacity and the unclaimed amount of CPUs, by a scan of the cluster.
fn count(state: &State, top: &Role) -> [i64; 3] {
    let [mut consumed, mut capacity, mut unclaimed] = [0; 3];
    let is_own = |role: &Role| role == top || role.is_strict_subrole_of(top);
    for agent in state.agents() {
        for resource in agent.total.iter() {
            let milli = resource.value.quantity().milli();
            let counts = agent.is_counted() || state.level() >= level::HARDENING;
            consumed +=
                milli * i64::from(counts && resource.reservation_role().is_some_and(is_own));
            let milli = milli * i64::from(agent.is_counted() && !resource.revocable);
            capacity += milli;
            unclaimed += milli * i64::from(!resource.is_reserved());
        }
        for ((_, role), used) in agent.used_by.iter().filter(|_| agent.is_counted()) {
            for resource in used.iter().filter(|it| !it.is_reserved() && !it.revocable) {
                consumed += resource.value.quantity().milli() * i64::from(is_own(role));
                unclaimed -= resource.value.quantity().milli();
            }
        }
    }
    [consumed, capacity, unclaimed]
}

fn change(log: &mut Log, (kind, number, role, cpus): (u8, usize, usize, i64)) {
    let (reserved_for, role) = (ROLES[role * (number % 2)], Role::parse(ROLES[role]).unwrap());
    let one = resources_text("cpus:1", &Role::parse(reserved_for).unwrap()).unwrap();
    let value = Value::Scalar(Scalar::from_milli(cpus * 1_000));
    let resource = Resource { value, revocable: cpus == 3, ..one.iter().next().unwrap().clone() };
    let agent_id = AgentId::parse(format!("c-S{}", number / 2)).unwrap();
    let user = (&FrameworkId::parse("f").unwrap(), &role);
    match (kind, testing::agent_mut(&mut log.state, &agent_id)) {
        (0..=2, Some(agent)) => agent.total.add(&resource),
        (3, Some(agent)) => agent.total.subtract(&resource),
        (4 | 5, Some(agent)) => agent.add_usage(user, &[resource]),
        (6, Some(agent)) => agent.remove_usage(user, &[resource]),
        (7, _) => _ = log.apply(CommandKind::Unregister { agent_id }),
        (8, _) => _ = log.apply(CommandKind::MarkGone { agent_id }),
        (9, _) => _ = log.apply(CommandKind::RaiseLevel { level: level::HARDENING }),
        (10, _) => _ = testing::quotas_mut(&mut log.state).remove_mut(&role),
        (11..=13, _) => {
            let guarantees = Quantities::parse(&format!("cpus:{cpus}")).unwrap();
            let quota = Arc::new(Quota { guarantees, ..Quota::default() });
            testing::quotas_mut(&mut log.state)
                .insert_mut(role.ancestors().last().unwrap_or(role), quota);
        }
        (14 | 15, _) => {
            let registration = registration(&format!("w{}", number / 2 + 1), Vec::new());
            log.apply(CommandKind::RegisterAgent(Box::new(registration)));
        }
        _ => testing::refresh_sums(&mut log.state),
    }
}

fn cpus(amount: i64) -> Resource {
    let list = resources_text(&format!("cpus:{amount}"), &Role::parse("*").unwrap()).unwrap();
    list.iter().next().unwrap().clone()
}

/// Returns a cluster of 60 CPUs, in which a team has a limit and another role a guarantee.
fn cluster_with_team(team: &Principal, limit: i64, guarantee: i64) -> Log {
    let mut log = Log::new(vec![cpus(60)]);
    log.apply(CommandKind::RaiseLevel { level: LEVEL });
    let role = |name| Role::parse(name).unwrap();
    let create = PrincipalAction::Create(Rights::Team(role("ads")), "0".repeat(64));
    let rule = Rule::Principal(Box::new(PrincipalUpdate::new(team.clone(), create)));
    log.apply(CommandKind::SetRule(Box::new(rule)));
    assert!(log.state.accounts().is_team(Some(team)));
    let limits = Limits([("cpus".to_owned(), Scalar::from_milli(limit * 1_000))].into());
    let guarantees = Quantities::parse(&format!("cpus:{guarantee}")).unwrap();
    let quotas = testing::quotas_mut(&mut log.state);
    quotas.insert_mut(role("ads"), Arc::new(Quota { limits, ..Quota::default() }));
    quotas.insert_mut(role("web"), Arc::new(Quota { guarantees, ..Quota::default() }));
    testing::refresh_sums(&mut log.state);
    log
}

proptest! {
    #[test]
    fn a_batch_of_reservations_gets_the_exact_answers_of_quota(
        (limit, guarantee) in (1..70_i64, 1..50_i64),
        steps in vec((0..3_u8, 0..3_usize, 1..9_i64), 1..60),
    ) {
        let team = Principal::new("alice");
        let mut log = cluster_with_team(&team, limit, guarantee);
        for (number, (verb, caller, amount)) in steps.into_iter().enumerate() {
            // An operator may exceed quota, and changes the sums too.
            let (principal, role) = [(Some(&team), "ads"), (None, "ads"), (None, "web")][caller];
            let resources = vec![cpus(amount).push_reservation(Reservation {
                kind: ReservationKind::Dynamic,
                role: Role::parse(role).unwrap(),
                principal: principal.cloned(),
                labels: Default::default(),
            })];
            let operation = match verb {
                0 => Operation::Unreserve { resources },
                _ => Operation::Reserve { resources, source: Vec::new() },
            };
            let exact = log.state.check(&OperationRequest {
                principal,
                if_versions: Default::default(),
                operations: vec![(&agent_id(), &operation)],
                kind: RequestKind::Single,
            });
            let kind = operate(agent_id(), &format!("o{number}"), operation);
            let at = Timestamp::from_nanos(log.index);
            let now = Moment { index: LogIndex(log.index + 1), clock: at, wall: at };
            let (response, _) =
                log.state.apply(now, &Command { principal: principal.cloned(), ..command(kind) });
            prop_assert_eq!(
                matches!(response, Response::Rejected(Rejection::Team { .. })),
                matches!(exact, Err(Rejection::Team { .. }))
            );
            prop_assert_eq!(matches!(response, Response::Accepted { .. }), exact.is_ok());
        }
    }

    #[test]
    fn sums_equal_a_full_count(
        steps in vec((0..19_u8, 0..6_usize, 0..4_usize, 1..9_i64), 1..60),
    ) {
        let mut log = Log::new(Vec::new());
        for step in steps {
            change(&mut log, step);
            let state = &log.state;
            for top in ["*", "ads", "web"].map(|it| Role::parse(it).unwrap()) {
                let consumed = state.consumption([&top])[&top].get("cpus");
                let (unclaimed, kept_owed) = testing::unclaimed_and_owed(state, &top, "cpus");
                let kept = [consumed, state.capacity().get("cpus"), unclaimed];
                prop_assert_eq!(kept.map(Scalar::milli), count(state, &top));
                let owed = state.quotas().filter(|it| *it.0 != top).map(|(role, quota)| {
                    (quota.guarantees.get("cpus").milli() - count(state, role)[0]).max(0)
                });
                prop_assert_eq!(kept_owed.milli(), owed.sum::<i64>());
            }
        }
    }
}
