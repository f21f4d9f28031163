//! Reads PVCs, PVs and StorageClasses, and the PVCs of a pod's volumes.

use crate::objects::metadata::annotation;
use crate::objects::pods::{self, Pod};
use k8s_openapi::api::core::v1::{ObjectReference, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube_api_values::quantity::Quantity as Amount;
use kube_ctrl_informer::Key;
use std::collections::BTreeMap;

/// The PVC annotation that marks binding as complete.
pub(crate) const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// The PVC or PV annotation that marks a binding made by the controller instead of pre-bound by the user.
pub(crate) const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// The PV annotation that names the provisioner that created the volume and will delete it.
pub(crate) const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// The PVC annotation that names the node for which the volume is provisioned.
pub(crate) const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// The PVC annotations that name the provisioner to use. Provisioners may still look for the second, beta key.
pub(crate) const PROVISIONER: [&str; 2] =
    ["volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner"];
/// The PV annotation with the size of a file system that has not grown with its disk yet.
pub(crate) const PRE_RESIZE_CAPACITY: &str = "volume.alpha.kubernetes.io/pre-resize-capacity";
/// The beta annotation that predates `storageClassName` on PVCs and PVs.
const BETA_CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";
const DEFAULT_CLASS_ANNOTATIONS: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];
/// The name of the index of pods by the PVCs they reference.
pub(crate) const BY_CLAIM: &str = "named claims";

/// Returns the StorageClass that a PVC requests: empty for no class, or `None` if unspecified.
pub(crate) fn requested_class(claim: &PersistentVolumeClaim) -> Option<&str> {
    let field = || claim.spec.as_ref()?.storage_class_name.as_deref();
    annotation(&claim.metadata, BETA_CLASS_ANNOTATION).or_else(field)
}

/// Returns a PV's StorageClass name, or an empty string if it has none.
pub(crate) fn class_of(volume: &PersistentVolume) -> &str {
    let field = || volume.spec.as_ref()?.storage_class_name.as_deref();
    annotation(&volume.metadata, BETA_CLASS_ANNOTATION).or_else(field).unwrap_or_default()
}

/// Returns the default StorageClass. If several are marked as default, the newest wins.
pub(crate) fn default_class<'a>(classes: impl Iterator<Item = &'a StorageClass>) -> Option<&'a StorageClass> {
    classes.filter(|class| is_marked_default(class)).min_by_key(|class| {
        let created = class.metadata.creation_timestamp.as_ref().map(|time| time.0);
        // Creation times are whole seconds, so the name breaks ties.
        (std::cmp::Reverse(created), class.metadata.name.clone())
    })
}

fn is_marked_default(class: &StorageClass) -> bool {
    DEFAULT_CLASS_ANNOTATIONS.iter().any(|name| annotation(&class.metadata, name) == Some("true"))
}

/// Returns the `storage` quantity of a resource list.
pub(crate) fn size(list: Option<&BTreeMap<String, Quantity>>) -> Option<Amount> {
    list?.get("storage")?.0.parse().ok()
}

/// Returns a PVC's storage request.
pub(crate) fn requested_size(claim: &PersistentVolumeClaim) -> Amount {
    let resources = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref());
    size(resources.and_then(|resources| resources.requests.as_ref())).unwrap_or(Amount::from(0))
}

/// Returns the `claimRef` of a PV that is bound or pre-bound.
pub(crate) fn claim_of(volume: &PersistentVolume) -> Option<&ObjectReference> {
    volume.spec.as_ref()?.claim_ref.as_ref()
}

/// Returns the namespace and name of an `ObjectReference`.
pub(crate) fn key_of(reference: &ObjectReference) -> Key {
    Key::new(
        reference.namespace.as_deref().unwrap_or_default(),
        reference.name.as_deref().unwrap_or_default(),
    )
}

/// A PVC that a pod's volume references.
#[derive(Debug)]
pub(crate) struct PodClaim {
    pub(crate) key: Key,
    /// Whether the PVC backs a generic ephemeral volume.
    pub(crate) is_ephemeral: bool,
}

/// Returns the PVCs that a pod's volumes reference.
pub(crate) fn claims_of(pod: &Pod) -> impl Iterator<Item = PodClaim> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let pod_name = pod.metadata.name.as_deref().unwrap_or_default();
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(move |volume| {
        if let Some(source) = &volume.persistent_volume_claim {
            let key = Key::new(namespace, source.claim_name.clone());
            Some(PodClaim { key, is_ephemeral: false })
        } else if volume.ephemeral.is_some() {
            let key = Key::new(namespace, format!("{pod_name}-{}", volume.name));
            Some(PodClaim { key, is_ephemeral: true })
        } else {
            None
        }
    })
}

/// Returns the index values for [`BY_CLAIM`]: the PVCs that a pod references, unless the pod is in a terminal
/// phase.
pub(crate) fn claim_index_values(pod: &Pod) -> Vec<String> {
    if pods::is_terminal(pod) {
        return Vec::new();
    }
    claims_of(pod).map(|claim| claim.key.to_string()).collect()
}
