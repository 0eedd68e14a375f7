//! Translates persistent volumes and the volumes of a `ContainerInfo` into plans.
//!
//! A sandbox path that leads into an earlier volume is resolved here to that volume's directory.
//! Frameworks use this to show a persistent volume at an absolute path, or to a whole pod.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Component, Path, PathBuf};

use proto::mesos::v1;
use proto::mesos::v1::volume::source::{self, sandbox_path};
use resources::resource::{Label, Resource, VolumeMode};
use resources::task::volume_paths::{self, LASTING_PATHS};

use super::context::LaunchContext;
use crate::exec::isolation::mounts::{MountPlan, Source, VolumePlan};
use crate::exec::volumes::access::group_of;

/// Maximum number of volumes of one process. Each holds a descriptor while it is mounted.
const VOLUMES_MAX: usize = 256;

/// The volumes of one sandbox.
#[derive(Debug, Clone, Default)]
pub(super) struct Layout {
    sandbox: PathBuf,
    /// Whole directories under a single name, which every version of the supervisor can place.
    pub(super) volumes: Vec<VolumePlan>,
    /// All others.
    pub(super) mounts: Vec<MountPlan>,
    /// The lasting paths of a service's volumes, by variable.
    pub(super) paths: BTreeMap<String, String>,
}

impl Layout {
    /// Plans the persistent volumes. Those in `unshared` may change their owner.
    pub(super) fn new(
        context: &LaunchContext,
        sandbox: &Path,
        resources: &[Resource],
        unshared: &[Resource],
    ) -> Result<Self, String> {
        let mut volumes = Vec::new();
        for resource in resources.iter().filter(|resource| resource.is_persistent_volume()) {
            let plan = persistent(context, resource, sandbox, unshared.contains(resource))?;
            let hands_over_files =
                is_of_service(resource) || volume_name(resource, resources).is_some();
            volumes.extend(plan.map(|plan| VolumePlan { hands_over_files, ..plan }));
        }
        Ok(Self { sandbox: sandbox.to_owned(), volumes, ..Self::default() })
    }

    /// Adds the volumes of a container. A task of a group has its executor as `parent`, and also
    /// gets the executor's volumes at absolute paths.
    pub(super) fn with_container(
        mut self,
        container: Option<&v1::ContainerInfo>,
        parent: Option<&Self>,
    ) -> Result<Self, String> {
        let volumes = container.map_or(&[][..], |container| &container.volumes);
        let count = self.volumes.len() + volumes.len();
        if count > VOLUMES_MAX {
            return Err(format!("the task has {count} volumes, more than {VOLUMES_MAX}"));
        }
        for volume in volumes {
            let fail = |reason| format!("volume '{}': {reason}", volume.container_path);
            self.add(volume, parent).map_err(fail)?;
        }
        let inherited = parent.into_iter().flat_map(|parent| &parent.mounts);
        for mount in inherited.filter(|mount| mount.target.is_absolute()) {
            if self.all().all(|own| own.target != mount.target) {
                self.mounts.push(mount.clone());
            }
        }
        Ok(self)
    }

    /// Gives each volume of a service a path that the next task has too, although its sandbox is
    /// another. Some databases store the path of their files.
    pub(super) fn with_lasting_paths(mut self, resources: &[Resource], has_mounts: bool) -> Self {
        for resource in resources {
            let mount = resource.disk.as_ref().and_then(|disk| disk.volume.as_ref());
            let Some((name, mount)) = volume_name(resource, resources).zip(mount) else { continue };
            let target = self.sandbox.join(&mount.container_path);
            let Some(volume) = self.volumes.iter_mut().find(|it| it.target == target) else {
                continue;
            };
            let mut own = self.mounts.iter().filter(|it| it.target.is_absolute());
            let path = match own.find(|it| it.shows(volume)) {
                Some(own) => own.target.clone(),
                None if !has_mounts => volume.source.clone(),
                // A host with a read-only `/run` must still run the task.
                None if fs::create_dir_all(LASTING_PATHS).is_err() => continue,
                None => volume.lasting_path.insert(Path::new(LASTING_PATHS).join(name)).clone(),
            };
            self.paths.insert(volume_paths::variable(name), path.display().to_string());
        }
        self
    }

    fn all(&self) -> impl Iterator<Item = MountPlan> {
        self.volumes.iter().map(MountPlan::from).chain(self.mounts.iter().cloned())
    }

    fn add(&mut self, volume: &v1::Volume, parent: Option<&Self>) -> Result<(), String> {
        let target = normalized(&volume.container_path)?;
        let target = target.strip_prefix(&self.sandbox).unwrap_or(&target).to_owned();
        if target.file_name().is_none() {
            return Err("the container path must not be the root or the sandbox itself".to_owned());
        }
        let (source, is_source_read_only) = self.source(volume, parent)?;
        let is_read_only = is_source_read_only || volume.mode() == v1::volume::Mode::Ro;
        let mount = MountPlan { source, target, is_read_only };
        match self.all().find(|other| other.target == mount.target) {
            Some(other) if other == mount => return Ok(()),
            Some(_) => return Err("another volume has the same container path".to_owned()),
            None => {}
        }
        match mount.source {
            Source::Path { base, beneath, is_host: true, .. }
                if beneath.as_os_str().is_empty() && is_single_name(&mount.target) =>
            {
                self.volumes.push(VolumePlan {
                    source: base,
                    target: self.sandbox.join(mount.target),
                    is_read_only,
                    changes_owner: false,
                    group: None,
                    is_host_path: true,
                    hands_over_files: false,
                    lasting_path: None,
                });
            }
            source => self.mounts.push(MountPlan { source, target: mount.target, is_read_only }),
        }
        Ok(())
    }

    /// Returns the source of a volume, and whether it lies in a read-only one.
    fn source(&self, volume: &v1::Volume, parent: Option<&Self>) -> Result<(Source, bool), String> {
        let on_host = |path: &str| {
            let (base, beneath) = (PathBuf::from(path), PathBuf::new());
            (Source::Path { base, beneath, is_host: true, is_created: false }, false)
        };
        let config = match (&volume.host_path, &volume.source) {
            (Some(path), _) if path.starts_with('/') => return Ok(on_host(path)),
            // As in Mesos, a relative host path is a path in the sandbox.
            (Some(path), _) => return Ok(self.resolve(&normalized(path)?)),
            (None, config) => config.as_ref().ok_or("it has no source")?,
        };
        match (config.r#type(), &config.host_path, &config.sandbox_path, &config.secret) {
            (source::Type::HostPath, Some(host), ..) if host.path.starts_with('/') => {
                Ok(on_host(&host.path))
            }
            (source::Type::HostPath, ..) => Err("the host path must be absolute".to_owned()),
            (source::Type::SandboxPath, _, Some(config), _) => {
                let path = normalized(&config.path)?;
                if config.r#type() != sandbox_path::Type::Parent {
                    return Ok(self.resolve(&path));
                }
                let parent = parent.ok_or("only a task of a group has a PARENT sandbox")?;
                // Mesos places the persistent volumes of a task in its executor's sandbox.
                let own = self.volumes.iter().filter(|it| !it.is_host_path).map(MountPlan::from);
                Ok(find(own, &path).unwrap_or_else(|| parent.resolve(&path)))
            }
            (source::Type::Secret, .., Some(v1::Secret { value: Some(value), .. })) => {
                Ok((Source::Secret(value.data.to_vec()), false))
            }
            _ => Err("its source is not supported".to_owned()),
        }
    }

    /// Returns the directory of the volume that a path leads into, and the rest of the path.
    pub(super) fn in_volume(&self, path: &Path) -> Option<(PathBuf, PathBuf)> {
        let (Source::Path { base, beneath, .. }, _) = find(self.all(), path)? else { return None };
        Some((base, beneath))
    }

    fn resolve(&self, path: &Path) -> (Source, bool) {
        find(self.all(), path).unwrap_or_else(|| {
            let (base, beneath) = (self.sandbox.clone(), path.to_owned());
            (Source::Path { base, beneath, is_host: false, is_created: true }, false)
        })
    }
}

/// Finds the innermost volume that a path in the sandbox leads into.
fn find(volumes: impl Iterator<Item = MountPlan>, path: &Path) -> Option<(Source, bool)> {
    let around = volumes.filter(|volume| path.starts_with(&volume.target));
    let MountPlan { mut source, target, is_read_only } =
        around.max_by_key(|volume| volume.target.components().count())?;
    if let Source::Path { beneath, is_created, .. } = &mut source {
        beneath.extend(path.strip_prefix(target).ok()?);
        *is_created &= !is_read_only;
    }
    Some((source, is_read_only))
}

/// The plan of a persistent volume; none if it has no container path.
pub(super) fn persistent(
    context: &LaunchContext,
    resource: &Resource,
    sandbox: &Path,
    changes_owner: bool,
) -> Result<Option<VolumePlan>, String> {
    let Some(mount) = resource.disk.as_ref().and_then(|disk| disk.volume.as_ref()) else {
        return Ok(None);
    };
    let source = context.volumes.path_of(resource)?;
    let name = &mount.container_path;
    if !is_single_name(Path::new(name)) {
        return Err(format!("container path '{name}' must be a single name"));
    }
    Ok(Some(VolumePlan {
        target: sandbox.join(name),
        is_read_only: mount.mode == VolumeMode::Ro,
        changes_owner,
        group: resource.shared.then(|| group_of(&source)),
        source,
        is_host_path: false,
        hands_over_files: is_of_service(resource),
        lasting_path: None,
    }))
}

fn label<'a>(resource: &'a Resource, key: &str) -> Option<&'a Label> {
    let mut all = resource.reservations.iter().flat_map(|it| it.labels.as_slice());
    all.rfind(|label| label.key.as_str() == key)
}

pub(crate) fn is_of_service(resource: &Resource) -> bool {
    label(resource, "holdfast.service").is_some()
}

/// Returns the name of a service's volume. A framework can set any label, so it is checked.
fn volume_name<'a>(volume: &'a Resource, task: &'a [Resource]) -> Option<&'a str> {
    let value = |it: &'a Resource, key: &str| label(it, key)?.value.as_deref();
    let name = if is_of_service(volume) {
        value(volume, "holdfast.volume")?
    } else {
        // A volume that the service did not make has the id `SERVICE-INDEX-NAME`.
        let own = task.iter().find(|it| is_of_service(it))?;
        let (service, index) = (value(own, "holdfast.service")?, value(own, "holdfast.instance")?);
        volume.volume_id()?.as_str().strip_prefix(&format!("{service}-{index}-"))?
    };
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    (!name.is_empty() && name.bytes().all(is_allowed)).then_some(name)
}

/// Replaces the placeholders for the paths of volumes, given a process's variables.
pub(crate) fn fill_paths(
    text: &mut String,
    variables: &BTreeMap<String, String>,
) -> Result<(), String> {
    if !volume_paths::has_placeholder(text) {
        return Ok(());
    }
    *text = volume_paths::fill(text, variables);
    if volume_paths::has_placeholder(text) {
        return Err(format!(
            "a template has changed the path of a volume with a filter, or the agent cannot create \
             {LASTING_PATHS}"
        ));
    }
    Ok(())
}

pub(crate) fn is_single_name(path: &Path) -> bool {
    let mut components = path.components();
    matches!((components.next(), components.next()), (Some(Component::Normal(_)), None))
}

/// Removes `.` and repeated slashes, and refuses `..`.
pub(super) fn normalized(text: &str) -> Result<PathBuf, String> {
    let components = Path::new(text).components().filter(|it| *it != Component::CurDir);
    let path: PathBuf = components.collect();
    if text.contains('\0') || path.components().any(|it| it == Component::ParentDir) {
        return Err(format!("the path {text:?} must contain neither '..' nor NUL"));
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(target: &str, host_path: &str) -> v1::Volume {
        v1::Volume {
            container_path: target.to_owned(),
            host_path: Some(host_path.to_owned()),
            mode: v1::volume::Mode::Rw.into(),
            ..Default::default()
        }
    }

    /// A sandbox with a read-only persistent volume at `data`.
    fn layout(volumes: Vec<v1::Volume>) -> Result<Layout, String> {
        let data = VolumePlan {
            source: "/v".into(),
            target: "/s/data".into(),
            is_read_only: true,
            changes_owner: true,
            group: None,
            is_host_path: false,
            hands_over_files: false,
            lasting_path: None,
        };
        let layout = Layout { sandbox: "/s".into(), volumes: vec![data], ..Layout::default() };
        layout.with_container(Some(&v1::ContainerInfo { volumes, ..Default::default() }), None)
    }

    #[test]
    fn a_sandbox_path_into_a_volume_resolves_to_it_and_stays_read_only() {
        let found = layout(vec![volume("/var/db", "./data/db")]).unwrap().mounts;
        let (base, beneath) = ("/v".into(), "db".into());
        let source = Source::Path { base, beneath, is_host: false, is_created: false };
        assert_eq!(found, [MountPlan { source, target: "/var/db".into(), is_read_only: true }]);
    }

    #[test]
    fn paths_that_escape_or_collide_are_refused() {
        for (target, host_path, text) in [
            ("../x", "/h", "'..'"),
            ("x", "a/../../b", "'..'"),
            ("/", "/h", "the root"),
            (".", "/h", "the sandbox itself"),
            ("/s/data", "/h", "same container path"),
        ] {
            let error = layout(vec![volume(target, host_path)]).unwrap_err();
            assert!(error.contains(text), "{target}: {error}");
        }
    }
}
