//! The resources that a namespace's objects are stored under.

use std::collections::BTreeSet;

use kube_api::Level;
use kube_api::kinds::Kinds;
use kube_store::bytes::Bytes;

// These prefixes are in this API server's key layout. `StoredObjects` translates them to upstream's.
pub(super) const NAMESPACES: &str = "/registry/core/namespaces/";
pub(super) const VOLUMES: &str = "/registry/core/persistentvolumes/";
pub(super) const STORAGE_CLASSES: &str = "/registry/storage.k8s.io/storageclasses/";
/// The prefix of CustomResourceDefinitions, which is the same in both layouts.
pub(super) const DEFINITIONS: &str = "/registry/apiextensions.k8s.io/customresourcedefinitions/";

/// A resource as its storage keys name it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StoredResource {
    /// The API group, which is empty for the core group.
    pub(super) group: String,
    pub(super) plural: String,
}

impl StoredResource {
    pub(super) fn core(plural: &str) -> Self {
        Self { group: String::new(), plural: plural.to_owned() }
    }

    pub(super) fn claims() -> Self {
        Self::core("persistentvolumeclaims")
    }

    /// Returns the namespaced built-in resources except Events, and those of the CRDs with these keys. A CRD's name
    /// tells its resource, so an unreadable CRD hides no objects.
    pub(super) fn all<'k>(definition_keys: impl IntoIterator<Item = &'k Bytes>) -> BTreeSet<Self> {
        let mut resources = BTreeSet::new();
        for level in Level::ALL.iter().copied() {
            let with_optional = Kinds::configured(level, ["api/all=true"]).unwrap_or_default();
            for kind in Kinds::at(level).iter().chain(with_optional.iter()) {
                let stored = &kind.storage;
                if kind.is_namespaced() && stored.plural != "events" {
                    resources
                        .insert(Self { group: stored.group.to_string(), plural: stored.plural.to_string() });
                }
            }
        }

        for key in definition_keys {
            if let Some((plural, group)) = object_name(key).split_once('.') {
                resources.insert(Self { group: group.to_owned(), plural: plural.to_owned() });
            }
        }
        resources
    }

    /// Returns the prefix of the resource's objects in a namespace.
    pub(super) fn prefix(&self, namespace: &str) -> String {
        let group = if self.group.is_empty() { "core" } else { &self.group };
        format!("/registry/{group}/{}/{namespace}/", self.plural)
    }

    /// Returns the name that kubectl and a CRD use, such as `deployments.apps`.
    pub(super) fn qualified_name(&self) -> String {
        if self.group.is_empty() { self.plural.clone() } else { format!("{}.{}", self.plural, self.group) }
    }
}

/// Returns the last segment of a storage key.
pub(super) fn object_name(key: &[u8]) -> String {
    let name = key.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    String::from_utf8_lossy(name).into_owned()
}
