//! The decoded objects of one namespace.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolume};
use kube::api::{ApiResource, DynamicObject};

/// A namespace as a backup or a kept namespace's file has it.
#[derive(Clone, Debug, Default)]
pub struct NamespaceContents {
    /// The Namespace. It is terminating only if the backup was taken during its deletion.
    pub namespace: Namespace,
    /// The objects in the namespace, except Events, ordered by group, resource and name.
    pub objects: Vec<SavedObject>,
    /// The PersistentVolumes that are bound to its claims.
    pub volumes: Vec<PersistentVolume>,
    /// The objects that could not be decrypted or decoded.
    pub unreadable: Vec<UnreadableObject>,
    /// The time of the backup, or of the namespace's deletion. An etcd snapshot has none.
    pub saved_at: Option<Timestamp>,
}

/// An object in the version in which it was stored.
#[derive(Clone, Debug)]
pub struct SavedObject {
    /// The resource and version through which the object can be created again.
    pub resource: ApiResource,
    /// The object, with its `apiVersion`, `kind` and `status`.
    pub object: DynamicObject,
}

/// An object that is in the file, but could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreadableObject {
    /// The object as kubectl names it, such as `secrets/password` or `deployments.apps/web`.
    pub name: String,
    /// The reason why it could not be read.
    pub cause: String,
}
