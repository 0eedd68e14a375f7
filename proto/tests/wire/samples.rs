//! Sample domain values that use every field of the wire format.

use std::collections::BTreeSet;

use agent_protocol::message::{AgentInfo, Fence, OrderResult, Outcome, Registration};
use resources::cluster::attribute::{Attribute, AttributeValue};
use resources::operation::Operation;
use resources::resource::stack::Stack;
use resources::resource::value::{ItemSet, Range, Ranges, Scalar, Value};
use resources::resource::{
    Disk, DiskSource, DiskSourceKind, Label, Labels, Persistence, Reservation, ReservationKind,
    Resource, VolumeMode, VolumeMount,
};
use resources::types::id::{
    AgentId, CheckpointId, ClusterId, Incarnation, OperationId, Principal, Seq, Term, VolumeId,
};
use resources::types::role::Role;

fn plain(name: &str, value: Value) -> Resource {
    Resource {
        name: name.into(),
        value,
        reservations: Stack::default(),
        disk: None,
        allocation_role: None,
        revocable: false,
        shared: false,
        provider_id: None,
    }
}

fn reservation(kind: ReservationKind, role: &str) -> Reservation {
    let label = Label { key: "k".into(), value: Some("v".into()) };
    Reservation {
        kind,
        role: Role::parse(role).unwrap(),
        principal: Some(Principal::new("ops")),
        labels: vec![label].into(),
    }
}

/// A volume on a PATH disk with everything that a resource can have.
pub(super) fn volume() -> Resource {
    let disk = Disk {
        source: Some(Box::new(DiskSource {
            kind: DiskSourceKind::Path,
            root: Some("/data".into()),
            id: Some("id".into()),
            metadata: vec![Label { key: "m".into(), value: None }].into(),
            profile: Some("fast".into()),
            vendor: Some("org".into()),
        })),
        persistence: Some(Persistence {
            id: VolumeId::parse("v1").unwrap(),
            principal: Some(Principal::new("ops")),
        }),
        volume: Some(VolumeMount { container_path: "data".into(), mode: VolumeMode::Rw }),
    };
    Resource {
        reservations: vec![reservation(ReservationKind::Dynamic, "ads")].into(),
        disk: Some(disk.into()),
        allocation_role: Some(Box::new(Role::parse("ads").unwrap())),
        revocable: true,
        shared: true,
        ..plain("disk", Value::Scalar(Scalar::from_milli(512_001)))
    }
}

pub(super) fn samples() -> Vec<Resource> {
    let ranges =
        Ranges::from_unsorted(vec![Range { begin: 1, end: 5 }, Range { begin: 7, end: u64::MAX }]);
    let items = ItemSet::from(BTreeSet::from(["b".to_owned(), "a".to_owned()]));
    let cpus = plain("cpus", Value::Scalar(Scalar::from_milli(1)));
    vec![
        cpus.clone(),
        plain("ports", Value::Ranges(ranges)),
        plain("items", Value::Set(items)),
        Resource {
            reservations: vec![Reservation {
                principal: None,
                labels: Labels::default(),
                ..reservation(ReservationKind::Static, "ads")
            }]
            .into(),
            ..cpus
        },
        volume(),
    ]
}

pub(super) fn refined() -> Resource {
    let reservations = vec![
        reservation(ReservationKind::Static, "ads"),
        reservation(ReservationKind::Dynamic, "ads/web"),
    ];
    Resource {
        reservations: reservations.into(),
        ..plain("cpus", Value::Scalar(Scalar::from_milli(2_000)))
    }
}

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::Reserve { resources: samples(), source: vec![refined()] },
        Operation::Unreserve { resources: samples() },
        Operation::Create { volumes: vec![volume()] },
        Operation::Destroy { volumes: vec![volume()] },
        Operation::Grow { volume: volume().into(), addition: refined().into() },
        Operation::Shrink { volume: volume().into(), subtract: Scalar::from_milli(1_500) },
    ]
}

pub(super) fn fence() -> Fence {
    Fence { cluster_id: ClusterId::parse("c").unwrap(), incarnation: Incarnation(1), term: Term(7) }
}

pub(super) fn registration() -> Registration {
    let result = |seq, outcome| OrderResult {
        seq: Seq(seq),
        operation_id: OperationId::parse(format!("7-{seq}")).unwrap(),
        outcome,
    };
    let attributes = [
        AttributeValue::Text("r1".into()),
        AttributeValue::Scalar(Scalar::from_milli(-1_500)),
        AttributeValue::Ranges(Ranges::from_unsorted(vec![Range { begin: 1, end: 2 }])),
    ];
    Registration {
        checkpoint_id: CheckpointId::parse("cp").unwrap(),
        boot_counter: 3,
        copies: Vec::new(),
        process_nonce: None,
        seen_version: None,
        ahead_of: None,
        transfer_scheme: None,
        features: Default::default(),
        imported: None,
        agent_id: Some(AgentId::parse("c-S0").unwrap()),
        fence: Some(fence()),
        info: AgentInfo {
            hostname: "host".into(),
            host: "127.0.0.1".into(),
            port: 5051,
            version: "0.1.0".into(),
            attributes: attributes
                .into_iter()
                .map(|value| Attribute { name: "a".into(), value })
                .collect(),
            resources: samples().into(),
            shortfall: Vec::new(),
            domain: None,
        },
        applied_seq: Seq(2),
        resources_digest: u128::MAX - 1,
        settled: vec![
            result(1, Outcome::Finished),
            result(2, Outcome::Failed { reason: "mkdir".into() }),
        ],
        unavailable: vec![volume()],
        unavailable_bits: Vec::new(),
        failed_disks: Vec::new(),
        tasks: Vec::new(),
        executors: Vec::new(),
    }
}
