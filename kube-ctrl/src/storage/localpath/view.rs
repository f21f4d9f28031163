//! The state that the local-path provisioner observes.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use std::sync::Arc;

/// The observed state of a PVC or PV that the local-path provisioner must act on.
#[derive(Debug)]
pub enum LocalPathReconcileInput {
    /// A PVC that needs a PV, with the result of creating the PV's directory.
    Wanted {
        /// The PVC to provision a volume for.
        claim: Arc<PersistentVolumeClaim>,
        /// The PVC's StorageClass.
        class: Arc<StorageClass>,
        /// The hostname of the selected node.
        host: String,
        /// The directory's path, or the error.
        folder: Result<String, String>,
    },
    /// A PVC's class does not wait for a pod, so no node will be selected for it.
    Immediate(Arc<PersistentVolumeClaim>),
    /// A PVC requests more than its volume's capacity.
    Grown(Arc<PersistentVolumeClaim>, Arc<PersistentVolume>),
    /// A PVC has set or dropped the annotation that erases its volume at once.
    Annotated(Arc<PersistentVolumeClaim>, Arc<PersistentVolume>),
    /// A volume was released; its directory has been removed, or removing it failed.
    Released(Arc<PersistentVolume>, Result<(), String>),
    /// A PV was deleted, and its directory is retained.
    Retained(Arc<PersistentVolume>),
}
