//! Names and labels a Deployment's ReplicaSets after the hash of their pod template.

use crate::workloads::pod_template::{HASH_LABEL, hash, is_same_template};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube_ctrl_informer::Field;

/// The maximum length of a generated ReplicaSet name.
const MAX_NAME_LEN: usize = 253;

/// Returns the hash of a Deployment's current pod template.
pub(super) fn current_hash(deployment: &Deployment) -> String {
    let Some(spec) = deployment.spec.given() else { return String::new() };
    let collisions = deployment.status.as_ref().and_then(|status| status.collision_count);
    hash(&spec.template, collisions)
}

/// Returns the ReplicaSet name for a Deployment's current pod template.
pub(super) fn new_replica_set_name(deployment: &Deployment) -> String {
    let hash = current_hash(deployment);
    let name = deployment.metadata.name.as_deref().unwrap_or_default();

    // A long name is cut to leave room for the hyphen and the whole hash, which keeps the result unique.
    let max_prefix_len = MAX_NAME_LEN.saturating_sub(hash.len() + 1);
    let prefix = &name[..name.floor_char_boundary(max_prefix_len)];
    format!("{prefix}-{hash}")
}

/// Returns a copy of a template with the `pod-template-hash` label added.
pub(super) fn with_hash_label(template: &PodTemplateSpec, hash: &str) -> PodTemplateSpec {
    let mut template = template.clone();
    let labels = template.metadata.get_or_insert_default().labels.get_or_insert_default();
    labels.insert(HASH_LABEL.into(), hash.into());
    template
}

/// Returns a copy of a selector that also requires the `pod-template-hash` label.
pub(super) fn selector_with_hash(selector: &LabelSelector, hash: &str) -> LabelSelector {
    let mut selector = selector.clone();
    selector.match_labels.get_or_insert_default().insert(HASH_LABEL.into(), hash.into());
    selector
}

/// Whether a ReplicaSet's pod template equals the given template.
pub(super) fn has_template(set: &ReplicaSet, template: &PodTemplateSpec) -> bool {
    let actual = set.spec.given().and_then(|spec| spec.template.as_ref());
    actual.is_some_and(|actual| is_same_template(actual, template))
}
