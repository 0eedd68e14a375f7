//! Tests the records of teams, their shares and their quota.

use agent_protocol::account::Rights;
use agent_protocol::team::Team;
use master_leader::state::Rule;
use master_leader::state::cluster::principals::{PrincipalAction, PrincipalUpdate};
use master_leader::state::cluster::quota::{QuotaPrecondition, QuotaUpdate};
use master_leader::state::command::backup::JobAction;
use master_leader::state::operations::transactions::{Member, TransactionId};
use master_leader::state::services::teams::TeamUpdate;
use resources::cluster::quota::{Quota, QuotaConfig};
use resources::resource::quantity::{Limits, Quantities};
use resources::resource::{Reservation, ReservationKind};

use super::world::backups::{cluster, policy};
use super::*;

fn role(name: &str) -> Role {
    Role::parse(name).unwrap()
}

/// Returns three agents, with `ann` of the team `data` as the caller. `eve` is the team `shop`.
fn shared() -> World {
    let mut world = cluster();
    for (name, own) in [("ann", "data"), ("eve", "shop")] {
        let action = PrincipalAction::Create(Rights::Team(role(own)), name.to_owned());
        let update = PrincipalUpdate::new(Principal::new(name), action);
        world.set_rule(Rule::Principal(update.into())).unwrap();
    }
    world.set_secret("shop", "key", "value").unwrap();
    world.principal = Some(Principal::new("ann"));
    world
}

fn team(user: &str, backup_dir: &str) -> Team {
    let users = user.split_terminator(' ').map(String::from).collect();
    let backup_dir = Some(backup_dir.to_owned()).filter(|it| !it.is_empty());
    Team { users, backup_dir, share: 1 }
}

#[track_caller]
fn expect(result: Result<(), String>, reason: &str) {
    match result {
        Ok(()) => assert_eq!(reason, "", "it was accepted"),
        Err(error) => assert!(!reason.is_empty() && error.contains(reason), "{error}"),
    }
}

impl World {
    fn set_rule(&mut self, rule: Rule) -> Result<(), String> {
        self.try_apply(CommandKind::SetRule(rule.into()))
    }

    fn set_team(&mut self, name: &str, team: Team, force: bool) -> Result<(), String> {
        self.set_rule(Rule::Team(TeamUpdate { role: role(name), team: Some(team), force }.into()))
    }

    fn set_quota(&mut self, name: &str, guarantees: &str, limits: &str) {
        let guarantees = Quantities::parse(guarantees).unwrap();
        let quota = Quota { guarantees, limits: Limits::parse(limits).unwrap() };
        let configs = vec![QuotaConfig { role: role(name), quota }];
        let update = QuotaUpdate { configs, force: true, prior: QuotaPrecondition::Any };
        self.set_rule(Rule::Quota(update)).unwrap();
    }

    /// Applies a service of any name, as the caller.
    fn define_named(&mut self, name: &str, changes: &Value) -> Result<(), String> {
        let mut changes = changes.clone();
        changes["name"] = name.into();
        let definition = Box::new(crate::file::parse(&file(&changes)).unwrap());
        let command = ServiceCommand {
            name: name.to_owned(),
            authorized_role: self.state.service(name).map(|it| it.definition.role.clone()),
            action: ServiceAction::Apply { definition, allows_data_loss: false, based_on: None },
            overrides_budget: false,
        };
        self.try_apply(CommandKind::Service(command.into()))
    }

    /// Reserves CPUs for `data` on consecutive agents, in one command. Negative ones are released.
    fn reserve_cpus(&mut self, first: u32, amounts: &[i32]) -> Result<(), String> {
        let (kind, principal) = (ReservationKind::Dynamic, self.principal.clone());
        let top = Reservation { kind, role: role("data"), principal, labels: Labels::default() };
        let members = amounts.iter().zip(first..).map(|(amount, number)| {
            let cpus = plain(&format!("cpus:{}", amount.abs())).remove(0);
            let resources = vec![cpus.push_reservation(top.clone())];
            let operation = if *amount > 0 {
                Operation::Reserve { resources, source: Vec::new() }
            } else {
                Operation::Unreserve { resources }
            };
            let operation_id = format!("{}-{number}", self.fresh_id()).parse().unwrap();
            Member { agent_id: agent(number), operation_id, operation }
        });
        let kind = match Vec::from_iter(members) {
            members if members.len() > 1 => CommandKind::Transact {
                transaction_id: TransactionId::parse(self.fresh_id().as_str()).unwrap(),
                members,
            },
            mut one => {
                let Member { agent_id, operation_id, operation } = one.remove(0);
                CommandKind::Operate { agent_id, operation_id, operation }
            }
        };
        self.try_apply(kind)
    }
}

#[test]
fn a_record_takes_nothing_from_another_team_and_breaks_no_service() {
    let mut world = shared();
    world.fails_over = true;
    let mut keys = policy(&json!({"to": "/backups/data"}));
    keys["user"] = "pg:staff".into();
    world.deploy(&keys);
    for (name, record, force, reason) in [
        ("shop", team("pg", ""), false, "service 'db' could no longer start as 'pg:staff'"),
        ("data", team("my", ""), false, "service 'db' could no longer start"),
        ("shop", team("", "/backups"), false, "the backups of service 'db' would fail"),
        ("data", team("", "/other"), false, "the backups of service 'db' would fail"),
        ("data", team("pg my", "/backups/data/"), false, ""),
        ("shop", team("web my", ""), true, "the user 'my', which belongs to team 'data'"),
        ("shop", team("", "/backups"), true, "overlaps the one of team 'data'"),
        ("shop", team("", "/backups/data/x"), true, "overlaps"),
        ("shop", team("web", "/backups/data2"), false, ""),
        ("data", team("my", ""), true, ""),
        ("shop", team("pg", ""), false, "service 'db'"),
    ] {
        expect(world.set_team(name, record, force), reason);
    }
    world.settle();
    assert_eq!(world.state.accounts().teams.0.len(), 2);
}

#[test]
fn a_team_stores_no_backups_among_those_of_another() {
    let mut world = shared();
    world.deploy(&policy(&json!({"to": "/mnt/backups"})));
    world.back_up();
    world.request(ServiceAction::Delete { deletes_volumes: true }).unwrap();
    world.settle();
    // The record of the service lasts as long as its volumes in the trash.
    world.now = world.now + Duration::from_secs(48 * 3600);
    world.reclaim();
    world.settle();
    assert!(world.state.service("db").is_none());
    world.set_team("data", team("", "/data"), false).unwrap();
    for (caller, role, name, to, reason) in [
        ("eve", "shop", "db", "/mnt/backups", "another role has its backups there"),
        ("eve", "shop", "a", "/mnt/backups/db/db-0", "another role"),
        ("eve", "shop", "backups", "/mnt", "another role"),
        ("eve", "shop", "b", "/data/x", "another role"),
        ("ops", "shop", "b", "/data/x", "another role"),
        ("eve", "shop", "c", "/mnt/backups", ""),
        ("ann", "data", "d", "/mnt/backups", "outside the team's backup directory /data"),
        ("ann", "data", "d", "/data", ""),
    ] {
        world.principal = Some(Principal::new(caller));
        let mut keys = policy(&json!({"to": to}));
        keys["role"] = role.into();
        expect(world.define_named(name, &keys), reason);
    }
}

#[test]
fn a_team_at_its_share_is_told_which_and_holds_up_no_other() {
    let mut world = shared();
    world.define(&json!({"instances": 150}), false).unwrap();
    world.set_team("data", team("", ""), false).unwrap();
    for (instances, reason) in [(151, "limit of 100 instances"), (120, ""), (99, ""), (100, "")] {
        expect(world.request(ServiceAction::Scale { instances }), reason);
    }
    expect(world.define_named("more", &json!({"instances": 1})), "limit of 100 instances");
    for number in 2..=101 {
        let reason =
            |what| if number > 100 { format!("limit of 100 {what}") } else { String::new() };
        let name = format!("s{number}");
        expect(world.set_secret("data", &name, "value"), &reason("secrets"));
        expect(world.define_named(&name, &json!({"instances": 0})), &reason("services"));
    }
    world.set_secret("data", "key", "changed").unwrap();
    world.set_secret("shop", "s101", "value").unwrap();
    world.define_named("s101", &json!({"role": "shop", "instances": 200})).unwrap();
}

#[test]
fn a_team_runs_only_its_share_of_the_backups() {
    let mut world = shared();
    world.set_team("data", team("", ""), false).unwrap();
    let mut keys = policy(&json!({}));
    keys["instances"] = 6.into();
    world.deploy(&keys);
    for index in 0..6 {
        let reason = if index < 5 { "" } else { "limit of 5 running backup jobs" };
        expect(world.start_job(JobAction::Backup(index)), reason);
    }
}

#[test]
fn quota_binds_the_reservations_of_a_team_and_not_those_of_an_operator() {
    let mut world = shared();
    world.set_quota("data", "", "cpus:5");
    for (first, amounts, reason) in [
        (0, &[3, 3][..], "would consume cpus:6, above its quota limit of 5"),
        (0, &[4], ""),
        (1, &[2], "quota limit of 5"),
        (0, &[-2, 3], ""),
    ] {
        expect(world.reserve_cpus(first, amounts), reason);
    }
    // Of 12 CPUs, 7 are unreserved.
    world.set_quota("data", "", "");
    world.set_quota("shop", "cpus:6", "");
    expect(world.reserve_cpus(2, &[2]), "only cpus:1; the rest is guaranteed to other roles");
    expect(world.reserve_cpus(2, &[1]), "");
    world.set_quota("data", "cpus:7", "cpus:7");
    expect(world.reserve_cpus(2, &[1]), "");
    world.principal = Some(Principal::new("ops"));
    expect(world.reserve_cpus(2, &[2]), "");
    world.principal = Some(Principal::new("ann"));
    expect(world.reserve_cpus(0, &[-1]), "");
}
