//! Translates the image of a `ContainerInfo` into a plan for a supervisor.
//!
//! The credential is the first that matches among `image.docker.config`, `image.docker.credential`
//! and `--docker-config`. In a `config.json`, the key is a registry or a prefix of the repository,
//! and the longest match wins.

use std::path::PathBuf;
use std::time::Duration;

use proto::mesos::v1;
use resources::types::truncate;
use serde::{Deserialize, Serialize};

use super::reference::Reference;
use crate::config::images::{DockerConfig, ImageConfig, RegistryCredential};

/// An image to provide. The plan may hold a registry credential.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ImagePlan {
    pub(super) reference: Reference,
    pub(super) credential: Option<RegistryCredential>,
    /// Whether plain HTTP and unverified certificates are allowed.
    pub(super) is_insecure: bool,
    /// Whether to ask the registry even if the name is in the store.
    pub(super) is_forced: bool,
    pub(super) store_dir: PathBuf,
    pub(super) timeout: Duration,
}

/// Plans the image of a container, if it has one. The error is for the framework.
pub(crate) fn plan(
    container: &v1::ContainerInfo,
    config: &ImageConfig,
) -> Result<Option<ImagePlan>, String> {
    let (name, own, is_forced) = if container.r#type() == v1::container_info::Type::Docker {
        let docker = container.docker.as_ref().ok_or("'container.docker' is missing")?;
        (&docker.image, None, docker.force_pull_image())
    } else if let Some(image) = container.mesos.as_ref().and_then(|mesos| mesos.image.as_ref()) {
        let docker = docker_image(image)?;
        (&docker.name, Some(docker), !image.cached())
    } else {
        return Ok(None);
    };
    let reference = parse(name, config)?;
    let repository = reference.repository();
    let own = own.map(|docker| own_credential(docker, &repository)).transpose()?.flatten();
    Ok(Some(ImagePlan {
        credential: own.or_else(|| config.credentials.find(&repository).cloned()),
        is_insecure: config.is_insecure(&reference.registry),
        reference: qualify(reference, config),
        is_forced,
        store_dir: config.store_dir.clone(),
        timeout: config.pull_timeout,
    }))
}

/// Returns the reference under which the store knows an image name.
pub(super) fn resolve(name: &str, config: &ImageConfig) -> Result<Reference, String> {
    Ok(qualify(parse(name, config)?, config))
}

fn parse(name: &str, config: &ImageConfig) -> Result<Reference, String> {
    Reference::parse(name, &config.default_registry)
        .map_err(|reason| format!("invalid image name '{}': {reason}", truncate::text(name)))
}

fn qualify(reference: Reference, config: &ImageConfig) -> Reference {
    let port = if config.is_insecure(&reference.registry) { 80 } else { 443 };
    reference.qualified(port)
}

pub(super) fn docker_image(image: &v1::Image) -> Result<&v1::image::Docker, String> {
    if image.r#type() != v1::image::Type::Docker {
        return Err("'image.type' APPC is not supported; use DOCKER".to_owned());
    }
    image.docker.as_ref().ok_or_else(|| "'image.docker' is missing".to_owned())
}

/// Returns the credential for a repository that comes with the image.
fn own_credential(
    docker: &v1::image::Docker,
    repository: &str,
) -> Result<Option<RegistryCredential>, String> {
    if let Some(secret) = &docker.config {
        let value = secret.value.as_ref();
        let value = value.ok_or("'image.docker.config': only secrets by value are supported")?;
        let config = DockerConfig::parse(&value.data)
            .map_err(|reason| format!("'image.docker.config': {reason}"))?;
        if let Some(credential) = config.find(repository) {
            return Ok(Some(credential.clone()));
        }
    }
    Ok(docker.credential.as_ref().map(|it| RegistryCredential::basic(&it.principal, it.secret())))
}
