//! Templates at a start, and the history of definitions.

use super::*;

/// Runs some passes, and returns the variable `A` of each launch.
fn launched(world: &mut World) -> Vec<String> {
    let mut values = Vec::new();
    for _ in 0..4 {
        world.now = world.now + Duration::from_secs(60);
        for call in world.plan().accepts {
            values.extend(call.launches.iter().map(|it| it.environment["A"].clone()));
            world.accept(call);
        }
        world.obey();
    }
    values.sort();
    values
}

#[test]
fn a_new_cluster_starts_with_all_its_peers() {
    let mut world = World::new(&[""]);
    let template = "{{ instance.index }} {{ start }} {{ peers|map(attribute='name')|join(',') }}";
    let keys = json!({"env": {"A": {"template": template}}, "placement": {"spread": "agent"}});
    world.define(&keys, false).unwrap();
    assert_eq!(launched(&mut world), [""; 0]);
    world.add_agent("", plain(AGENT));
    assert_eq!(launched(&mut world), ["0 bootstrap db-0,db-1", "1 bootstrap db-0,db-1"]);
}

#[test]
fn a_failed_template_holds_back_only_its_instance() {
    let mut world = World::new(&[""]);
    world.define(&json!({"env": {"A": {"template": "{{ 6 // instance.index }}"}}}), false).unwrap();
    assert_eq!(launched(&mut world), ["6"]);
    let reason = world.status()["instances"][0]["reason"].to_string();
    assert!(reason.contains("line 1 of the template in env.A: invalid operation"), "{reason}");
}

#[test]
fn history_starts_with_the_definition_of_an_earlier_level_and_is_bounded() {
    let mut world = World::at_level(level::SERVICES, &[]);
    let numbers = |world: &World| {
        Vec::from_iter(world.state.service("db").unwrap().history.iter().map(|it| it.number))
    };
    world.define(&json!({}), false).unwrap();
    assert!(numbers(&world).is_empty());
    world.apply(CommandKind::RaiseLevel { level: level::DATABASE_KEYS });
    for keys in [json!({"instances": 3}), json!({"instances": 3, "command": "new"})] {
        world.define(&keys, false).unwrap();
        world.define(&keys, false).unwrap();
    }
    world.request(ServiceAction::Scale { instances: 5 }).unwrap();
    assert_eq!(numbers(&world), [1, 2, 3]);
    let instances = |number| Some(world.state.service("db")?.reverted_to(number)?.instances);
    assert_eq!([1, 2, 4].map(instances), [Some(2), Some(5), None]);
    for (bytes, kept) in [(1, 6..=15), (60_000, 23..=27)] {
        for more in 0..12 {
            let keys = json!({"instances": 0, "command": "x".repeat(bytes + more)});
            world.define(&keys, false).unwrap();
        }
        assert_eq!(numbers(&world), Vec::from_iter(kept));
    }
}

#[test]
fn an_edit_applies_only_to_the_definition_that_it_is_based_on() {
    let digest = |world: &World| world.state.service("db").unwrap().definition_digest();
    let edit = |digest: &str| ServiceAction::Apply {
        definition: Box::new(crate::file::parse(&file(&json!({"command": "b"}))).unwrap()),
        allows_data_loss: false,
        based_on: Some(digest.to_owned()),
    };
    let mut world = World::new(&["", ""]);
    world.deploy(&json!({"instances": 2}));
    let before_scaling = digest(&world);
    world.request(ServiceAction::Scale { instances: 1 }).unwrap();
    assert!(world.request(edit(&before_scaling)).unwrap_err().contains("older revision"));

    let newest = digest(&world);
    world.request(ServiceAction::Restart { instance: None }).unwrap();
    world.request(edit(&newest)).unwrap();
    assert!(world.request(edit(&newest)).unwrap_err().contains("older revision"));

    let before_deletion = digest(&world);
    world.request(ServiceAction::Delete { deletes_volumes: false }).unwrap();
    assert!(world.request(edit(&before_deletion)).unwrap_err().contains("does not exist"));
}

#[test]
fn templates_read_attributes_resources_and_volumes() {
    let mut world = World::new(&["rack:a", "rack:b"]);
    let template = "{{ instance.attributes.rack }}/\
                    {{ peers|join('', attribute='attributes.rack') }} \
                    {{ instance.zone|default('-') }} {{ resources.cpus }} {{ resources.mem // 2 }} \
                    {{ volumes.data.size }} {{ volumes.data.path }}";
    let keys =
        json!({"env": {"A": {"template": template}}, "resources": {"cpus": 0.5, "mem": 512}});
    world.define(&keys, false).unwrap();
    let expected = ["a", "b"].map(|it| format!("{it}/ab - 0.5 256 64 @HOLDFAST_VOLUME_DATA@"));
    assert_eq!(launched(&mut world), expected);
}

#[test]
fn an_update_that_adds_ports_starts_instances_with_those_of_all_peers() {
    let mut world = World::new(&["", ""]);
    world.deploy(&json!({"wait_for_peers": true}));
    let ports = json!({"main": "any", "new": "any", "fixed": 150});
    world.define(&json!({"wait_for_peers": true, "ports": ports}), false).unwrap();
    let launch = (0..10).find_map(|_| {
        let accepts = world.plan().accepts;
        world.run_passes(1);
        accepts.into_iter().flat_map(|it| it.launches).next()
    });
    let environment = launch.unwrap().environment;
    for variable in ["HOLDFAST_PEERS_NEW", "HOLDFAST_PEERS_FIXED"] {
        assert_eq!(environment[variable].split(',').count(), 2, "{environment:?}");
    }
}
