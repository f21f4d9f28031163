//! The image references that a registry can be asked for.

use kube_api_values::image_reference::{Reference, is_registry};
use kube_node_seam::{Error, Result};

use super::is_digest;

/// The maximum length of a registry or repository name, in bytes.
pub(super) const MAX_NAME_LEN: usize = 255;

/// A fully qualified image reference, split into registry, repository, and tag or digest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ImageReference {
    registry: String,
    repository: String,
    target: String,
}

impl ImageReference {
    /// Parses a [normalized](kube_node_seam::image_name::normalize) image name.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] for a malformed reference. Validation is strict because the parts end up in
    /// request paths.
    pub(crate) fn parse(normalized: &str) -> Result<Self> {
        Self::from_parts(&Reference::split(normalized)).ok_or_else(|| {
            Error::Invalid(format!("couldn't parse image name {normalized:?}: invalid reference format"))
        })
    }

    fn from_parts(parts: &Reference<'_>) -> Option<Self> {
        let (registry, repository) = parts.name.split_once('/')?;
        let is_too_long = registry.len() > MAX_NAME_LEN || repository.len() > MAX_NAME_LEN;
        if is_too_long || !parts.is_valid() || !is_registry(registry) {
            return None;
        }

        // The grammar allows any digest algorithm, but a pull must be able to verify it.
        let target = match (parts.tag, parts.digest) {
            (Some(tag), None) => tag,
            (None, Some(digest)) if is_digest(digest) => digest,
            _ => return None,
        };
        Some(Self {
            registry: registry.to_owned(),
            repository: repository.to_owned(),
            target: target.to_owned(),
        })
    }

    /// Returns the registry's host and port, as written in the reference.
    pub(crate) fn registry(&self) -> &str {
        &self.registry
    }

    /// Returns the repository path within the registry.
    pub(super) fn repository(&self) -> &str {
        &self.repository
    }

    /// Returns the tag or digest.
    pub(super) fn target(&self) -> &str {
        &self.target
    }

    /// Returns whether the reference uses a digest rather than a tag.
    pub(super) fn has_digest(&self) -> bool {
        self.target.contains(':')
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::registry::endpoint::{RegistryEndpoint, Resource};

    #[test]
    fn image_reference_maps_to_manifest_url() {
        let digest = format!("sha256:{}", "0".repeat(64));
        for (name, origin, repository, target) in [
            ("docker.io/library/nginx:1", "https://registry-1.docker.io", "library/nginx", "1"),
            ("localhost:5000/a/b:latest", "http://localhost:5000", "a/b", "latest"),
            ("127.0.0.1:5000/a:x", "http://127.0.0.1:5000", "a", "x"),
            ("127.0.0.2:5000/a:x", "https://127.0.0.2:5000", "a", "x"),
            ("[::1]:5000/a:x", "http://[::1]:5000", "a", "x"),
            ("[::1]/a:x", "http://[::1]", "a", "x"),
            (&format!("ghcr.io/a@{digest}"), "https://ghcr.io", "a", &digest),
        ] {
            let found = ImageReference::parse(name).expect(name);
            let at = RegistryEndpoint::from_reference(&found);
            let url = at.url(at.is_secure.unwrap_or_default(), Resource::Manifest(found.target()));
            assert_eq!(url, format!("{origin}/v2/{repository}/manifests/{target}"));
            assert_eq!(found.has_digest(), name.contains('@'));
        }
    }

    #[test]
    fn invalid_image_reference_is_rejected() {
        for name in [
            "docker.io/library/Nginx:1",
            "docker.io/library/../x:1",
            "docker.io/a?b:1",
            "docker.io/a b:1",
            "docker.io//a:1",
            "a@b/c:1",
            "docker.io/library/x:",
            "docker.io/library/x:a/b",
            "docker.io/library/x@sha256:12",
            "docker.io/library/x@md5:00000000000000000000000000000000",
        ] {
            assert!(matches!(ImageReference::parse(name), Err(Error::Invalid(_))), "{name}");
        }
    }
}
