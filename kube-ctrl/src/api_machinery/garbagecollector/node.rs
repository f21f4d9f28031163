//! A node in the garbage collector's dependency graph.

use crate::runner::DynObjectMetadata;
use crate::runner::discovery::DiscoveredResource;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use std::fmt;
use std::sync::Arc;

/// The finalizer that blocks an object's deletion until its dependents are deleted.
pub(super) const FOREGROUND_FINALIZER: &str = "foregroundDeletion";
/// The finalizer that blocks an object's deletion until its dependents are orphaned.
pub(super) const ORPHAN_FINALIZER: &str = "orphan";

/// An object in the dependency graph, with its API resource.
#[derive(Clone)]
pub(super) struct GraphNode {
    pub(super) resource: Arc<DiscoveredResource>,
    pub(super) object: Arc<dyn DynObjectMetadata>,
}

impl fmt::Debug for GraphNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GraphNode")
            .field("resource", &self.resource)
            .field("uid", &self.uid())
            .finish_non_exhaustive()
    }
}

impl GraphNode {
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

    /// Whether the object is in foreground deletion, waiting for its dependents to be deleted.
    pub(super) fn is_deleting_dependents(&self) -> bool {
        self.is_deleting() && self.has_finalizer(FOREGROUND_FINALIZER)
    }
}

pub(super) fn owners(metadata: &ObjectMeta) -> &[OwnerReference] {
    metadata.owner_references.as_deref().unwrap_or_default()
}

pub(super) fn has_finalizer(metadata: &ObjectMeta, name: &str) -> bool {
    metadata.finalizers.iter().flatten().any(|finalizer| finalizer == name)
}
