//! Constructors of the operations of an ACCEPT, and of the resources that they take.

use proto::mesos::v1::offer::Operation;
use proto::mesos::v1::offer::operation::{self, Type};
use proto::mesos::v1::resource::{DiskInfo, disk_info};
use proto::mesos::v1::{self, Resource, TaskInfo, value};

fn plain(kind: Type) -> Operation {
    Operation { r#type: Some(kind.into()), ..Operation::default() }
}

/// An unreserved amount, such as of `cpus`.
pub fn scalar(name: &str, value: f64) -> Resource {
    let (r#type, scalar) = (value::Type::Scalar.into(), Some(value::Scalar { value }));
    Resource { name: name.to_owned(), r#type, scalar, ..Resource::default() }
}

/// A volume on reserved disk, for the principal that has reserved it. Tasks see it at `path`.
pub fn volume(mut disk: Resource, id: &str, path: &str) -> Resource {
    let reservation = disk.reservations.last().or(disk.reservation.as_ref());
    let principal = reservation.and_then(|it| it.principal.clone());
    let (container_path, mode) = (path.to_owned(), v1::volume::Mode::Rw.into());
    let info = disk.disk.get_or_insert_default();
    info.persistence = Some(disk_info::Persistence { id: id.to_owned(), principal });
    info.volume = Some(v1::Volume { container_path, mode, ..v1::Volume::default() });
    disk
}

/// Reserves resources, which are given with their new reservation.
pub fn reserve(resources: Vec<Resource>) -> Operation {
    let reserve = Some(operation::Reserve { resources, source: Vec::new() });
    Operation { reserve, ..plain(Type::Reserve) }
}

/// Unreserves resources. A volume among them stands for the disk that its DESTROY leaves.
pub fn unreserve(mut resources: Vec<Resource>) -> Operation {
    for resource in &mut resources {
        let source = resource.disk.take().and_then(|disk| disk.source);
        let disk = source.map(|it| DiskInfo { source: Some(it), ..DiskInfo::default() });
        (resource.disk, resource.shared) = (disk.map(Box::new), None);
    }
    Operation { unreserve: Some(operation::Unreserve { resources }), ..plain(Type::Unreserve) }
}

/// Creates volumes.
pub fn create(volumes: Vec<Resource>) -> Operation {
    Operation { create: Some(operation::Create { volumes }), ..plain(Type::Create) }
}

/// Destroys volumes with their data.
pub fn destroy(volumes: Vec<Resource>) -> Operation {
    Operation { destroy: Some(operation::Destroy { volumes }), ..plain(Type::Destroy) }
}

/// Adds disk of the same reservation to a volume. The result comes in a later offer.
pub fn grow(volume: Resource, addition: Resource) -> Operation {
    let grow_volume = Some(Box::new(operation::GrowVolume { volume, addition }));
    Operation { grow_volume, ..plain(Type::GrowVolume) }
}

/// Launches tasks.
pub fn launch(task_infos: Vec<TaskInfo>) -> Operation {
    Operation { launch: Some(operation::Launch { task_infos }), ..plain(Type::Launch) }
}
