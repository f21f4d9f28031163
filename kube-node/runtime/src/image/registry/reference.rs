//! Parses and validates image references.

use kube_node_seam::image_name::repository;
use kube_node_seam::{Error, Result};

/// The maximum length of a registry or repository name, in bytes.
const MAX_NAME_LEN: usize = 255;
/// The maximum length of a tag.
const MAX_TAG_LEN: usize = 128;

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
        let full_repository = repository(normalized);
        let rest = normalized.get(full_repository.len()..).unwrap_or_default();
        let target = rest.strip_prefix(['@', ':']).unwrap_or_default();
        let is_target = if rest.starts_with('@') { is_digest(target) } else { is_tag(target) };
        match full_repository.split_once('/') {
            Some((registry, path)) if is_registry(registry) && is_repository(path) && is_target => Ok(Self {
                registry: registry.to_owned(),
                repository: path.to_owned(),
                target: target.to_owned(),
            }),
            _ => Err(Error::Invalid(format!(
                "couldn't parse image name {normalized:?}: invalid reference format"
            ))),
        }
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

/// Returns the host part of `host:port`, keeping IPv6 brackets.
pub(super) fn host_of(authority: &str) -> &str {
    match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    }
}

/// Returns whether a host is `localhost`, `127.0.0.1` or `[::1]`.
pub(super) fn is_localhost(host: &str) -> bool {
    matches!(host, "localhost" | "127.0.0.1" | "[::1]")
}

pub(super) fn is_registry(text: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-:[]".contains(&byte);
    !text.is_empty() && text.len() <= MAX_NAME_LEN && text.bytes().all(plain)
}

/// Validates a repository path: slash-separated components of lowercase alphanumerics joined by `.`, `_`,
/// `__` or dashes.
fn is_repository(text: &str) -> bool {
    let lower = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let is_part = |part: &str| {
        let ends = [part.bytes().next(), part.bytes().next_back()];
        ends.into_iter().all(|end| end.is_some_and(lower))
            && part.bytes().all(|byte| lower(byte) || b"._-".contains(&byte))
            && !part.contains("..")
    };
    text.len() <= MAX_NAME_LEN && text.split('/').all(is_part)
}

fn is_tag(text: &str) -> bool {
    let word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    text.bytes().next().is_some_and(word)
        && text.len() <= MAX_TAG_LEN
        && text.bytes().all(|byte| word(byte) || b".-".contains(&byte))
}

pub(crate) fn is_digest(text: &str) -> bool {
    super::digest::DigestVerifier::for_digest(text).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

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
            let at = super::super::RegistryEndpoint::from_reference(&found);
            let url = at.url(at.is_secure.unwrap_or_default(), "manifests", found.target());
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
