//! The result of evaluating a connection against NetworkPolicies.

use std::fmt;
use std::sync::Arc;

/// The policy decision for one side of a flow.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum PolicyDecision {
    /// The address on this side of the flow belongs to no known pod.
    NoPod,
    /// No policy selects the pod for this direction: it is non-isolated.
    Open,
    /// Traffic from a pod to itself, or from its node to the pod.
    Near,
    /// A policy rule allows the flow.
    Allowed {
        /// The policy that allows the flow, as `namespace/name`.
        policy: Arc<str>,
        /// Zero-based index of the rule in the policy.
        rule: usize,
    },
    /// Policies select the pod, and none of their rules allows the flow.
    Denied {
        /// The policies that select the pod, as `namespace/name`.
        policies: Vec<Arc<str>>,
    },
}

/// Whether a connection is allowed, and by which policies.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verdict {
    /// The source pod, as `namespace/name`.
    pub sender: Option<String>,
    /// The decision of the source pod's egress policies.
    pub egress: PolicyDecision,
    /// The destination pod, as `namespace/name`.
    pub receiver: Option<String>,
    /// The decision of the destination pod's ingress policies.
    pub ingress: PolicyDecision,
}

impl Verdict {
    /// Whether both the egress and the ingress side allow the connection.
    #[must_use]
    pub fn is_allowed(&self) -> bool {
        !matches!(self.egress, PolicyDecision::Denied { .. })
            && !matches!(self.ingress, PolicyDecision::Denied { .. })
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_allowed() { "allowed" } else { "denied" })?;

        let mut separator = ": ";
        if let Some(sender) = &self.sender {
            f.write_str(separator)?;
            self.egress.explain(f, sender, "send")?;
            separator = "; ";
        }
        if let Some(receiver) = &self.receiver {
            f.write_str(separator)?;
            self.ingress.explain(f, receiver, "receive")?;
        }
        Ok(())
    }
}

impl PolicyDecision {
    fn explain(&self, f: &mut fmt::Formatter<'_>, pod: &str, verb: &str) -> fmt::Result {
        match self {
            Self::Allowed { policy, rule } => write!(f, "{pod} may {verb} it by rule {rule} of {policy}"),
            Self::Denied { policies } => {
                let names = policies.join(", ");
                write!(f, "{pod} may not {verb} it: no rule of {names} allows it")
            }
            Self::Near => write!(f, "{pod} may {verb} it, as both are the same or on one node"),
            Self::Open | Self::NoPod => write!(f, "{pod} may {verb} it, as no policy is about that"),
        }
    }
}
