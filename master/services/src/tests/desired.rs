//! The desired state of volumes and reservations, from the file to the state.

use agent_protocol::copy::{Contents, Fill};
use agent_protocol::transfer::Scheme;
use master_leader::state::command::moves::{MoveCommand, MoveSubject};
use master_leader::state::desired::{self, Catalog};
use master_leader::state::operations::transactions::Member;

use super::*;
use crate::file::desired::parse;
use crate::file::export::export;

fn volume(keys: &str) -> String {
    format!("volumes: [{{id: v, role: data, {keys}}}]\n")
}

fn reservation(keys: &str) -> String {
    format!("reservations: [{{name: r, role: data, {keys}}}]\n")
}

pub(super) struct Rig {
    pub(super) world: World,
    catalog: Catalog,
    allows_data_loss: bool,
}

impl Rig {
    pub(super) fn new() -> Self {
        let world = World::new(&["rack:a", "rack:b"]);
        Self { world, catalog: Catalog::default(), allows_data_loss: false }
    }

    /// Also checks that the catalog, which has seen other states, plans like a new one.
    fn plan_file(&mut self, text: &str) -> Result<desired::FilePlan, String> {
        let (items, world) = (parse(text).map_err(|it| it.to_string())?, &self.world);
        let context = desired::Context {
            principal: world.principal.as_ref(),
            allows_data_loss: self.allows_data_loss,
            can_view: &|_| true,
            is_connected: &|id| !world.disconnected.contains(id),
            used_bytes: &|_, _| Some(40 << 20),
            disks: &|agent| world.disks_of(agent),
        };
        let plan = self.catalog.plan(&world.state, &items, context);
        assert_eq!(plan, Catalog::default().plan(&world.state, &items, context));
        if !plan.refusals.is_empty() {
            let lines = plan.refusals.iter().map(|(item, refusal)| format!("{item} {refusal}"));
            return Err(Vec::from_iter(lines).join("\n"));
        }
        Ok(plan)
    }

    pub(super) fn plan(&mut self, text: &str) -> Result<desired::Plan, String> {
        let plan = self.plan_file(text)?;
        let mut whole = desired::Plan::join(plan.generation, &plan.items);
        whole.declaration.report.awaited = plan.awaited;
        Ok(whole)
    }

    fn commit(&mut self, plan: desired::Plan) -> Result<(), String> {
        let id = self.world.fresh_id();
        let members = plan.operations.into_iter().enumerate().map(|(at, (agent_id, operation))| {
            Member { agent_id, operation_id: format!("{id}.{at}").parse().unwrap(), operation }
        });
        let (members, declaration) = (members.collect(), Box::new(plan.declaration));
        self.world.try_apply(CommandKind::Declare {
            transaction_id: id.into(),
            members,
            declaration,
        })
    }

    /// Applies a file, which must then be unchanged. `expected` is part of the report or refusal.
    #[track_caller]
    pub(super) fn check(&mut self, text: &str, expected: &str) {
        let found = self.plan(text).map(|plan| {
            let lines = Vec::from_iter(plan.declaration.report.items.iter().map(|it| {
                let agent = it.agent_id.as_ref().map_or("-", AgentId::as_str);
                let details = Vec::from_iter(it.differences.iter().chain(&it.warning).cloned());
                format!("{:?} {agent} {}", it.change, details.join(", "))
            }));
            self.commit(plan).unwrap();
            assert!(!self.plan(text).unwrap().declaration.has_changes(), "{text}");
            let exported = self.export();
            assert!(!self.plan(&exported).unwrap().declaration.has_changes(), "{exported}");
            lines.join("; ")
        });
        let (Ok(found) | Err(found)) = found;
        assert!(found.contains(expected), "{text}: {found}");
    }

    fn export(&self) -> String {
        json!(export(&self.world.state, &|_| true)).to_string()
    }

    fn start_move(&mut self) {
        self.world.obey();
        let subject = MoveSubject::Volume(Role::parse("data").unwrap(), "v".parse().unwrap());
        let request = json!({
            "subject": subject, "source": agent(0), "target": agent(1), "secret": "",
            "grace": Duration::from_secs(3_600), "scheme": Scheme::Http,
        });
        let request = serde_json::from_value(request).unwrap();
        self.world.apply(CommandKind::Move(MoveCommand::Start(request)));
    }
}

#[test]
fn a_volume_is_created_resized_and_removed_with_its_disk() {
    let mut rig = Rig::new();
    for (keys, allows_data_loss, expected) in [
        ("absent: true", false, "Unchanged -"),
        ("size: 2GiB", false, "needs disk 2GiB, which no active agent has"),
        ("size: 64, agent: h1", false, "matches both c-S0 and c-S1"),
        ("size: 64, agent: S7", false, "'S7', which does not exist"),
        ("size: 64, attributes: {rack: b}, protected: true", false, "Created c-S1"),
        ("size: 64, agent: S0", true, "rack:b -> none, is on agent c-S1, but the file has `agent"),
        ("size: 96, agent: S0", true, "volume data/v is on agent c-S1, but the file has `agent"),
        ("size: 32, attributes: {rack: a}", true, "data/v is on agent c-S1, which does not meet"),
        ("size: 64, attributes: {rack: a}", true, "a file never moves data"),
        ("size: 64, path: other", true, "has the path 'v'"),
        ("size: 1GiB, agent: S1", false, "Changed c-S1 size: 64MiB -> 1GiB"),
        ("size: 2GiB", false, "needs disk 1GiB on agent c-S1, which has none"),
        ("size: 32", false, "would shrink (size: 1GiB -> 32MiB) and holds 40MiB, more than"),
        ("size: 32", true, "Changed"),
        ("absent: true, protected: false", true, "volumes protected"),
        ("size: 32, protected: false", false, "protected: true -> false"),
        ("absent: true", false, "would be removed"),
        ("absent: true", true, "Removed c-S1"),
    ] {
        rig.allows_data_loss = allows_data_loss;
        rig.check(&volume(keys), expected);
    }
    assert_eq!(rig.world.reserved(1), "");
    assert!(!rig.plan(&volume("absent: true")).unwrap().declaration.report.awaited.is_empty());
}

#[test]
fn a_reservation_has_exactly_its_amounts() {
    let mut rig = Rig::new();
    rig.check(&reservation("resources: {cpus: 4, mem: 64, ports: [100-101, 105]}"), "Created c-S0");
    // The first item fits only after the second has shrunk.
    let both = "reservations:\n- {name: s, role: ads, agent: S0, resources: {cpus: 3}}\n\
                - {name: r, role: data, resources: {cpus: 1, mem: 64}}";
    rig.check(both, "Created c-S0 cpus: none -> 3; Changed c-S0 cpus: 4 -> 1, ports:");
    rig.check(&reservation("absent: yes"), "--allow-data-loss");
    rig.allows_data_loss = true;
    rig.check(&reservation("absent: yes"), "Removed");
    assert_eq!(rig.world.reserved(0), "ads/cpus:3");
}

#[test]
fn a_reservation_counts_the_volume_that_was_made_of_it() {
    let mut rig = Rig::new();
    let (agent_id, create) = rig.plan(&volume("size: 64")).unwrap().operations.remove(1);
    let reserve = rig.plan(&reservation("resources: {disk: 64}")).unwrap();
    let mut volumes = reserve.operations[0].1.converted();
    volumes[0].disk = create.converted().remove(0).disk;
    rig.commit(reserve).unwrap();
    let (operation_id, operation) = (rig.world.fresh_id(), Operation::Create { volumes });
    rig.world.apply(CommandKind::Operate { agent_id, operation_id, operation });
    let both = reservation("absent: true") + &volume("absent: true");
    rig.check(&both, "(size: 64MiB -> none); reservation data/r would be removed");
    rig.allows_data_loss = true;
    rig.check(&volume("size: 96"), "more disk than its reservation 'r' has free");
    rig.check(&(volume("size: 96") + &reservation("resources: {disk: 96}")), "Changed");
    rig.check(&reservation("absent: true"), "cannot release the disk of its volume 'v'");
    rig.check(&both, "Removed");
    assert_eq!(rig.world.reserved(0), "");
}

#[test]
fn nested_volumes_share_the_agent_of_their_reservation_and_add_to_its_disk() {
    let mut rig = Rig::new();
    rig.allows_data_loss = true;
    for (volumes, expected) in [
        ("{id: v, size: 600}, {id: w, size: 600}", "at best, it needs disk 600MiB on agent c-S0"),
        ("{id: v, size: 64, disk: mount}", "with `disk: mount` on agent c-S0, which has none"),
        ("{id: v, size: 64}", "disk: none -> 16MiB; Created c-S0 size: none -> 64MiB"),
        ("{id: v, size: 96}, {id: w, size: 16}", "64MiB -> 96MiB; Created c-S0"),
        ("{id: v, size: 96, disk: mount}", "on a disk that does not meet `disk: mount`"),
        ("{id: w, absent: true}", "Unchanged c-S0 ; Removed c-S0"),
    ] {
        let keys = format!("resources: {{cpus: 1, disk: 16}}, volumes: [{volumes}]");
        rig.check(&reservation(&keys), expected);
    }
    rig.check(&reservation("resources: {cpus: 1, disk: 112}"), "Unchanged");
    rig.check(&reservation("resources: {cpus: 1}, labels: {a: b}"), "has `labels: {}`");
    let other = reservation("volumes: [{id: v, size: 96}]").replace("name: r", "name: s");
    rig.check(&other, "exists in another reservation on agent c-S0");
    rig.check(&other.replace("name: s", "principal: fw"), "exists in another reservation");
    rig.check(&reservation("absent: true, volumes: []"), "the disk of its volume 'v'");
    rig.check(&reservation("absent: true, volumes: [{id: v}]"), "Removed");
    assert_eq!(rig.world.reserved(0), "");
    let apart = volume("size: 64, agent: S1").replace("id: v", "id: r");
    rig.check(&(apart + &reservation("agent: S0, resources: {cpus: 1}")), "no task can use both");
}

#[test]
fn a_group_is_spread_across_files_and_snapshots() {
    let mut rig = Rig::new();
    let replica = |id: &str, keys: &str| {
        let keys = format!("{keys}, spread: {{group: g, by: rack}}");
        volume(&keys).replace("id: v", &format!("id: {id}")) + "---\n"
    };
    rig.check(&volume("size: 512, agent: S1"), "Created c-S1");
    rig.check(&replica("a", "size: 16"), "Created c-S0");
    rig.world.state = codec::from_chunks(codec::chunks(&rig.world.state.snapshot())).unwrap();
    let three = ["b", "c", "d"].map(|id| replica(id, "size: 16")).concat();
    assert_eq!(rig.plan(&three).unwrap_err().matches("does not meet `spread").count(), 2);
    rig.check(&replica("b", "size: 16"), "Created c-S1");
    rig.check(&replica("v", "size: 512"), "is on agent c-S1, which does not meet `spread");
    rig.allows_data_loss = true;
    rig.check(&(replica("c", "size: 16") + &replica("a", "absent: true")), "Created c-S0");
    assert_eq!(rig.world.state.spread_group(&Role::parse("data").unwrap(), "g").count(), 3);
}

#[test]
fn a_reservation_without_a_name_is_adopted_and_returns_with_its_labels() {
    let mut rig = Rig::new();
    let file = "reservations: [{role: data/db, principal: fw, labels: [{a: b}, {a: null}], \
                parents: [{role: data}], resources: {cpus: 1}, volumes: [{id: v, size: 64}]}]";
    for (agent_id, operation) in rig.plan(file).unwrap().operations {
        let operation_id = rig.world.fresh_id();
        rig.world.apply(CommandKind::Operate { agent_id, operation_id, operation });
    }
    rig.world.obey();
    let made = rig.world.state.agent(&agent(0)).unwrap().total.checkpointed();
    assert!(made.iter().all(|it| it.reservations[1].labels.as_slice().len() == 2));
    rig.check(file, "Unchanged c-S0 ; Unchanged c-S0");
    rig.world.apply(CommandKind::MarkGone { agent_id: agent(0) });
    rig.world.principal = Some(Principal::new("admin"));
    rig.check(file, "which is gone, and starts empty; confirm");
    rig.allows_data_loss = true;
    rig.check(file, "Created c-S1");
    assert_eq!(rig.world.state.agent(&agent(1)).unwrap().total.checkpointed(), made);
}

#[test]
fn another_principal_finds_the_same_items() {
    let mut rig = Rig::new();
    rig.world.principal = Some(Principal::new("alice"));
    rig.check(&(volume("size: 64") + &reservation("resources: {cpus: 1}")), "Created");
    rig.world.principal = Some(Principal::new("bob"));
    rig.check(&volume("size: 96"), "Changed");
    rig.check(&reservation("resources: {cpus: 1}"), "Unchanged");
    rig.check(&reservation("resources: {cpus: 2}"), "another principal");
    rig.check(&reservation("resources: {cpus: 2}, principal: eve"), "has the principal 'alice'");
    let file = reservation("resources: {cpus: 2}, principal: alice, volumes: [{id: w, size: 16}]");
    let operations = rig.plan(&file).unwrap().operations;
    assert_eq!(desired::reversals(&operations, rig.world.principal.as_ref()).len(), 3);
    rig.check(&file, "cpus: 1 -> 2; Created");
}

#[test]
fn an_export_makes_the_same_items_in_an_empty_cluster() {
    let file = "
volumes: [{id: v, role: data, size: 1.5MiB, attributes: {rack: b}, protected: true}]
reservations:
- {name: r, role: data, resources: {cpus: 0.5}, spread: {group: g, by: rack}, labels: {a: b}}
- role: data/x
  principal: orders
  parents: [{role: data}]
  labels: [{k: '1'}, {k: null}]
  resources: {disk: 16}
  volumes: [{id: w, size: 16, path: data, shared: true}]
";
    let (mut first, mut second) = (Rig::new(), Rig::new());
    first.check(file, "Created");
    second.check(&first.export(), "Created");
    assert!(!second.plan(file).unwrap().declaration.has_changes());
    assert_eq!(second.export(), first.export());
    assert!(!first.export().contains("holdfast."));
}

#[test]
fn a_plan_is_divided_only_if_it_exceeds_one_transaction() {
    let (operations, reports) = {
        let plan = Rig::new().plan(&volume("size: 64")).unwrap();
        (plan.operations, plan.declaration.report.items)
    };
    let created = desired::ItemPlan { operations, reports, ..Default::default() };
    for (count, sizes) in [(0, vec![0]), (512, vec![512]), (513, vec![128, 128, 128, 128, 1])] {
        let mut items = vec![created.clone(); count];
        items.push(desired::ItemPlan::default());
        let plan = desired::FilePlan { items, ..Default::default() };
        assert_eq!(Vec::from_iter(plan.batches().iter().map(Vec::len)), sizes);
    }
}

#[test]
fn drift_is_refused_until_the_upgrade_from_level_16_is_finished() {
    for (level, is_refused) in [(16, true), (17, false)] {
        for keys in ["size: 96, attributes: {rack: b}", "size: 64, agent: nowhere"] {
            let mut rig =
                Rig { world: World::at_level(level, &["rack:a", "rack:b"]), ..Rig::new() };
            rig.check(&volume("size: 64, attributes: {rack: a}"), "Created");
            assert_eq!(rig.plan(&volume(keys)).is_err(), is_refused, "level {level}: {keys}");
        }
    }
}

#[test]
fn level_16_stores_the_results_of_unchanged_items() {
    let mut rig = Rig::new();
    rig.check(&volume("size: 64"), "Created");
    let plan = rig.plan_file(&(volume("size: 64") + &reservation("resources: {cpus: 1}"))).unwrap();
    let stored = plan.results_to_store(16).unwrap();
    assert_eq!(stored, desired::Plan::join(0, &plan.items).declaration.report.items);
    assert_eq!([stored.len(), plan.batches()[0].len()], [2, 1]);
    assert_eq!(plan.results_to_store(17), None);
}

#[test]
fn only_one_of_two_plans_from_one_state_is_applied() {
    let (mut rig, outdated) = (Rig::new(), Err("the plan is outdated".to_owned()));
    let first = rig.plan(&volume("size: 64")).unwrap();
    rig.world.disconnected.insert(agent(0));
    let second = rig.plan(&volume("size: 64")).unwrap();
    assert_ne!(first.operations[0].0, second.operations[0].0);
    rig.commit(first).unwrap();
    rig.world.state = codec::from_chunks(codec::chunks(&rig.world.state.snapshot())).unwrap();
    assert_eq!(rig.commit(second), outdated);
    assert_eq!(rig.plan(&volume("size: 64")).unwrap().declaration.report.awaited.len(), 2);

    let late = rig.plan(&reservation("agent: S1, resources: {cpus: 1}")).unwrap();
    rig.world.apply(CommandKind::Deactivate { agent_id: agent(1) });
    assert_eq!(rig.commit(late), outdated);
    rig.check(&reservation("agent: S1, resources: {cpus: 1}"), "deactivated or draining");

    rig.allows_data_loss = true;
    let late = rig.plan(&(volume("absent: true") + &reservation("resources: {cpus: 1}"))).unwrap();
    rig.world.safeguard(0, SafeguardAction::Protect);
    assert_eq!(rig.commit(late), outdated);
    assert_eq!([rig.world.reserved(0), rig.world.reserved(1)], ["data/v:64", ""]);
}

#[test]
fn a_volume_that_cannot_be_used_is_not_created_again() {
    let (mut rig, file) = (Rig::new(), volume("size: 64"));
    let backup = rig.world.state.clone();
    rig.check(&file, "Created c-S0");
    rig.world.obey();
    rig.world.safeguard(0, SafeguardAction::Trash { grace: Duration::from_secs(60) });
    rig.check(&file, "volume data/v is on agent c-S0, in the trash");
    rig.world.safeguard(0, SafeguardAction::Restore);
    rig.world.apply(CommandKind::Unregister { agent_id: agent(0) });
    rig.check(&file, "Unchanged c-S0 is on agent c-S0, which is unreachable");
    rig.check(&volume("size: 96"), "volume data/v is on agent c-S0, which is unreachable");
    rig.world.apply(CommandKind::MarkGone { agent_id: agent(0) });
    rig.check(&file, "which is gone, and starts empty; confirm");
    rig.allows_data_loss = true;
    rig.check(&file, "Created c-S1 size: none -> 64MiB, was on agent c-S0, which is gone");
    rig.world.restore(backup);
    rig.check(&file, "the masters were restored");
}

#[test]
fn the_copies_of_a_move_are_one_volume() {
    let (mut rig, file) = (Rig::new(), volume("size: 64"));
    rig.check(&file, "Created c-S0");
    rig.start_move();
    rig.check(&file, "Unchanged c-S0");
    rig.check(&volume("size: 96"), "volume data/v is on agent c-S0, where a move has locked it");
    rig.world.obey();
    let move_id = rig.world.state.running_moves().next().unwrap().id;
    rig.world.apply(CommandKind::Move(MoveCommand::Advance(move_id)));
    rig.world.complete_move();
    rig.check(&volume("size: 96"), "Changed c-S1");
    rig.world.apply(CommandKind::MarkGone { agent_id: agent(1) });
    rig.allows_data_loss = true;
    rig.check(&file, "volume data/v is on agent c-S0, in the trash");
}

#[test]
fn a_failed_operation_leaks_no_disk() {
    let mut rig = Rig::new();
    for (keys, expected) in [("size: 64", "data/v:64"), ("size: 96", "data/v:96")] {
        rig.check(&volume(keys), "c-S0");
        let upto = rig.world.state.agent(&agent(0)).unwrap().last_issued();
        let exceptions = BTreeMap::from([(upto, "no space".to_owned())]);
        rig.world.apply(CommandKind::Confirm { agent_id: agent(0), upto, exceptions });
        rig.check(&volume(keys), "size: ");
        assert_eq!([rig.world.reserved(0), rig.world.reserved(1)], [expected, ""]);
    }
}

#[test]
fn duplicates_and_the_volumes_of_services_are_refused() {
    let mut rig = Rig::new();
    let by_hand = rig.plan(&volume("size: 64, agent: S1")).unwrap();
    rig.check(&volume("size: 64"), "Created c-S0");
    for (agent_id, operation) in by_hand.operations {
        let operation_id = rig.world.fresh_id();
        rig.world.apply(CommandKind::Operate { agent_id, operation_id, operation });
    }
    rig.check(&volume("size: 64"), "more than once, on agents c-S0 and c-S1");
    rig.check(&volume("size: 96, agent: S1"), "Changed c-S1");
    rig.world.deploy(&json!({}));
    for id in ["db-0-data", "db-1-data"] {
        let file = format!("volumes: [{{id: {id}, role: data, size: 64}}]");
        rig.check(&file, &format!("volume data/{id} belongs to service 'db'"));
    }
}

#[test]
fn a_file_is_read_as_it_was_saved_or_refused_with_its_line() {
    let plain = parse("volumes: [{id: '007', role: db, size: 1024}]").unwrap();
    for text in [
        "\u{feff}---\r\nvolumes:\r\n- id: 007 # old\r\n  role: db\r\n  size: 1 GB\r\nreservations:",
        "x-db: &db {role: db}\nvolumes: [{<<: *db, id: 007, size: 1Gi, absent: no}]\n---\n",
        "{\n\t\"volumes\": [{\"id\": \"007\", \"role\": \"db\", \"size\": 1024, \"path\": null}]}",
    ] {
        assert_eq!(parse(text).as_ref(), Ok(&plain), "{text}");
    }
    for (text, expected) in [
        (volume("size: 64, protectd: true"), "line 1: unknown key 'protectd' in a volume; did you"),
        (volume("absent: true, protected: true"), "both protected and absent"),
        (volume("size: 10"), "needs a unit"),
        (volume("size: 1,5GiB"), "decimals with a point"),
        (volume("size: 64, agent: "), "agent: expected"),
        (volume("path: data"), "has no size"),
        (volume("size: 64, path: /data"), "one directory name"),
        (volume("size: 64").replace("id: v", "id: v\u{200b}"), "\\u{200b}"),
        (volume("size: 64") + "---\n" + &volume("absent: true"), "already on line 1"),
        (reservation("resources: {cpu: 1}"), "did you mean 'cpus'"),
        (reservation("volumes: [{id: v, size: 64, agent: S0}]"), "belongs to the reservation"),
        (reservation("volumes: [{id: v, size: 64}]") + &volume("size: 64"), "already on line"),
        (reservation("resources: {cpus: 1}, disk: mount"), "move it to a volume"),
        (volume("size: 64, spread: rack"), "{group: kafka, by: rack}"),
        (volume("size: 64, labels: {holdfast.name: x}"), "the masters set this label"),
        (volume("size: 64, principal: "), "principal: expected"),
        (reservation("resources: {}"), "absent: true"),
        (file(&json!({})), "holdfast service apply"),
    ] {
        let error = parse(&text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn only_a_complete_stamp_of_the_new_volume_ends_its_wait_for_an_import() {
    let (mut rig, file) = (Rig::new(), volume("size: 64, agent: S0, await_import: true"));
    let is_withheld = |rig: &Rig| !rig.world.state.agent(&agent(0)).unwrap().withheld().is_empty();
    rig.check(&file, "waits for an import");
    rig.world.obey();
    for (contents, used_seq, waits) in [
        (Contents::Filling(Fill::Restore), 3, true),
        (Contents::Complete, 1, true),
        (Contents::Complete, 3, false),
    ] {
        let state = rig.world.state.clone();
        rig.world.register_with(&state, 0, false, |it| {
            it.copies[0].stamp.contents = contents;
            it.copies[0].stamp.used_seq.0 = used_seq;
        });
        rig.check(&file, "Unchanged");
        assert_eq!(is_withheld(&rig), waits, "{contents:?} {used_seq}");
        assert_eq!(rig.export().contains("await_import"), waits);
    }
}
