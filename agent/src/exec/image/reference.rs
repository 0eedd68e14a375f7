//! Parses image names of the form `[host[:port]/]path[:tag][@sha256:digest]`.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::config::images::{DOCKER_HUB, canonical_registry};
use crate::exec::fetch::is_sha256;

/// Docker's limits.
const NAME_BYTES_MAX: usize = 255;
const TAG_BYTES_MAX: usize = 128;

/// A fully qualified image name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Reference {
    pub(super) registry: String,
    path: String,
    tag: String,
    /// The hexadecimal digest, which takes precedence over the tag.
    pub(super) digest: Option<String>,
}

impl Reference {
    pub(super) fn parse(text: &str, default_registry: &str) -> Result<Self, &'static str> {
        if text.contains("://") {
            return Err("a name has no scheme; write HOST/NAME:TAG");
        }
        let (name, digest) = match text.split_once('@') {
            None => (text, None),
            Some((name, digest)) => {
                let digest = digest.strip_prefix("sha256:").filter(|hex| is_sha256(hex));
                (name, Some(digest.ok_or("a digest is 'sha256:' and 64 hexadecimal digits")?))
            }
        };
        let tagged = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
        let (name, tag) = tagged.unwrap_or((name, "latest"));
        let (registry, path) = match name.split_once('/') {
            Some((host, path)) if looks_like_host(host) => {
                (canonical_registry(host).ok_or("the registry is not HOST[:PORT]")?, path)
            }
            _ => (default_registry.to_owned(), name),
        };
        if name.len() > NAME_BYTES_MAX || !path.split('/').all(is_path_component) {
            return Err("a name has at most 255 lowercase letters, digits and separators (/._-)");
        }
        let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let is_tag =
            tag.starts_with(is_word) && tag.chars().all(|c| is_word(c) || ".-".contains(c));
        if !is_tag || tag.len() > TAG_BYTES_MAX {
            return Err("a tag has 1 to 128 letters, digits and separators (._-)");
        }
        let is_official = registry == DOCKER_HUB && !path.contains('/');
        let path = if is_official { format!("library/{path}") } else { path.to_owned() };
        Ok(Self { registry, path, tag: tag.to_owned(), digest: digest.map(str::to_owned) })
    }

    /// Returns the name without tag and digest.
    pub(super) fn repository(&self) -> String {
        format!("{}/{}", self.registry, self.path)
    }

    /// Adds the port to a host such as `registry`, which skopeo would take for a Docker Hub user.
    pub(super) fn qualified(mut self, default_port: u16) -> Self {
        if !looks_like_host(&self.registry) {
            self.registry = format!("{}:{default_port}", self.registry);
        }
        self
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.digest {
            Some(digest) => write!(f, "{}@sha256:{digest}", self.repository()),
            None => write!(f, "{}:{}", self.repository(), self.tag),
        }
    }
}

fn looks_like_host(text: &str) -> bool {
    text.contains(['.', ':']) || text == "localhost"
}

fn is_path_component(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    text.starts_with(is_plain)
        && text.ends_with(is_plain)
        && text.chars().all(|c| is_plain(c) || "._-".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_qualified_as_docker_does() {
        let digest = format!("@sha256:{}", "0".repeat(64));
        let (pinned, pinned_in_full) = (format!("a:1{digest}"), format!("h:5000/a{digest}"));
        let cases = [
            ("redis", DOCKER_HUB, "docker.io/library/redis:latest"),
            ("team/app:1.2", DOCKER_HUB, "docker.io/team/app:1.2"),
            ("index.docker.io/redis:7", "h:5000", "docker.io/library/redis:7"),
            ("redis:7", "h:5000", "h:5000/redis:7"),
            ("redis:7", "mirror", "mirror:443/redis:7"),
            ("localhost/a/b", DOCKER_HUB, "localhost/a/b:latest"),
            ("127.0.0.1:5000/a", DOCKER_HUB, "127.0.0.1:5000/a:latest"),
            (&pinned, "h:5000", &pinned_in_full),
        ];
        for (text, registry, expected) in cases {
            let reference = Reference::parse(text, registry).unwrap().qualified(443);
            assert_eq!(reference.to_string(), expected);
        }
    }

    #[test]
    fn invalid_names_are_refused() {
        let names = ["", "Redis", "-x", "a b", "a/../b", "a:", "a:-1", "a@md5:0", "h:x/a", "x://a"];
        for text in names {
            assert!(Reference::parse(text, "h:5000").is_err(), "{text}");
        }
    }
}
