//! Builds consecutively numbered orders for the fixture's disk.

use agent_protocol::message::Order;
use resources::operation::Operation;
use resources::resource::value::{Scalar, Value};
use resources::resource::{
    Disk, Labels, Persistence, Reservation, ReservationKind, Resource, VolumeMode, VolumeMount,
};
use resources::types::id::{OperationId, Principal, Seq};
use resources::types::role::Role;

use super::Fixture;

impl Fixture {
    fn disk(&self, mb: i64) -> Resource {
        let config = self.config(&[]);
        let mut disk = config.resources.iter().find(|r| r.name == "disk").unwrap().clone();
        disk.value = Value::Scalar(Scalar::from_milli(mb * 1_000));
        disk
    }
    pub(crate) fn reserved(&self, mb: i64) -> Resource {
        self.disk(mb).push_reservation(Reservation {
            kind: ReservationKind::Dynamic,
            role: Role::parse("ads").unwrap(),
            principal: Some(Principal::new("ops")),
            labels: Labels::default(),
        })
    }
    pub(crate) fn volume(&self, id: &str, mb: i64) -> Resource {
        let mut volume = self.reserved(mb);
        let source = volume.disk_source().cloned().map(Box::new);
        let disk = Disk {
            source,
            persistence: Some(Persistence { id: id.parse().unwrap(), principal: None }),
            volume: Some(VolumeMount { container_path: "data".to_owned(), mode: VolumeMode::Rw }),
        };
        volume.disk = Some(disk.into());
        volume
    }

    pub(crate) fn order(&mut self, operation: Operation) -> Order {
        let seq = Seq(self.next_seq);
        self.next_seq += 1;
        Order::new(seq, OperationId::parse(format!("o{seq}")).unwrap(), operation)
    }
    pub(crate) fn reserve(&mut self, mb: i64) -> Order {
        let resources = vec![self.reserved(mb)];
        self.order(Operation::Reserve { resources, source: Vec::new() })
    }
    pub(crate) fn unreserve(&mut self, mb: i64) -> Order {
        let resources = vec![self.reserved(mb)];
        self.order(Operation::Unreserve { resources })
    }
    pub(crate) fn create(&mut self, volumes: &[(&str, i64)]) -> Order {
        let volumes = volumes.iter().map(|(id, mb)| self.volume(id, *mb)).collect();
        self.order(Operation::Create { volumes })
    }
    pub(crate) fn destroy(&mut self, volumes: &[(&str, i64)]) -> Order {
        let volumes = volumes.iter().map(|(id, mb)| self.volume(id, *mb)).collect();
        self.order(Operation::Destroy { volumes })
    }
    /// Returns a DESTROY as a move orders it, or else as an operator does.
    pub(crate) fn destroy_by(&mut self, is_job: bool, volumes: &[(&str, i64)]) -> Order {
        let order = self.destroy(volumes);
        let id = if is_job { format!("move-1-9.{}", order.seq) } else { "move-1".to_owned() };
        Order { operation_id: OperationId::parse(id).unwrap(), ..order }
    }
    pub(crate) fn grow(&mut self, id: &str, mb: i64, delta_mb: i64) -> Order {
        let (volume, addition) = (self.volume(id, mb), self.reserved(delta_mb));
        self.order(Operation::Grow { volume: volume.into(), addition: addition.into() })
    }
    pub(crate) fn shrink(&mut self, id: &str, mb: i64, delta_mb: i64) -> Order {
        let volume = self.volume(id, mb);
        let subtract = Scalar::from_milli(delta_mb * 1_000);
        self.order(Operation::Shrink { volume: volume.into(), subtract })
    }
}
