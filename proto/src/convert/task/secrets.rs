//! Removes secrets from the messages that read endpoints show.

use crate::mesos::v1;

impl v1::ContainerInfo {
    /// Removes registry credentials and the content of secret volumes.
    #[must_use]
    pub fn without_secrets(mut self) -> Self {
        let image = self.mesos.as_mut().and_then(|mesos| mesos.image.as_mut());
        if let Some(docker) = image.and_then(|image| image.docker.as_mut()) {
            docker.config = None;
            docker.credential = None;
        }
        let sources = self.volumes.iter_mut().filter_map(|volume| volume.source.as_mut());
        for secret in sources.filter_map(|source| source.secret.as_mut()) {
            secret.value = None;
        }
        self
    }
}

impl v1::ExecutorInfo {
    /// Removes the secrets of the executor's container.
    #[must_use]
    pub fn without_secrets(self) -> Self {
        Self { container: self.container.map(v1::ContainerInfo::without_secrets), ..self }
    }
}
