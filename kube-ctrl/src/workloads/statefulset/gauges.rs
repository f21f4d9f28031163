//! Gauge metrics for StatefulSets.

use super::rollout;
use crate::metrics::MetricSample;
use crate::workloads::fields::saturating_i32;
use k8s_openapi::api::apps::v1::StatefulSet;
use kube_ctrl_informer::Field;

const MAX_UNAVAILABLE: &str = "statefulset_controller_statefulset_max_unavailable";
const UNAVAILABLE_REPLICAS: &str = "statefulset_controller_statefulset_unavailable_replicas";

/// Returns the gauges for a StatefulSet's `maxUnavailable` and its number of unavailable replicas.
pub(super) fn availability_gauges(set: &StatefulSet) -> Vec<MetricSample> {
    let Some(spec) = set.spec.given() else { return Vec::new() };
    let replicas = usize::try_from(spec.replicas.unwrap_or(1)).unwrap_or(0);

    let strategy = spec.update_strategy.as_ref().and_then(|strategy| strategy.rolling_update.as_ref());
    let max_unavailable = rollout::max_unavailable(strategy, replicas);

    // During a scale-down, more pods may be available than desired.
    let available = set.status.as_ref().and_then(|status| status.available_replicas).unwrap_or(0);
    let unavailable = (saturating_i32(replicas) - available).max(0);

    let labels = [
        ("statefulset_namespace", set.metadata.namespace.as_deref().unwrap_or_default()),
        ("statefulset_name", set.metadata.name.as_deref().unwrap_or_default()),
        ("pod_management_policy", spec.pod_management_policy.as_deref().unwrap_or("OrderedReady")),
    ];
    vec![
        MetricSample::of(MAX_UNAVAILABLE, labels, max_unavailable as f64),
        MetricSample::of(UNAVAILABLE_REPLICAS, labels, unavailable.into()),
    ]
}
