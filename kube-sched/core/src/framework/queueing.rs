//! The extension points of the scheduling queue: QueueSort, PreEnqueue and queueing hints.

use std::cmp::Ordering;

use super::queued_pod::QueuedPod;
use super::{ClusterEvent, EventKind, Status};
use crate::pod::PodInfo;
use crate::snapshot::GateView;

/// The QueueSort extension point: orders the active queue.
///
/// A profile has exactly one such plugin, so yours replaces the default:
/// ```
/// # use kube_sched_core as kube_sched;
/// # use std::cmp::Ordering;
/// # use std::sync::Arc;
/// use kube_sched::framework::{Plugin, Profile, QueueSort};
/// use kube_sched::queue::QueuedPod;
///
/// #[derive(Debug)]
/// struct OldestFirst;
///
/// impl Plugin for OldestFirst {
///     fn name(&self) -> &'static str { "OldestFirst" }
///     kube_sched::takes_part!(QueueSort);
/// }
///
/// impl QueueSort for OldestFirst {
///     fn compare(&self, a: &QueuedPod, b: &QueuedPod) -> Ordering {
///         a.pod.created.cmp(&b.pod.created)
///     }
/// }
///
/// let mut profile = Profile::default();
/// profile.plugins.retain(|enabled| enabled.plugin.as_queue_sort().is_none());
/// profile.with(Arc::new(OldestFirst), 0).validate()?;
/// # Ok::<(), kube_sched::Error>(())
/// ```
#[doc(alias = "QueueSortPlugin")]
pub trait QueueSort {
    /// Compares two queued pods; `Less` is scheduled first. Must be a total order.
    fn compare(&self, a: &QueuedPod, b: &QueuedPod) -> Ordering;
}

/// The PreEnqueue extension point: gates entry to the queue. A gated pod costs nothing until it or the cluster changes.
///
/// ```
/// # use kube_sched_core as kube_sched;
/// # use std::sync::Arc;
/// # use serde_json::json;
/// use kube_sched::framework::{Plugin, PreEnqueue, Profile, Status};
/// use kube_sched::snapshot::GateView;
/// use kube_sched::testing::{node, pod};
/// use kube_sched::{PodInfo, Simulation};
///
/// #[derive(Debug)]
/// struct RequireTeam;
///
/// impl Plugin for RequireTeam {
///     fn name(&self) -> &'static str { "RequireTeam" }
///     kube_sched::takes_part!(PreEnqueue);
/// }
///
/// impl PreEnqueue for RequireTeam {
///     fn pre_enqueue(&self, pod: &PodInfo, _: &GateView) -> Result<(), Status> {
///         if pod.labels().is_some_and(|labels| labels.contains_key("team")) {
///             return Ok(());
///         }
///         Err(Status::unresolvable("waiting for the label team"))
///     }
/// }
///
/// let profile = Profile::default().with(Arc::new(RequireTeam), 0);
/// let mut cluster = Simulation::default().with_profiles(&[profile]);
/// cluster.add_node(node("a", json!({})));
/// assert!(cluster.place(&pod("web", json!({}))).node.is_none());
/// assert!(cluster.place(&pod("web", json!({"metadata": {"labels": {"team": "shop"}}}))).node.is_some());
/// ```
#[doc(alias = "PreEnqueuePlugin")]
pub trait PreEnqueue {
    /// Checks whether the pod may enter the active queue, based on the pod and the state in `view`.
    ///
    /// # Errors
    /// A [`Status`] with the reason when the pod is gated.
    fn pre_enqueue(&self, pod: &PodInfo, view: &GateView) -> Result<(), Status>;
}

/// A queueing hint: whether an event should requeue a pod that the plugin rejected.
#[doc(alias = "QueueingHint")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hint {
    /// The pod may fit now: requeue it.
    Queue,
    /// The event cannot make the pod schedulable.
    Skip,
}

/// Tells the queue which events may make a pod schedulable after the plugin rejected it.
///
/// If a Filter plugin has no queueing hints, the pods that it rejects are retried after every event.
///
/// These hints suit the example of [`Filter`](super::Filter), which never lets two namespaces share a node:
/// ```
/// # use kube_sched_core as kube_sched;
/// # use std::sync::Arc;
/// # use serde_json::json;
/// use kube_sched::PodInfo;
/// use kube_sched::framework::{ClusterEvent, EventKind, Hint, QueueingHints};
/// use kube_sched::testing::pod;
///
/// struct SingleTenant;
///
/// impl QueueingHints for SingleTenant {
///     fn events(&self) -> &'static [EventKind] {
///         &[EventKind::NodeAdded, EventKind::PodRemoved]
///     }
///
///     fn hint(&self, pod: &PodInfo, event: &ClusterEvent) -> Hint {
///         match event {
///             ClusterEvent::PodRemoved(gone) if gone.namespace() == pod.namespace() => Hint::Skip,
///             _ => Hint::Queue,
///         }
///     }
/// }
///
/// let pod_in = |namespace: &str| Arc::new(pod("web", json!({"metadata": {"namespace": namespace}})));
/// let event = ClusterEvent::PodRemoved(pod_in("shop"));
/// assert_eq!(SingleTenant.hint(&pod_in("blog"), &event), Hint::Queue);
/// assert_eq!(SingleTenant.hint(&pod_in("shop"), &event), Hint::Skip);
/// ```
#[doc(alias("EnqueueExtensions", "QueueingHintFn"))]
pub trait QueueingHints {
    /// Returns the kinds of cluster events that may make a rejected pod schedulable. Other events do not
    /// touch the pods that the plugin rejected, so ten thousand gated pods cost nothing during pod churn.
    /// Default: all kinds.
    #[doc(alias = "EventsToRegister")]
    fn events(&self) -> &'static [EventKind] {
        EventKind::ALL
    }

    /// Whether `event` may make `pod` schedulable. If unsure, return [`Hint::Queue`]: a wrong `Skip` delays
    /// the pod for minutes.
    fn hint(&self, pod: &PodInfo, event: &ClusterEvent) -> Hint;
}
