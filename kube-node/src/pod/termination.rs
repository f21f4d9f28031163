//! Why the kubelet rejects or terminates a pod.

/// Upstream's message for a pod that a node shutdown has ended.
pub(crate) const NODE_SHUTDOWN_MESSAGE: &str = "Pod was terminated in response to imminent node shutdown.";

/// The `status.reason` of a pod that the kubelet has rejected or terminated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TerminationReason {
    /// The pod was evicted, or rejected under node pressure.
    Evicted,
    /// The node shut down while the pod was running.
    NodeShutdown,
    /// The pod outlived its `activeDeadlineSeconds`.
    DeadlineExceeded,
    /// The pod failed an admission check. The text is upstream's reason, such as `OutOfcpu`.
    Rejected(&'static str),
}

impl TerminationReason {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Evicted => "Evicted",
            Self::NodeShutdown => "Terminated",
            Self::DeadlineExceeded => "DeadlineExceeded",
            Self::Rejected(reason) => reason,
        }
    }
}

/// Why and how the kubelet terminates a pod permanently, as for an eviction or a node shutdown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PodTermination {
    pub(crate) reason: TerminationReason,
    pub(crate) message: String,
    /// The grace period in seconds, if it overrides the pod's own.
    pub(crate) grace: Option<i64>,
    /// Whether the termination is a disruption rather than the pod's fault. If so, the pod gets the
    /// `DisruptionTarget` condition.
    pub(crate) is_disruption: bool,
}

impl PodTermination {
    /// Returns a termination with the pod's own grace period that is no disruption.
    pub(crate) fn new(reason: TerminationReason, message: String) -> Self {
        Self { reason, message, grace: None, is_disruption: false }
    }
}

/// A failed admission check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PodRejection {
    pub(crate) reason: TerminationReason,
    pub(crate) message: String,
}

impl PodRejection {
    pub(crate) fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason: TerminationReason::Rejected(reason), message: message.into() }
    }
}

/// A new pod's request for one resource, beside what the node has and its other pods use.
pub(crate) struct ResourceUsage<'a> {
    pub(crate) name: &'a str,
    pub(crate) requested: i64,
    pub(crate) used: i64,
    pub(crate) capacity: i64,
}

impl ResourceUsage<'_> {
    /// Returns whether the request does not fit. A pod that requests nothing always fits.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.requested > 0 && self.used.saturating_add(self.requested) > self.capacity
    }

    pub(crate) fn rejection(&self, reason: &'static str) -> PodRejection {
        let Self { name, requested, used, capacity } = self;
        let amounts = format!("requested: {requested}, used: {used}, capacity: {capacity}");
        PodRejection::new(reason, format!("Node didn't have enough resource: {name}, {amounts}"))
    }
}
