//! Decides which images a pod may use without proving that it is allowed to pull them (KEP-2535).

use kube_node_seam::image_name::{normalize, repository};

use crate::{Error, Result};

/// The kubelet's `imagePullCredentialsVerificationPolicy`.
///
/// A pod may use an image on the node if the policy exempts the image, if the image was pulled without pod
/// credentials, or if the pod has credentials that the image was pulled with. Otherwise the image is treated
/// as absent: it is pulled again, or rejected with `imagePullPolicy: Never`. An image counts as preloaded if
/// it reached the node other than through a pull recorded by this kubelet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum VerificationPolicy {
    /// Exempts every image from credential verification.
    NeverVerify,
    /// Exempts preloaded images from credential verification.
    #[default]
    NeverVerifyPreloadedImages,
    /// Exempts preloaded images from these repositories, each given as a full name
    /// (`docker.io/library/nginx`) or a prefix (`example.com/team/*`).
    NeverVerifyAllowlistedImages(Vec<String>),
    /// Verifies credentials for every image that comes from a registry.
    AlwaysVerify,
}

impl VerificationPolicy {
    /// Returns the policy's name in a `KubeletConfiguration`.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::NeverVerify => "NeverVerify",
            Self::NeverVerifyPreloadedImages => "NeverVerifyPreloadedImages",
            Self::NeverVerifyAllowlistedImages(_) => "NeverVerifyAllowlistedImages",
            Self::AlwaysVerify => "AlwaysVerify",
        }
    }

    pub(crate) fn from_name(name: &str, allowlist: &[String]) -> Option<Self> {
        let allowlisted = Self::NeverVerifyAllowlistedImages(allowlist.to_vec());
        let all = [Self::NeverVerify, Self::NeverVerifyPreloadedImages, allowlisted, Self::AlwaysVerify];
        all.into_iter().find(|policy| policy.name() == name)
    }

    /// Returns whether any pod may use a preloaded image with this normalized name.
    pub(crate) fn exempts_preloaded(&self, name: &str) -> bool {
        let repository = repository(name);
        match self {
            Self::NeverVerify | Self::NeverVerifyPreloadedImages => true,
            // An image built on the node has no registry that could verify credentials.
            _ if repository.starts_with("localhost/") => true,
            Self::NeverVerifyAllowlistedImages(allowlist) => {
                allowlist.iter().any(|pattern| pattern_matches(pattern, repository))
            }
            Self::AlwaysVerify => false,
        }
    }

    pub(crate) fn validate(&self) -> Result<()> {
        let Self::NeverVerifyAllowlistedImages(allowlist) = self else { return Ok(()) };
        let Some(pattern) = allowlist.iter().find(|pattern| !is_valid_pattern(pattern)) else {
            return Ok(());
        };

        let expected = "expected a full image name without tag or digest, or a prefix that ends in /*";
        Err(Error::Invalid(format!("preloadedImagesVerificationAllowlist: {pattern:?}: {expected}")))
    }
}

fn pattern_matches(pattern: &str, repository: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(prefix) => repository.starts_with(prefix),
        None => repository == pattern,
    }
}

fn is_valid_pattern(pattern: &str) -> bool {
    let is_plain = |text: &str| !text.is_empty() && !text.contains(|c: char| c == '*' || c.is_whitespace());
    match pattern.strip_suffix("/*") {
        Some(prefix) => is_plain(prefix),
        None => is_plain(pattern) && repository(&normalize(pattern)) == pattern,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowlist(pattern: &str) -> VerificationPolicy {
        VerificationPolicy::NeverVerifyAllowlistedImages(vec![pattern.to_owned()])
    }

    #[test]
    fn verification_allowlist_matches_repositories_and_prefixes() {
        for (pattern, image, expected) in [
            ("example.com/app", "example.com/app:1", true),
            ("example.com/app", "example.com/app@sha256:1", true),
            ("example.com/app", "example.com/app2:1", false),
            ("example.com/team/*", "example.com/team/a/b:1", true),
            ("example.com/team/*", "example.com/team-b/a:1", false),
        ] {
            allowlist(pattern).validate().unwrap();
            assert_eq!(allowlist(pattern).exempts_preloaded(image), expected, "{pattern} {image}");
        }
    }

    #[test]
    fn invalid_verification_allowlist_patterns_are_rejected() {
        for pattern in ["", "*", "/*", "nginx", "example.com/app:1", "example.com/a*", " example.com/*"] {
            assert!(allowlist(pattern).validate().is_err(), "{pattern:?}");
        }
    }
}
