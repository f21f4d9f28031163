//! Hashes and compares pod templates, to tell whether a workload has a new revision.

use crate::workloads::zeros::without_zeros;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use kube::api::ObjectMeta;

/// The label that distinguishes the pods of a Deployment's ReplicaSets.
pub(crate) const HASH_LABEL: &str = "pod-template-hash";
/// The alphabet of pod template hashes. It has no vowels or vowel-like digits, so that a hash cannot spell a word.
const SAFE_ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";

const FNV_OFFSET_BASIS: u32 = 0x811c_9dc5;
const FNV_PRIME: u32 = 0x0100_0193;

/// Hashes a pod template and the collision count into at most ten characters of `SAFE_ALPHABET`.
pub(crate) fn hash(template: &PodTemplateSpec, collisions: Option<i32>) -> String {
    // Maps are ordered and zero values are omitted, so equal templates serialize to the same bytes.
    let bytes = serde_json::to_vec(&without_zeros(template)).unwrap_or_default();
    let mut hash = fnv1a(FNV_OFFSET_BASIS, &bytes);
    if let Some(collisions) = collisions {
        hash = fnv1a(hash, &collisions.to_le_bytes());
    }

    hash.to_string()
        .bytes()
        .map(|digit| char::from(SAFE_ALPHABET[usize::from(digit) % SAFE_ALPHABET.len()]))
        .collect()
}

/// Continues a 32-bit FNV-1a hash with more bytes.
fn fnv1a(mut hash: u32, bytes: &[u8]) -> u32 {
    for byte in bytes {
        hash = (hash ^ u32::from(*byte)).wrapping_mul(FNV_PRIME);
    }
    hash
}

/// Whether two pod templates are equal, ignoring the `pod-template-hash` label and zero values that some
/// serializers omit.
pub(crate) fn is_same_template(one: &PodTemplateSpec, other: &PodTemplateSpec) -> bool {
    // Most templates that differ do so in their images, which can be compared without a copy.
    if !container_images(one).eq(container_images(other)) {
        return false;
    }

    // Most equal templates are identical, so only the rest need copies and the costly normalization.
    if one.spec == other.spec && own_metadata(one) == own_metadata(other) {
        return true;
    }
    normalized(one) == normalized(other)
}

/// Returns the name and the image of each container.
fn container_images(template: &PodTemplateSpec) -> impl Iterator<Item = (&str, &str)> {
    let containers = template.spec.iter().flat_map(|spec| &spec.containers);
    containers.map(|container| (container.name.as_str(), container.image.as_deref().unwrap_or_default()))
}

fn normalized(template: &PodTemplateSpec) -> PodTemplateSpec {
    without_zeros(&PodTemplateSpec { metadata: own_metadata(template), spec: template.spec.clone() })
}

/// Returns a template's metadata without the `pod-template-hash` label and `creationTimestamp`.
fn own_metadata(template: &PodTemplateSpec) -> Option<ObjectMeta> {
    let mut metadata = template.metadata.clone()?;
    metadata.creation_timestamp = None;
    if let Some(labels) = &mut metadata.labels {
        labels.remove(HASH_LABEL);
    }
    Some(metadata)
}
