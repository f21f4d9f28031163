//! Plans the steps by which a machine joins a cluster or resumes as a node. Does no I/O.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

use kube_cluster_programs::failure::{Error, ErrorKind};
use kube_cluster_programs::state_dir::in_use_message;

use super::ExchangeError;
use crate::components::bootstrap::discover::ADVICE;
use crate::state::role::MachineRole;

pub(super) struct JoinPlanInput {
    pub(super) dir: PathBuf,
    pub(super) role: MachineRole,
    pub(super) was_restored: bool,
    pub(super) has_store: bool,
    pub(super) is_running: bool,
    pub(super) node: String,
    /// The URL of the API server that the machine has already joined, if any.
    pub(super) joined_server: Option<String>,
    /// `false` if the given CA hash cannot be linked to the cluster that the machine has already joined.
    pub(super) is_hash_known: bool,
    /// The identities of the machine's cluster and of the one that new join input leads to, if both are known.
    pub(super) clusters: Option<(String, String)>,
    pub(super) discovery: DiscoveryOutcome,
    pub(super) control_plane: ControlPlaneJoinOutcome,
    pub(super) force: bool,
}

/// The outcome of token discovery.
pub(super) enum DiscoveryOutcome {
    /// No token was given, or the machine already has credentials from that CA.
    Skipped,
    Failed(ErrorKind, String),
    Verified {
        server: String,
        node: ExistingNodeOwnership,
        has_other_ranges: bool,
    },
}

/// The state of the Node with this machine's name in the discovered cluster.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum ExistingNodeOwnership {
    Absent,
    /// The Node has no trusted CAs annotation.
    Unattributed,
    /// The Node's annotation lists a CA that this machine trusts, which proves that this is the cluster that
    /// the machine joined earlier.
    Own,
    Foreign,
}

/// The outcome of a request to join as a control plane node.
pub(super) enum ControlPlaneJoinOutcome {
    NotRequested,
    Failed(ErrorKind, String),
    /// The shared keys were decrypted. Holds the etcd members that have this machine's name or address.
    Available(Vec<ConflictingEtcdMember>),
    /// The shared keys were decrypted, and the cluster has an external or a custom store.
    SharedStore,
}

pub(super) struct ConflictingEtcdMember {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) address: IpAddr,
    pub(super) is_listening: bool,
    /// Whether another machine's Node has this etcd member's name.
    pub(super) has_node: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum JoinStep {
    DiscardKeys,
    RemoveLeftovers,
    RequestCertificate,
    RecordCluster,
    RemoveMember { id: String, name: String },
    VerifyStore,
    WriteMembership,
    WriteKeys,
    Save,
    StartWorker,
    StartLearner,
    StartControlPlane,
    StartOwnCluster,
}

impl fmt::Display for JoinStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DiscardKeys => "delete the keys that an interrupted join has left",
            Self::RemoveLeftovers => {
                "delete the credentials and settings of an earlier cluster, if there are any"
            }
            Self::RequestCertificate => "request the node's client certificate with the token",
            Self::RecordCluster => "record the cluster's identity",
            Self::RemoveMember { name, .. } => {
                return write!(f, "remove the etcd member {name}, which this machine replaces");
            }
            Self::VerifyStore => "check that this machine sees the cluster's store",
            Self::WriteMembership => "record that this machine is a control plane node",
            Self::WriteKeys => "save the cluster's keys",
            Self::Save => "save the cluster's address and CA, and the node's settings",
            Self::StartWorker => "start the node",
            Self::StartLearner => {
                "start etcd as a learner, promote it, and start the control plane and the node"
            }
            Self::StartControlPlane => "start the control plane and the node",
            Self::StartOwnCluster => "start the cluster that was restored on this machine",
        })
    }
}

pub(super) fn plan(facts: &JoinPlanInput) -> Result<Vec<JoinStep>, Error> {
    let dir = facts.dir.display();
    match facts.role {
        MachineRole::First | MachineRole::FirstMember if facts.was_restored => {
            return Ok(vec![JoinStep::StartOwnCluster]);
        }
        MachineRole::First | MachineRole::FirstMember => {
            return Err(Error::new(
                ErrorKind::Refused,
                format!(
                    "{dir} belongs to this machine's own cluster: start `cluster` without `join`, or set --data-dir to another directory"
                ),
            ));
        }
        MachineRole::Leaving => return Err(Error::new(ErrorKind::Refused, interrupted(facts))),
        _ if facts.is_running => {
            return Err(Error::new(ErrorKind::DataDirInUse, in_use_message(dir)));
        }
        _ => {}
    }

    let mut steps = match &facts.joined_server {
        None => first_join(facts)?,
        Some(server) => rejoin(facts, server)?,
    };
    let promotion = become_control_plane(facts)?;
    let start = match facts.role {
        MachineRole::ControlPlane => JoinStep::StartControlPlane,
        MachineRole::Learner => JoinStep::StartLearner,
        _ if promotion.is_empty() => JoinStep::StartWorker,
        _ if promotion.contains(&JoinStep::VerifyStore) => JoinStep::StartControlPlane,
        _ => JoinStep::StartLearner,
    };

    // A control plane node signs its own certificates.
    steps.retain(|step| *step != JoinStep::RequestCertificate || start == JoinStep::StartWorker);
    Ok([steps, promotion, vec![JoinStep::Save, start]].concat())
}

fn interrupted(facts: &JoinPlanInput) -> String {
    facts.role.interruption_message(&facts.dir).unwrap_or_default()
}

fn first_join(facts: &JoinPlanInput) -> Result<Vec<JoinStep>, Error> {
    let dir = facts.dir.display();
    let name = &facts.node;

    match &facts.discovery {
        DiscoveryOutcome::Skipped if facts.role == MachineRole::Enrolling => {
            Err(Error::new(ErrorKind::Refused, interrupted(facts)))
        }
        DiscoveryOutcome::Skipped => Err(Error::new(
            ErrorKind::Refused,
            format!(
                "{dir} has not joined a cluster yet; joining needs an address, a token and a CA hash: {ADVICE}"
            ),
        )),
        DiscoveryOutcome::Failed(kind, reason) => {
            Err(Error::new(*kind, ExchangeError(reason.clone().into())))
        }
        DiscoveryOutcome::Verified { node: ExistingNodeOwnership::Absent, .. } => {
            let discard = (facts.role == MachineRole::Enrolling).then_some(JoinStep::DiscardKeys);
            let steps = [JoinStep::RemoveLeftovers, JoinStep::RequestCertificate, JoinStep::RecordCluster];
            Ok(discard.into_iter().chain(steps).collect())
        }
        // A second machine with the same node name would take over the first one's pods.
        DiscoveryOutcome::Verified { server, .. } => Err(Error::new(
            ErrorKind::Refused,
            format!(
                "{server} has a node {name} already: choose another name with --node-name, or `kubectl delete node {name}` if that machine is gone"
            ),
        )),
    }
}

/// Plans the start of an already joined machine. A worker that missed a CA rotation requests new credentials, but
/// without `force` only from its own cluster, because another one would end its pods.
fn rejoin(facts: &JoinPlanInput, joined_server: &str) -> Result<Vec<JoinStep>, Error> {
    let is_same = facts.clusters.as_ref().map(|(own, other)| own == other);
    let mut needs_force = false;

    let detail = match &facts.discovery {
        DiscoveryOutcome::Skipped | DiscoveryOutcome::Failed(..) if facts.is_hash_known => {
            return Ok(Vec::new());
        }
        DiscoveryOutcome::Skipped => String::new(),
        DiscoveryOutcome::Failed(_, reason) => {
            format!(". The CA hash is not that of its CA, and could not be verified: {reason}")
        }
        DiscoveryOutcome::Verified { node, .. }
            if is_same.unwrap_or(facts.is_hash_known || *node == ExistingNodeOwnership::Own) =>
        {
            return Ok(vec![JoinStep::RequestCertificate]);
        }
        DiscoveryOutcome::Verified { server, has_other_ranges: true, .. } => {
            format!(". {server} is another cluster, with other CIDRs")
        }
        DiscoveryOutcome::Verified { server, node: ExistingNodeOwnership::Foreign, .. } => {
            format!(
                ". {server} is another cluster, with a Node of this name: delete that there to follow it with --force"
            )
        }
        DiscoveryOutcome::Verified { .. } if facts.force => {
            return Ok(vec![JoinStep::RequestCertificate, JoinStep::RecordCluster]);
        }
        DiscoveryOutcome::Verified { server, .. } => {
            needs_force = true;
            match &facts.clusters {
                Some((own, other)) => format!(
                    ". It is in the cluster {own}, and {server} is {other}: use --force to follow that, with the volumes and without the pods"
                ),
                None => format!(
                    ". {server} has another CA and no record of this node: use --force if it is the same cluster after a rotation of its CA"
                ),
            }
        }
    };

    let dir = facts.dir.display();
    let name = &facts.node;
    let text =
        format!("{dir} belongs to the node {name} of {joined_server}: `cluster leave` ends that{detail}");
    Err(if needs_force {
        Error::new(ErrorKind::NeedsForce, text)
    } else {
        Error::new(ErrorKind::Refused, text)
    })
}

/// Plans the steps to become a control plane node. The HA membership record is written before the CA keys.
/// After an interruption, CA keys without that record would suggest that this machine created the cluster, or
/// would be left behind on a worker.
fn become_control_plane(facts: &JoinPlanInput) -> Result<Vec<JoinStep>, Error> {
    let conflicts = match &facts.control_plane {
        _ if matches!(facts.role, MachineRole::Learner | MachineRole::ControlPlane) => return Ok(Vec::new()),
        ControlPlaneJoinOutcome::NotRequested
            if facts.role == MachineRole::Enrolling && facts.joined_server.is_some() =>
        {
            return Err(Error::new(ErrorKind::Refused, interrupted(facts)));
        }
        ControlPlaneJoinOutcome::NotRequested => return Ok(Vec::new()),
        ControlPlaneJoinOutcome::Failed(kind, reason) => {
            return Err(Error::new(*kind, ExchangeError(reason.clone().into())));
        }
        ControlPlaneJoinOutcome::SharedStore => {
            return Ok(vec![JoinStep::VerifyStore, JoinStep::WriteMembership, JoinStep::WriteKeys]);
        }
        ControlPlaneJoinOutcome::Available(_) if facts.has_store => {
            let store = facts.dir.join("store");
            return Err(Error::new(
                ErrorKind::Refused,
                format!("{} holds the data of an earlier cluster: move it away", store.display()),
            ));
        }
        ControlPlaneJoinOutcome::Available(conflicts) => conflicts,
    };

    let removals = conflicts.iter().map(replace_member);
    removals.chain([JoinStep::WriteMembership, JoinStep::WriteKeys].map(Ok)).collect()
}

fn replace_member(
    ConflictingEtcdMember { id, name, address, is_listening, has_node }: &ConflictingEtcdMember,
) -> Result<JoinStep, Error> {
    let remedy = match (is_listening, has_node) {
        (false, false) => return Ok(JoinStep::RemoveMember { id: id.clone(), name: name.clone() }),
        (true, _) => {
            "it is running, so run `cluster leave` there, or use another --node-name and --node-ip".to_owned()
        }
        (false, true) => format!("run `kubectl delete node {name}` if that machine is gone"),
    };
    Err(Error::new(ErrorKind::Refused, format!("etcd already has a member {name} at {address}: {remedy}")))
}
