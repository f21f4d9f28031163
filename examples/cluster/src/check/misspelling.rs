//! Tells a misspelt built-in API group from that of a custom resource.
//!
//! The name of the kind is not enough: Knative has a Service, and Calico a NetworkPolicy.

/// The domains that Kubernetes reserves for its own APIs.
const RESERVED_SUFFIXES: [&str; 2] = [".k8s.io", ".kubernetes.io"];
/// The groups of subprojects, whose CRDs have names such as `PodGroup` that are also built in.
const SUBPROJECT_SUFFIXES: [&str; 3] = [".x-k8s.io", ".sigs.k8s.io", "migration.k8s.io"];
/// The most wrong characters in a typo. With three, `networking.gke.io` would be one.
const MAX_EDITS: usize = 2;

/// Returns whether an object in `group`, whose kind is built in under `built_in`, must be meant as that kind.
pub(super) fn is_misspelt_group(group: &str, built_in: &str) -> bool {
    if SUBPROJECT_SUFFIXES.iter().any(|suffix| group.ends_with(suffix)) {
        return false;
    }

    let is_shortened = group.split('.').all(|label| built_in.split('.').any(|other| other == label));
    let is_reserved = RESERVED_SUFFIXES.iter().any(|suffix| group.ends_with(suffix));
    is_shortened || is_reserved || is_within_edit_distance(group.as_bytes(), built_in.as_bytes(), MAX_EDITS)
}

/// Returns whether inserting, deleting or replacing at most `edits` bytes turns `left` into `right`.
fn is_within_edit_distance(left: &[u8], right: &[u8], edits: usize) -> bool {
    let ([left_first, left_rest @ ..], [right_first, right_rest @ ..]) = (left, right) else {
        // One side is empty, so each remaining byte of the other takes an edit.
        return left.len() + right.len() <= edits;
    };

    if left_first == right_first {
        return is_within_edit_distance(left_rest, right_rest, edits);
    }
    if edits == 0 {
        return false;
    }

    // The first byte is replaced, deleted or inserted.
    is_within_edit_distance(left_rest, right_rest, edits - 1)
        || is_within_edit_distance(left_rest, right, edits - 1)
        || is_within_edit_distance(left, right_rest, edits - 1)
}
