//! Tests offer creation in a cluster with more agents than fit into one slice.

use std::collections::BTreeMap;

use agent_protocol::message::{AgentInfo, Registration};
use resources::format::parse::resources_text;
use resources::task::framework::FrameworkInfo;
use resources::types::id::{CheckpointId, LogIndex, Seq};
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;

use super::*;
use crate::state::Moment;
use crate::state::command::{Command, CommandKind, SourceAddr, Subscription};

struct Cluster {
    state: State,
    index: u64,
    offers: Offers,
    framework_id: FrameworkId,
}

impl Cluster {
    /// Creates a cluster with this many live agents and one framework.
    fn new(agents: usize) -> Self {
        let framework_id = FrameworkId::parse("c-0000").unwrap();
        let offers = Offers::new(Settings::default(), None);
        let mut cluster = Self { state: State::default(), index: 0, offers, framework_id };
        cluster.apply(CommandKind::FormCluster { cluster_id: ClusterId::parse("c").unwrap() });
        for number in 0..agents {
            cluster.apply(CommandKind::RegisterAgent(Box::new(registration(number))));
        }
        let info = FrameworkInfo {
            name: "f".to_owned(),
            user: "u".to_owned(),
            principal: None,
            roles: [Role::parse("ads").unwrap()].into(),
            capabilities: BTreeSet::new(),
            failover_timeout: Duration::ZERO,
            checkpoint: false,
            hostname: String::new(),
            min_allocatable: BTreeMap::new(),
            wire: RawMessage::default(),
        };
        let (suppressed, constraints) = (BTreeSet::new(), RawMessage::default());
        let subscription = Box::new(Subscription { info, suppressed, constraints });
        cluster.apply(CommandKind::Subscribe { framework_id: None, subscription });

        let (state, offers) = (&cluster.state, &mut cluster.offers);
        offers.become_leader(state, Term(1), Timestamp::default());
        while offers.is_rebuilding() {
            offers.rebuild(state);
        }
        for agent in state.counted_agents() {
            assert!(offers.agent_changed(state, &agent.id, true).is_empty());
        }
        offers.framework_connected(state, state.frameworks().next().unwrap());
        cluster
    }

    fn apply(&mut self, kind: CommandKind) {
        self.index += 1;
        let at = Timestamp::from_nanos(self.index);
        let now = Moment { index: LogIndex(self.index), clock: at, wall: at };
        let source = SourceAddr("test".into());
        let (principal, key, if_versions) = (None, None, BTreeMap::new());
        self.state
            .apply(now, &Command { principal, source, key, if_versions, kind, details: None });
    }

    /// Runs one slice and returns the number of offers created.
    fn run(&mut self) -> usize {
        let created = self.offers.run_cycle(&self.state, Timestamp::default());
        created.iter().map(|(_, offers)| offers.len()).sum()
    }
}

fn registration(number: usize) -> Registration {
    let declared = resources_text("cpus:4;mem:1024", &Role::star()).unwrap();
    Registration {
        copies: Vec::new(),
        checkpoint_id: CheckpointId::parse(format!("w{number}")).unwrap(),
        boot_counter: 1,
        process_nonce: None,
        seen_version: None,
        ahead_of: None,
        transfer_scheme: None,
        features: Default::default(),
        imported: None,
        agent_id: None,
        fence: None,
        info: AgentInfo {
            hostname: format!("h{number}"),
            host: format!("h{number}"),
            port: 5051,
            version: "0.1.0".to_owned(),
            attributes: Vec::new(),
            resources: declared.iter().cloned().collect(),
            shortfall: Vec::new(),
            domain: None,
        },
        applied_seq: Seq(0),
        resources_digest: declared.digest(),
        settled: Vec::new(),
        unavailable: Vec::new(),
        unavailable_bits: Vec::new(),
        failed_disks: Vec::new(),
        tasks: Vec::new(),
        executors: Vec::new(),
    }
}

/// A leader with many agents must stay responsive while it offers them all.
#[test]
fn offers_are_created_in_slices() {
    let mut cluster = Cluster::new(OFFERS_PER_SLICE + 10);
    assert_eq!(cluster.run(), OFFERS_PER_SLICE);
    assert!(cluster.offers.is_cycle_due(Timestamp::default()), "the rest is due at once");
    assert_eq!(cluster.run(), 10);
    assert_eq!(cluster.run(), 0);
    assert!(!cluster.offers.is_cycle_due(Timestamp::default()));
    assert_eq!(cluster.offers.all().len(), OFFERS_PER_SLICE + 10, "one offer per agent");
}

#[test]
fn disconnects_release_pending_allocations() {
    let mut cluster = Cluster::new(OFFERS_PER_SLICE + 10);
    cluster.run();
    let pending_agent = cluster.offers.pending[0].parts[0].agent_id.clone();
    assert!(cluster.offers.agent_changed(&cluster.state, &pending_agent, false).is_empty());
    assert_eq!(cluster.run(), 9);

    let mut cluster = Cluster::new(OFFERS_PER_SLICE + 10);
    cluster.run();
    let framework_id = cluster.framework_id.clone();
    assert_eq!(cluster.offers.framework_disconnected(&framework_id).len(), OFFERS_PER_SLICE);
    assert_eq!(cluster.run(), 0);
    let framework = cluster.state.framework(&framework_id).unwrap();
    cluster.offers.framework_connected(&cluster.state, framework);
    assert_eq!(cluster.run() + cluster.run(), OFFERS_PER_SLICE + 10, "everything was released");
}
