//! A question and its answer.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use crate::Protocol;

/// A connection attempt, with the destination after Service translation (DNAT).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Flow {
    /// The source address.
    pub from: IpAddr,
    /// The destination address.
    pub to: IpAddr,
    /// The transport protocol.
    pub protocol: Protocol,
    /// The destination port.
    pub port: u16,
}

impl Flow {
    /// Creates a flow.
    #[must_use]
    pub fn new(from: IpAddr, to: IpAddr, protocol: Protocol, port: u16) -> Self {
        Self { from, to, protocol, port }
    }

    /// Creates a TCP flow.
    #[must_use]
    pub fn tcp(from: IpAddr, to: IpAddr, port: u16) -> Self {
        Self::new(from, to, Protocol::Tcp, port)
    }
}

/// The policy decision for one side of a flow.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Decision {
    /// There is no pod on this side.
    NoPod,
    /// No policy selects the pod for this direction: it is non-isolated.
    Open,
    /// Both sides are the same pod, or a pod and its node where that is exempt.
    Near,
    /// A rule allows it.
    Allowed {
        /// The policy, `namespace/name`.
        policy: Arc<str>,
        /// Zero-based index of the rule in the policy.
        rule: usize,
    },
    /// Policies select the pod, and none of their rules allows it.
    Denied {
        /// These policies, `namespace/name`.
        policies: Vec<Arc<str>>,
    },
}

/// Whether a connection is allowed, and by which policies.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verdict {
    /// The pod that sends, `namespace/name`.
    pub sender: Option<String>,
    /// What the sender's egress policies say.
    pub egress: Decision,
    /// The pod that receives, `namespace/name`.
    pub receiver: Option<String>,
    /// What the receiver's ingress policies say.
    pub ingress: Decision,
}

impl Verdict {
    /// Whether both sides allow it.
    #[must_use]
    pub fn is_allowed(&self) -> bool {
        ![&self.egress, &self.ingress].iter().any(|side| matches!(side, Decision::Denied { .. }))
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_allowed() { "allowed" } else { "denied" })?;
        let sides = [(&self.sender, &self.egress, "send"), (&self.receiver, &self.ingress, "receive")];
        let known = sides.into_iter().filter_map(|(pod, side, verb)| Some((pod.as_ref()?, side, verb)));
        for (at, (pod, side, verb)) in known.enumerate() {
            f.write_str(if at == 0 { ": " } else { "; " })?;
            match side {
                Decision::Allowed { policy, rule } => {
                    write!(f, "{pod} may {verb} it by rule {rule} of {policy}")?;
                }
                Decision::Denied { policies } => {
                    let names = policies.join(", ");
                    write!(f, "{pod} may not {verb} it: no rule of {names} allows it")?;
                }
                Decision::Near => write!(f, "{pod} may {verb} it, as both are the same or on one node")?,
                Decision::Open | Decision::NoPod => {
                    write!(f, "{pod} may {verb} it, as no policy is about that")?
                }
            }
        }
        Ok(())
    }
}
