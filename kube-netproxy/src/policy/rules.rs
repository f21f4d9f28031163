//! The compiled form of policies: a value that a [`crate::Dataplane`] makes real.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use super::Flow;
use crate::Protocol;

/// What the policies of a cluster mean for the pods of one node. A pod that is missing is open in that direction.
///
/// Connections of a pod to itself, those from its node, and those that exist always pass.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PolicyRules {
    /// What may come to a pod, by its address.
    pub ingress: BTreeMap<IpAddr, Arc<[Allowance]>>,
    /// What a pod may send, by its address.
    pub egress: BTreeMap<IpAddr, Arc<[Allowance]>>,
    /// Whether `egress` also holds for what a pod sends to its own node; see
    /// [`Dataplane::honours_egress_to_node`](crate::Dataplane::honours_egress_to_node).
    pub egress_to_node: bool,
    /// The addresses of each [`Peers::Group`].
    pub groups: BTreeMap<Arc<str>, BTreeSet<IpAddr>>,
}

/// Something that is allowed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct Allowance {
    /// The policy that says so, `namespace/name`.
    pub policy: Arc<str>,
    /// Who is on the other side.
    pub peers: Peers,
    /// The receiver's ports; none for everything, also what has no ports.
    pub ports: Option<PortRange>,
}

/// Who is on the other side.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Peers {
    /// Everybody.
    Anybody,
    /// The pods of a group, by its name.
    Group(Arc<str>),
    /// A range of addresses.
    Range {
        /// The range.
        range: IpNet,
        /// Parts of it that do not count.
        except: Arc<[IpNet]>,
    },
}

/// Ports of one protocol, both ends included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct PortRange {
    /// The protocol.
    pub protocol: Protocol,
    /// The first port.
    pub first: u16,
    /// The last port.
    pub last: u16,
}

impl PolicyRules {
    /// Whether nobody is held back.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ingress.is_empty() && self.egress.is_empty()
    }

    /// What a dataplane does with a new connection, as far as the pods of this node are concerned.
    #[must_use]
    pub fn allows(&self, flow: &Flow) -> bool {
        let side = |pods: &BTreeMap<IpAddr, Arc<[Allowance]>>, pod, other| {
            let allows = |allowance: &Allowance| {
                self.is_among(&allowance.peers, other)
                    && allowance.ports.is_none_or(|ports| {
                        ports.protocol == flow.protocol && (ports.first..=ports.last).contains(&flow.port)
                    })
            };
            pods.get(&pod).is_none_or(|allowances| allowances.iter().any(allows))
        };
        flow.from == flow.to
            || (side(&self.egress, flow.from, flow.to) && side(&self.ingress, flow.to, flow.from))
    }

    fn is_among(&self, peers: &Peers, address: IpAddr) -> bool {
        match peers {
            Peers::Anybody => true,
            Peers::Group(name) => self.groups.get(name).is_some_and(|group| group.contains(&address)),
            Peers::Range { range, except } => {
                range.contains(&address) && !except.iter().any(|part| part.contains(&address))
            }
        }
    }
}
