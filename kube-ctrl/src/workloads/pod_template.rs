//! Hashes and compares pod templates, to tell whether a workload has a new revision.

use crate::workloads::zeros::without_zeros;
use k8s_openapi::api::core::v1::PodTemplateSpec;

/// The label that distinguishes the pods of a Deployment's ReplicaSets.
pub(crate) const HASH_LABEL: &str = "pod-template-hash";
/// The alphabet of pod template hashes. It has no vowels or vowel-like digits, so that a hash cannot spell a word.
const SAFE_ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";

/// Hashes a pod template and the collision count into at most ten characters of `SAFE_ALPHABET`.
pub(crate) fn hash(template: &PodTemplateSpec, collisions: Option<i32>) -> String {
    // Maps are ordered and zero values are omitted, so equal templates serialize to the same bytes.
    let bytes = serde_json::to_vec(&without_zeros(template)).unwrap_or_default();
    let seed = collisions.map(i32::to_le_bytes);
    let all = bytes.iter().chain(seed.iter().flatten());
    let sum = all.fold(0x811c_9dc5_u32, |sum, byte| (sum ^ u32::from(*byte)).wrapping_mul(0x0100_0193));
    sum.to_string()
        .bytes()
        .map(|digit| char::from(SAFE_ALPHABET[usize::from(digit) % SAFE_ALPHABET.len()]))
        .collect()
}

/// Whether two pod templates are equal, ignoring the `pod-template-hash` label and zero values that some
/// serializers omit.
pub(crate) fn is_same_template(one: &PodTemplateSpec, other: &PodTemplateSpec) -> bool {
    // Fast paths: most differing templates differ in their images, and most equal templates are identical.
    // Only the rest need normalizing.
    if !images(one).eq(images(other)) {
        return false;
    }
    let one = without_hash_label(one);
    let other = without_hash_label(other);
    one == other || without_zeros(&one) == without_zeros(&other)
}

fn images(template: &PodTemplateSpec) -> impl Iterator<Item = (&str, &str)> {
    let containers = template.spec.iter().flat_map(|spec| &spec.containers);
    containers.map(|container| (container.name.as_str(), container.image.as_deref().unwrap_or_default()))
}

/// Returns a copy of a template without the `pod-template-hash` label and `creationTimestamp`.
fn without_hash_label(template: &PodTemplateSpec) -> PodTemplateSpec {
    let mut template = template.clone();
    if let Some(meta) = &mut template.metadata {
        meta.labels.iter_mut().for_each(|labels| _ = labels.remove(HASH_LABEL));
        meta.creation_timestamp = None;
    }
    template
}
