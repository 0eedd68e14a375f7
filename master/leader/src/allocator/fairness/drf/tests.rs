//! Tests the DRF order of the role tree.

use super::*;

struct Fixture {
    tree: Tree,
    kinds: Kinds,
}

impl Fixture {
    fn new(clients: &[(&str, &str)]) -> Self {
        let mut fixture = Self { tree: Tree::new(), kinds: Kinds::default() };
        for (role, name) in clients {
            let client = fixture.client(role, name);
            fixture.tree.set_active(client, true);
        }
        let total = fixture.amounts("cpus:100;mem:1000");
        fixture.tree.change_total(|sum| sum.add(&total));
        fixture
    }
    fn client(&mut self, role: &str, name: &str) -> NodeId {
        let framework_id = FrameworkId::parse(name).unwrap();
        self.tree.client(&Role::parse(role).unwrap(), &framework_id)
    }
    fn amounts(&mut self, text: &str) -> Amounts {
        self.kinds.quantities(&resources::resource::quantity::Quantities::parse(text).unwrap())
    }
    fn grant(&mut self, role: &str, name: &str, text: &str) {
        self.tree.sort(&self.kinds);
        let (client, amounts) = (self.client(role, name), self.amounts(text));
        self.tree.grant(client, &amounts, &self.kinds);
    }
    #[track_caller]
    fn check(&mut self, expected: &str) {
        self.tree.sort(&self.kinds);
        let mut walk = self.tree.walk();
        let mut names = Vec::new();
        while let Some(client) = walk.next(&self.tree) {
            names.push(self.tree.nodes[client.0].name.clone());
        }
        assert_eq!(names.join(" "), expected);
    }
}

#[test]
fn ties_are_broken_by_grants_then_names() {
    let mut fixture = Fixture::new(&[("b", "F3"), ("a", "F2"), ("a", "F1")]);
    fixture.check("F1 F2 F3");
    fixture.grant("a", "F1", "");
    fixture.check("F3 F2 F1");
    fixture.grant("b", "F3", "");
    fixture.check("F2 F1 F3");
}

#[test]
fn the_dominant_kind_decides() {
    let mut fixture = Fixture::new(&[("a", "F1"), ("b", "F2"), ("c", "F3")]);
    fixture.grant("a", "F1", "cpus:10;mem:10");
    fixture.grant("b", "F2", "mem:90");
    fixture.grant("c", "F3", "cpus:1;mem:95");
    fixture.check("F2 F3 F1");
    let more = fixture.amounts("mem:100");
    fixture.tree.change_total(|sum| sum.subtract(&more));
    // With less total memory, the shares grow to 1/10, 1/10 and 95/900.
    fixture.check("F1 F2 F3");
}

#[test]
fn the_frameworks_of_a_role_compete_with_its_sub_roles() {
    let mut fixture = Fixture::new(&[("eng", "F1"), ("eng", "F2"), ("eng/db", "G"), ("ops", "H")]);
    fixture.check("F1 F2 G H");
    fixture.grant("eng", "F1", "cpus:4");
    fixture.check("H G F2 F1");
    fixture.grant("eng/db", "G", "cpus:5");
    fixture.grant("ops", "H", "cpus:10");
    // `eng` has 9 against 10 for `ops`. Within `eng`, it is 4 against 5.
    fixture.check("F2 F1 G H");
    fixture.tree.set_weight(&Role::parse("ops").unwrap(), Some(2 * WEIGHT_ONE));
    fixture.check("H F2 F1 G");
    fixture.tree.set_weight(&Role::parse("eng/db").unwrap(), Some(4 * WEIGHT_ONE));
    fixture.check("H G F2 F1");
    fixture.tree.set_weight(&Role::parse("ops").unwrap(), None);
    fixture.check("G F2 F1 H");
}

#[test]
fn inactive_frameworks_keep_their_part_of_the_sums() {
    let mut fixture = Fixture::new(&[("a", "F1"), ("a", "F2"), ("b", "G")]);
    fixture.grant("a", "F1", "cpus:4");
    let first = fixture.client("a", "F1");
    fixture.tree.set_active(first, false);
    fixture.check("G F2");
    let second = fixture.client("a", "F2");
    fixture.tree.set_active(second, false);
    fixture.check("G");
    fixture.tree.set_active(first, true);
    fixture.check("G F1");
}

#[test]
fn slots_are_reused() {
    let mut fixture = Fixture::new(&[("a/b/c", "F"), ("a", "G")]);
    let slots = fixture.tree.nodes.len();
    let role = Role::parse("a/b/c").unwrap();
    let framework_id = FrameworkId::parse("F").unwrap();
    assert!(fixture.tree.remove_client(&role, &framework_id).is_some());
    assert!(fixture.tree.role_node(&Role::parse("a/b").unwrap()).is_none());
    assert!(fixture.tree.role_node(&Role::parse("a").unwrap()).is_some());
    fixture.check("G");
    let client = fixture.client("x/y", "H");
    fixture.tree.set_active(client, true);
    assert_eq!(fixture.tree.nodes.len(), slots);
    fixture.check("G H");
}

#[test]
fn comparison_matches_traversal_order() {
    let clients = [("eng", "F1"), ("eng", "F2"), ("eng/db", "G"), ("ops", "H"), ("*", "K")];
    let mut fixture = Fixture::new(&clients);
    fixture.grant("eng", "F1", "cpus:4");
    fixture.grant("*", "K", "cpus:1");
    fixture.tree.sort(&fixture.kinds);
    let mut walk = fixture.tree.walk();
    let mut visited = Vec::new();
    while let Some(client) = walk.next(&fixture.tree) {
        visited.push(client);
    }
    let mut sorted: Vec<NodeId> = visited.iter().rev().copied().collect();
    sorted.sort_by(|left, right| fixture.tree.compare_traversal_order(*left, *right));
    assert_eq!(sorted, visited);
}
