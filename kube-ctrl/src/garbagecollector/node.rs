//! One object in the graph.

use crate::discovery::Discovered;
use crate::runner::Described;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use std::fmt;
use std::sync::Arc;

/// The finalizer of an object that waits for its dependents to be deleted.
pub(super) const FOREGROUND: &str = "foregroundDeletion";
/// The finalizer of an object that waits for its dependents to be let go.
pub(super) const ORPHAN: &str = "orphan";

/// An object and the resource it belongs to.
#[derive(Clone)]
pub(super) struct Node {
    pub(super) resource: Arc<Discovered>,
    pub(super) object: Arc<dyn Described>,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("resource", &self.resource)
            .field("uid", &self.uid())
            .finish_non_exhaustive()
    }
}

impl Node {
    pub(super) fn metadata(&self) -> &ObjectMeta {
        self.object.metadata()
    }

    pub(super) fn uid(&self) -> &str {
        self.metadata().uid.as_deref().unwrap_or_default()
    }

    pub(super) fn namespace(&self) -> &str {
        self.metadata().namespace.as_deref().unwrap_or_default()
    }

    pub(super) fn owners(&self) -> &[OwnerReference] {
        owners(self.metadata())
    }

    pub(super) fn has_finalizer(&self, name: &str) -> bool {
        has_finalizer(self.metadata(), name)
    }

    pub(super) fn is_deleting(&self) -> bool {
        self.metadata().deletion_timestamp.is_some()
    }

    /// Whether it waits for its dependents to be deleted.
    pub(super) fn waits_for_dependents(&self) -> bool {
        self.is_deleting() && self.has_finalizer(FOREGROUND)
    }
}

pub(super) fn owners(metadata: &ObjectMeta) -> &[OwnerReference] {
    metadata.owner_references.as_deref().unwrap_or_default()
}

pub(super) fn has_finalizer(metadata: &ObjectMeta, name: &str) -> bool {
    metadata.finalizers.iter().flatten().any(|finalizer| finalizer == name)
}
