//! The typed reasons for rejecting a pod or node.

use std::fmt;

use super::Text;

/// Why a plugin rejected a pod or node. Displays in upstream's wording, because users read it and tools match on it.
///
/// A string converts to [`Reason::Plugin`]. Your own plugin may also give any other variant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Reason {
    /// The node has too little left of the resource with this name, such as `cpu`, `pods` or `nvidia.com/gpu`.
    InsufficientResource(Text),
    /// The pod does not tolerate this taint, written as `key=value`, or as `key` if it has no value.
    UntoleratedTaint(Text),
    /// The node is cordoned.
    NodeUnschedulable,
    /// The pod names another node.
    NodeName,
    /// The node does not match the pod's `nodeSelector` or required node affinity.
    NodeAffinity,
    /// The node does not match the affinity that the profile adds to every pod.
    EnforcedNodeAffinity,
    /// The node's kubelet does not declare a feature that the pod needs.
    MissingNodeFeature,
    /// A host port of the pod is in use.
    HostPortConflict,
    /// The pod's required affinity to other pods is not met.
    PodAffinity,
    /// The pod's required anti-affinity to other pods is not met.
    PodAntiAffinity,
    /// The required anti-affinity of another pod repels this one.
    ExistingPodAntiAffinity,
    /// The pod would exceed the skew of a topology spread constraint.
    TopologySpread,
    /// The node lacks the label of a topology spread constraint.
    MissingTopologyLabel,
    /// A volume or its claim is missing, unreachable, in use or over a limit, as the text says.
    Volume(Text),
    /// A ResourceClaim is missing, unreachable or cannot be allocated, as the text says.
    Device(Text),
    /// The pod has these scheduling gates, separated by spaces.
    SchedulingGates(Text),
    /// A ResourceQuota refuses the pod or one of its PVCs, with this message, which names the quota and the resources.
    /// Only `kube_cluster::plan` enforces quotas.
    ResourceQuota(Text),
    /// Admission refuses the pod, one of its PVCs or its workload for another cause than a quota, with this message.
    /// Only `kube_cluster::plan` gives this reason.
    Admission(Text),
    /// A plugin's or an extender's own reason.
    Plugin(Text),
}

impl Reason {
    /// Returns [`Reason::InsufficientResource`] for the resource with this name.
    #[must_use]
    pub fn insufficient(resource: impl Into<Text>) -> Self {
        Self::InsufficientResource(resource.into())
    }

    pub(crate) fn volume(text: impl Into<Text>) -> Self {
        Self::Volume(text.into())
    }

    pub(crate) fn device(text: impl Into<Text>) -> Self {
        Self::Device(text.into())
    }
}

impl<T: Into<Text>> From<T> for Reason {
    fn from(text: T) -> Self {
        Self::Plugin(text.into())
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::InsufficientResource(name) if name == "pods" => "Too many pods",
            Self::InsufficientResource(name) => return write!(f, "Insufficient {name}"),
            Self::UntoleratedTaint(taint) => {
                let (key, value) = taint.split_once('=').unwrap_or((taint, ""));
                return write!(f, "node(s) had untolerated taint {{{key}: {value}}}");
            }
            Self::NodeUnschedulable => "node(s) were unschedulable",
            Self::NodeName => "node(s) didn't match the requested node name",
            Self::NodeAffinity => "node(s) didn't match Pod's node affinity/selector",
            Self::EnforcedNodeAffinity => "node(s) didn't match scheduler-enforced node affinity",
            Self::MissingNodeFeature => "node(s) didn't match Pod's required features",
            Self::HostPortConflict => "node(s) didn't have free ports for the requested pod ports",
            Self::PodAffinity => "node(s) didn't match pod affinity rules",
            Self::PodAntiAffinity => "node(s) didn't match pod anti-affinity rules",
            Self::ExistingPodAntiAffinity => "node(s) didn't satisfy existing pods anti-affinity rules",
            Self::TopologySpread => "node(s) didn't match pod topology spread constraints",
            Self::MissingTopologyLabel => {
                "node(s) didn't match pod topology spread constraints (missing required label)"
            }
            Self::SchedulingGates(names) => return write!(f, "waiting for scheduling gates: [{names}]"),
            Self::Volume(text)
            | Self::Device(text)
            | Self::ResourceQuota(text)
            | Self::Admission(text)
            | Self::Plugin(text) => text,
        };
        f.write_str(text)
    }
}
