//! Selects the containers that a script applies to.

use std::{collections::BTreeMap, fmt};

use kube_node_seam::image_name::{normalize, repository};

use crate::seam::{ContainerStatus, SandboxStatus};

/// Selects containers for a [`Script`](super::Script). A container must meet every condition.
///
/// If several scripts select a container, the most specific one applies: a container name wins over pod
/// labels and annotations, those win over an image, and an image with a tag wins over one without. Among
/// equally specific scripts the last one applies.
///
/// ```
/// use kube_node::runtime::fake::Selector;
///
/// let migrations = Selector::all().container("migrate").label("app", "db");
/// assert_eq!(migrations.to_string(), "container migrate, label app=db");
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Selector {
    image: Option<String>,
    container: Option<String>,
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
}

impl Selector {
    /// Selects every container.
    pub fn all() -> Self {
        Self::default()
    }

    /// Requires an image. `postgres` matches every tag and digest, and `postgres:17` only that tag. The
    /// registry defaults to `docker.io`, as in a pod spec.
    pub fn image(self, image: impl Into<String>) -> Self {
        Self { image: Some(image.into()), ..self }
    }

    /// Requires a container name.
    pub fn container(self, name: impl Into<String>) -> Self {
        Self { container: Some(name.into()), ..self }
    }

    /// Requires a label that the pod had when it started.
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.insert(key.into(), value.into());
        self
    }

    /// Requires an annotation that the pod had when it started.
    pub fn annotation(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.annotations.insert(key.into(), value.into());
        self
    }

    pub(super) fn matches(&self, container: &ContainerStatus, pod: &SandboxStatus) -> bool {
        self.matches_image(&container.image)
            && self.container.as_ref().is_none_or(|name| *name == container.name)
            && self.labels.iter().all(|(key, value)| pod.labels.get(key) == Some(value))
            && self.annotations.iter().all(|(key, value)| pod.annotations.get(key) == Some(value))
    }

    pub(super) fn matches_image(&self, image: &str) -> bool {
        let Some(pattern) = &self.image else { return true };
        if !has_version(pattern) {
            return repository(&normalize(pattern)) == repository(&normalize(image));
        }

        let pattern = normalize(pattern);
        if normalize(image) == pattern {
            return true;
        }

        // Normalization drops the tag of an image that also has a digest.
        image.split_once('@').is_some_and(|(name, _digest)| has_version(name) && normalize(name) == pattern)
    }

    pub(super) fn has_image(&self) -> bool {
        self.image.is_some()
    }

    pub(super) fn has_container(&self) -> bool {
        self.container.is_some()
    }

    /// Returns whether the selector can be evaluated for an image pull, which belongs to no pod.
    pub(super) fn depends_only_on_image(&self) -> bool {
        !self.has_container() && self.labels.is_empty() && self.annotations.is_empty()
    }

    pub(super) fn specificity(&self) -> Specificity {
        Specificity {
            has_container: self.has_container(),
            labels_and_annotations: self.labels.len() + self.annotations.len(),
            has_image: self.has_image(),
            has_image_version: self.image.as_deref().is_some_and(has_version),
        }
    }
}

/// Ranks selectors that match the same container. The fields are compared in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Specificity {
    has_container: bool,
    labels_and_annotations: usize,
    has_image: bool,
    has_image_version: bool,
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        if let Some(image) = &self.image {
            parts.push(format!("image {image}"));
        }
        if let Some(name) = &self.container {
            parts.push(format!("container {name}"));
        }
        parts.extend(self.labels.iter().map(|(key, value)| format!("label {key}={value}")));
        parts.extend(self.annotations.iter().map(|(key, value)| format!("annotation {key}={value}")));
        if parts.is_empty() { f.write_str("all containers") } else { f.write_str(&parts.join(", ")) }
    }
}

/// Returns whether an image name has a tag or a digest.
fn has_version(image: &str) -> bool {
    repository(image) != image
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_selector_matches_with_or_without_tag() {
        for (pattern, image, expected) in [
            ("db", "db:17", true),
            ("db", "docker.io/library/db@sha256:aa", true),
            ("db", "db-backup", false),
            ("db", "example.com/db", false),
            ("db:17", "db:17@sha256:aa", true),
            ("db:17", "db:18", false),
            ("db:latest", "db", true),
            ("db:latest", "db@sha256:aa", false),
            ("db@sha256:aa", "db:17@sha256:aa", true),
            ("example.com:5000/db", "example.com:5000/db:17", true),
        ] {
            assert_eq!(Selector::all().image(pattern).matches_image(image), expected, "{pattern} {image}");
        }
    }
}
