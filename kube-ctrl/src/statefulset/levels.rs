//! How StatefulSets stand.

use super::{rollout, status};
use crate::metrics::Tally;
use k8s_openapi::api::apps::v1::StatefulSet;
use kube_ctrl_informer::Field;

/// How many pods of a set may be missing while it is updated, and how many are.
pub(super) fn levels(set: &StatefulSet) -> Vec<Tally> {
    let Some(spec) = set.spec.given() else { return Vec::new() };
    let wanted = usize::try_from(spec.replicas.unwrap_or(1)).unwrap_or(0);
    let strategy = spec.update_strategy.as_ref().and_then(|strategy| strategy.rolling_update.as_ref());
    let most = rollout::max_unavailable(strategy, wanted);
    let available = set.status.as_ref().and_then(|status| status.available_replicas).unwrap_or(0);
    let missing = (status::size(wanted) - available).max(0);
    let labels = [
        ("statefulset_namespace", set.metadata.namespace.as_deref().unwrap_or_default()),
        ("statefulset_name", set.metadata.name.as_deref().unwrap_or_default()),
        ("pod_management_policy", spec.pod_management_policy.as_deref().unwrap_or("OrderedReady")),
    ];
    vec![
        Tally::of("statefulset_controller_statefulset_max_unavailable", labels, most as f64),
        Tally::of("statefulset_controller_statefulset_unavailable_replicas", labels, missing.into()),
    ]
}
