//! Notices a workload whose pods are evicted again and again.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use kube_ctrl_informer::Field;

use super::object::{EventExt, Metadata, PodExt, SpecAndStatus, Workload, explanation, timestamp};
use super::{Finding, Observed, Severity};

/// The time for which an eviction counts. Evicted pods can stay for months, so this is the lifetime of Events.
const RECENT_SECONDS: i64 = 3600;

/// Reports the recent evictions of pods that have the workload's newest template.
pub(super) fn recent(workload: &Workload, observed: &Observed) -> Option<Finding> {
    // The prefix has a Deployment's template hash, so evictions from before a correction do not count.
    let pods = observed.pods_of(workload)?;
    let newest = pods.iter().max_by_key(|pod| pod.created())?;
    let prefix = newest.metadata.generate_name.as_deref()?;

    // A pod and its Event report the same eviction, so the causes are keyed by the pod's UID.
    let mut causes = BTreeMap::new();
    for pod in &pods {
        let status = pod.status();
        if status.reason.as_deref() == Some("Evicted")
            && is_generated_from(pod.name(), prefix)
            && has_changed_recently(pod, observed)
        {
            causes.insert(pod.uid(), explanation(status.message.as_deref(), status.reason.as_deref()));
        }
    }

    // StatefulSets and DaemonSets delete their evicted pods, so only Events remain.
    let events = observed.events_with_reason(workload.namespace(), "Evicted");
    for event in events.iter().flatten() {
        let pod = &event.involved_object;
        if event.is_warning()
            && is_generated_from(pod.name.as_deref().unwrap_or_default(), prefix)
            && event.created() >= workload.created()
        {
            causes.insert(pod.uid.as_deref().unwrap_or_default(), event.explanation());
        }
    }

    if causes.is_empty() && events.is_none() {
        return Some(Finding::unreadable("Events"));
    }
    let cause = causes.values().next()?;

    let severity = if pods.iter().any(|pod| pod.is_active()) { Severity::Warning } else { Severity::Error };
    let finding = match causes.len() {
        1 => Finding::info("a pod was evicted recently"),
        count => Finding::new(severity, format!("its pods were evicted {count} times recently")),
    };
    Some(
        finding
            .detail(cause)
            .remedy("Raise the limit or request that the pods exceed, or make them use less."),
    )
}

/// Whether a name is `prefix` and a suffix. A further dash means a workload whose name only starts alike.
fn is_generated_from(name: &str, prefix: &str) -> bool {
    name.strip_prefix(prefix).is_some_and(|suffix| !suffix.contains('-'))
}

fn has_changed_recently(pod: &Pod, observed: &Observed) -> bool {
    let conditions = pod.status().conditions.items();
    let last_transition =
        conditions.iter().filter_map(|condition| timestamp(condition.last_transition_time.as_ref())).max();

    observed.age(last_transition.max(pod.created())).is_some_and(|age| age < RECENT_SECONDS)
}
