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
        ![&self.egress, &self.ingress].iter().any(|side| matches!(side, PolicyDecision::Denied { .. }))
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_allowed() { "allowed" } else { "denied" })?;
        let sides = [(&self.sender, &self.egress, "send"), (&self.receiver, &self.ingress, "receive")];
        let known = sides.into_iter().filter_map(|(pod, side, verb)| Some((pod.as_ref()?, side, verb)));
        for (index, (pod, side, verb)) in known.enumerate() {
            f.write_str(if index == 0 { ": " } else { "; " })?;
            match side {
                PolicyDecision::Allowed { policy, rule } => {
                    write!(f, "{pod} may {verb} it by rule {rule} of {policy}")?;
                }
                PolicyDecision::Denied { policies } => {
                    let names = policies.join(", ");
                    write!(f, "{pod} may not {verb} it: no rule of {names} allows it")?;
                }
                PolicyDecision::Near => {
                    write!(f, "{pod} may {verb} it, as both are the same or on one node")?
                }
                PolicyDecision::Open | PolicyDecision::NoPod => {
                    write!(f, "{pod} may {verb} it, as no policy is about that")?
                }
            }
        }
        Ok(())
    }
}
