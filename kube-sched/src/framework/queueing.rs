//! Extension points of the queue.

use std::cmp::Ordering;

use super::{ClusterEvent, EventKind, Status};
use crate::pod::PodInfo;
use crate::queue::QueuedPod;
use crate::snapshot::GateView;

/// The QueueSort extension point: orders the active queue.
#[doc(alias = "QueueSortPlugin")]
pub trait QueueSort {
    /// Which of two waiting pods is scheduled first (`Less` goes first). Must be a total order.
    fn compare(&self, a: &QueuedPod, b: &QueuedPod) -> Ordering;
}

/// The PreEnqueue extension point: gates entry to the queue. A gated pod costs nothing until it or the cluster changes.
#[doc(alias = "PreEnqueuePlugin")]
pub trait PreEnqueue {
    /// Whether the pod may be scheduled at all, as far as the pod itself and `view` tell.
    ///
    /// # Errors
    /// A [`Status`] with the reason when it may not.
    fn pre_enqueue(&self, pod: &PodInfo, view: &GateView) -> Result<(), Status>;
}

/// A queueing hint: whether an event should requeue a pod that the plugin rejected.
#[doc(alias = "QueueingHint")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hint {
    /// The pod may fit now: requeue it.
    Queue,
    /// It changes nothing for this pod.
    Skip,
}

/// Tells the queue which events may make a pod schedulable after the plugin rejected it.
///
/// A plugin that filters without giving hints has its pods retried after every event.
#[doc(alias("EnqueueExtensions", "QueueingHintFn"))]
pub trait QueueingHints {
    /// The event kinds that may help a pod at all. Other events do not touch the pods that the plugin rejected, so ten
    /// thousand gated pods cost nothing during pod churn. Default: all kinds.
    #[doc(alias = "EventsToRegister")]
    fn events(&self) -> &'static [EventKind] {
        EventKind::ALL
    }

    /// Whether `event` may help `pod`. In doubt, [`Hint::Queue`]: a wrong `Skip` delays the pod for minutes.
    fn hint(&self, pod: &PodInfo, event: &ClusterEvent) -> Hint;
}
