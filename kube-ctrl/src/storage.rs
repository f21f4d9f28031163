//! Facts about claims, volumes and classes that several controllers agree on.

use crate::pods::{self, Pod};
use crate::runner::Key;
use k8s_openapi::api::core::v1::{ObjectReference, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube_api_values::quantity::Quantity as Amount;
use std::collections::BTreeMap;

/// On a claim: it is bound for good.
pub(crate) const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// On a claim or volume: the other one was chosen for it, and not by its user.
pub(crate) const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// On a volume: who made it for its claim, and will take it away.
pub(crate) const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// On a claim: the node for which its volume is made.
pub(crate) const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// On a claim: who is to make its volume. The second name is that of earlier days, which provisioners may look for.
pub(crate) const PROVISIONER: [&str; 2] =
    ["volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner"];
/// A claim's or volume's class before there was a field for it.
const BETA_CLASS: &str = "volume.beta.kubernetes.io/storage-class";
const DEFAULT: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];
/// The index of pods by the claims they name.
pub(crate) const BY_CLAIM: &str = "named claims";

/// An annotation of an object.
pub(crate) fn annotation<'a>(meta: &'a ObjectMeta, name: &str) -> Option<&'a str> {
    meta.annotations.as_ref()?.get(name).map(String::as_str)
}

/// The class a claim asks for, empty for none; `None` if it says nothing about classes.
pub(crate) fn claimed_class(claim: &PersistentVolumeClaim) -> Option<&str> {
    let field = || claim.spec.as_ref()?.storage_class_name.as_deref();
    annotation(&claim.metadata, BETA_CLASS).or_else(field)
}

/// The class of a volume, empty for none.
pub(crate) fn class_of(volume: &PersistentVolume) -> &str {
    let field = || volume.spec.as_ref()?.storage_class_name.as_deref();
    annotation(&volume.metadata, BETA_CLASS).or_else(field).unwrap_or_default()
}

/// The class for claims that say nothing about classes: of several the newest.
pub(crate) fn default_class<'a>(classes: impl Iterator<Item = &'a StorageClass>) -> Option<&'a StorageClass> {
    let marked =
        |class: &&StorageClass| DEFAULT.iter().any(|mark| annotation(&class.metadata, mark) == Some("true"));
    let age = |class: &&StorageClass| {
        let meta = &class.metadata;
        (std::cmp::Reverse(meta.creation_timestamp.as_ref().map(|time| time.0)), meta.name.clone())
    };
    classes.filter(marked).min_by_key(age)
}

/// How much storage a list names.
pub(crate) fn size(list: Option<&BTreeMap<String, Quantity>>) -> Option<Amount> {
    list?.get("storage")?.0.parse().ok()
}

/// How much a claim asks for.
pub(crate) fn wanted_size(claim: &PersistentVolumeClaim) -> Amount {
    let resources = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref());
    size(resources.and_then(|resources| resources.requests.as_ref())).unwrap_or(Amount::from(0))
}

/// The claim that a volume belongs to or is reserved for.
pub(crate) fn claim_of(volume: &PersistentVolume) -> Option<&ObjectReference> {
    volume.spec.as_ref()?.claim_ref.as_ref()
}

/// Where a reference points.
pub(crate) fn key_of(reference: &ObjectReference) -> Key {
    Key::new(
        reference.namespace.as_deref().unwrap_or_default(),
        reference.name.as_deref().unwrap_or_default(),
    )
}

/// The claims that a pod's volumes name, and whether each is made for the pod.
pub(crate) fn claims_of(pod: &Pod) -> impl Iterator<Item = (Key, bool)> {
    let (namespace, name) = (pod.metadata.namespace.as_deref(), pod.metadata.name.as_deref());
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(move |volume| {
        let (claim, own) = match (&volume.persistent_volume_claim, &volume.ephemeral) {
            (Some(claim), _) => (claim.claim_name.clone(), false),
            (None, Some(_)) => (format!("{}-{}", name.unwrap_or_default(), volume.name), true),
            (None, None) => return None,
        };
        Some((Key::new(namespace.unwrap_or_default(), claim), own))
    })
}

/// Index words: the claims that a pod names, as long as it runs or will run.
pub(crate) fn claim_words(pod: &Pod) -> Vec<String> {
    let named = claims_of(pod).map(|(claim, _)| claim.to_string());
    if pods::is_terminal(pod) { Vec::new() } else { named.collect() }
}
