//! Tests the steps that follow the reason of an instance in its status.

use master_leader::state::command::CommandKind;
use serde_json::json;

use crate::world::backups::{backed_up, policy};
use crate::world::{AGENT, World, agent, plain, rig};

#[test]
fn a_host_with_an_empty_work_directory_is_no_reason_to_give_up_data() {
    let mut world = World::new(&[""]);
    world.deploy(&json!({"instances": 1}));
    world.disconnected.insert(agent(0));
    world.add_agent("", plain(AGENT));
    assert!(world.advised_reason(0).contains("bring back agent"), "another port is another agent");
    world.apply(CommandKind::RegisterAgent(Box::new(rig::registration("empty", plain(AGENT)))));
    let expected = "its agent c-S0 is disconnected, and that host started with an empty work \
                    directory as agent c-S2; check that its data disk is mounted";
    assert_eq!(world.advised_reason(0), expected);
}

#[test]
fn a_step_that_gives_up_data_says_so() {
    let mut world = World::new(&[""; 2]);
    world.deploy(&json!({"instances": 1}));
    world.disconnected.insert(agent(0));
    let reason = world.advised_reason(0);
    assert!(
        reason.contains("(gives up data): `holdfast service replace db-0 --lost c-S0`"),
        "{reason}"
    );
}

#[test]
fn every_kind_of_loss_leads_to_the_backup() {
    let losses: [fn(&mut World); 3] = [
        |it| _ = it.disconnected.insert(agent(0)),
        |it| it.apply(CommandKind::MarkGone { agent_id: agent(0) }),
        |it| it.reboot(0, true),
    ];
    for lose in losses {
        let mut world = backed_up(&policy(&json!({})));
        lose(&mut world);
        world.settle();
        let reason = world.advised_reason(0);
        assert!(reason.contains("service recover db-0"), "{reason}");
    }
}

#[test]
fn restored_masters_advise_no_backup_before_their_scan() {
    let mut world = backed_up(&policy(&json!({})));
    let backup = world.state.clone();
    world.relocate(1);
    assert_eq!(world.reclaim(), 1);
    world.settle();
    let lost = world.restore(backup);
    [0, 2].into_iter().for_each(|number| world.rejoin(&lost, number));
    world.finish(true).unwrap();
    world.settle();
    let reason = world.advised_reason(0);
    assert!(reason.contains("you cannot yet start db-0 on its newest usable backup"), "{reason}");
}
