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
    pub(super) clusters: Option<ClusterIds>,
    pub(super) discovery: DiscoveryOutcome,
    pub(super) control_plane: ControlPlaneJoinOutcome,
    pub(super) force: bool,
}

/// The identities of the cluster that a machine has joined, and of the one that discovery has found.
pub(super) struct ClusterIds {
    pub(super) own: String,
    pub(super) discovered: String,
}

impl ClusterIds {
    pub(super) fn are_equal(&self) -> bool {
        self.own == self.discovered
    }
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
            return Err(refused(format!(
                "{dir} belongs to this machine's own cluster: start `cluster` without `join`, \
                 or set --data-dir to another directory"
            )));
        }
        MachineRole::Leaving => return Err(interrupted(facts)),
        _ => {}
    }
    if facts.is_running {
        return Err(Error::new(ErrorKind::DataDirInUse, in_use_message(dir)));
    }

    let mut steps = match &facts.joined_server {
        None => first_join(facts)?,
        Some(server) => rejoin(facts, server)?,
    };
    let promotion = become_control_plane(facts)?;
    let start = start_step(facts);

    // A control plane node signs its own certificates.
    if start != JoinStep::StartWorker {
        steps.retain(|step| *step != JoinStep::RequestCertificate);
    }
    steps.extend(promotion);
    steps.extend([JoinStep::Save, start]);
    Ok(steps)
}

/// Returns the last step. A control plane node resumes its role, and any other machine gets the one that it requests.
fn start_step(facts: &JoinPlanInput) -> JoinStep {
    match facts.role {
        MachineRole::ControlPlane => JoinStep::StartControlPlane,
        MachineRole::Learner => JoinStep::StartLearner,
        _ => match facts.control_plane {
            ControlPlaneJoinOutcome::NotRequested => JoinStep::StartWorker,
            // With a shared store, the machine gets no etcd member that would have to catch up.
            ControlPlaneJoinOutcome::SharedStore => JoinStep::StartControlPlane,
            ControlPlaneJoinOutcome::Available(_) | ControlPlaneJoinOutcome::Failed(..) => {
                JoinStep::StartLearner
            }
        },
    }
}

fn first_join(facts: &JoinPlanInput) -> Result<Vec<JoinStep>, Error> {
    let dir = facts.dir.display();
    let name = &facts.node;

    match &facts.discovery {
        DiscoveryOutcome::Skipped if facts.role == MachineRole::Enrolling => Err(interrupted(facts)),
        DiscoveryOutcome::Skipped => Err(refused(format!(
            "{dir} has not joined a cluster yet; joining needs an address, a token and a CA hash: {ADVICE}"
        ))),
        DiscoveryOutcome::Failed(kind, reason) => Err(retryable(*kind, reason)),
        DiscoveryOutcome::Verified { node: ExistingNodeOwnership::Absent, .. } => {
            let mut steps = Vec::new();
            if facts.role == MachineRole::Enrolling {
                steps.push(JoinStep::DiscardKeys);
            }
            steps.extend([JoinStep::RemoveLeftovers, JoinStep::RequestCertificate, JoinStep::RecordCluster]);
            Ok(steps)
        }
        // A second machine with the same node name would take over the first one's pods.
        DiscoveryOutcome::Verified { server, .. } => Err(refused(format!(
            "{server} has a node {name} already: choose another name with --node-name, \
             or `kubectl delete node {name}` if that machine is gone"
        ))),
    }
}

/// Plans the start of an already joined machine. A worker that missed a CA rotation requests new credentials, but
/// without `force` only from its own cluster, because another one would end its pods.
fn rejoin(facts: &JoinPlanInput, joined_server: &str) -> Result<Vec<JoinStep>, Error> {
    let dir = facts.dir.display();
    let name = &facts.node;
    let joined = format!("{dir} belongs to the node {name} of {joined_server}: `cluster leave` ends that");

    match &facts.discovery {
        DiscoveryOutcome::Skipped | DiscoveryOutcome::Failed(..) if facts.is_hash_known => Ok(Vec::new()),
        DiscoveryOutcome::Skipped => Err(refused(joined)),
        DiscoveryOutcome::Failed(_, reason) => Err(refused(format!(
            "{joined}. The CA hash is not that of its CA, and could not be verified: {reason}"
        ))),
        DiscoveryOutcome::Verified { node, .. } if is_own_cluster(facts, *node) => {
            Ok(vec![JoinStep::RequestCertificate])
        }
        DiscoveryOutcome::Verified { server, has_other_ranges: true, .. } => {
            Err(refused(format!("{joined}. {server} is another cluster, with other CIDRs")))
        }
        DiscoveryOutcome::Verified { server, node: ExistingNodeOwnership::Foreign, .. } => {
            Err(refused(format!(
                "{joined}. {server} is another cluster, with a Node of this name: \
             delete that there to follow it with --force"
            )))
        }
        DiscoveryOutcome::Verified { .. } if facts.force => {
            Ok(vec![JoinStep::RequestCertificate, JoinStep::RecordCluster])
        }
        DiscoveryOutcome::Verified { server, .. } => {
            let advice = match &facts.clusters {
                Some(ClusterIds { own, discovered }) => format!(
                    "It is in the cluster {own}, and {server} is {discovered}: \
                     use --force to follow that, with the volumes and without the pods"
                ),
                None => format!(
                    "{server} has another CA and no record of this node: \
                     use --force if it is the same cluster after a rotation of its CA"
                ),
            };
            Err(Error::new(ErrorKind::NeedsForce, format!("{joined}. {advice}")))
        }
    }
}

/// Whether the discovered cluster is the one that the machine has joined. The identities outrank the CA.
fn is_own_cluster(facts: &JoinPlanInput, node: ExistingNodeOwnership) -> bool {
    match &facts.clusters {
        Some(ids) => ids.are_equal(),
        None => facts.is_hash_known || node == ExistingNodeOwnership::Own,
    }
}

/// Plans the steps to become a control plane node. The HA membership record is written before the CA keys.
/// After an interruption, CA keys without that record would suggest that this machine created the cluster, or
/// would be left behind on a worker.
fn become_control_plane(facts: &JoinPlanInput) -> Result<Vec<JoinStep>, Error> {
    if matches!(facts.role, MachineRole::Learner | MachineRole::ControlPlane) {
        return Ok(Vec::new());
    }

    let mut steps = Vec::new();
    match &facts.control_plane {
        ControlPlaneJoinOutcome::NotRequested => {
            if facts.role == MachineRole::Enrolling && facts.joined_server.is_some() {
                return Err(interrupted(facts));
            }
            return Ok(Vec::new());
        }
        ControlPlaneJoinOutcome::Failed(kind, reason) => return Err(retryable(*kind, reason)),
        ControlPlaneJoinOutcome::SharedStore => steps.push(JoinStep::VerifyStore),
        ControlPlaneJoinOutcome::Available(conflicts) => {
            if facts.has_store {
                let store = facts.dir.join("store");
                let store = store.display();
                return Err(refused(format!("{store} holds the data of an earlier cluster: move it away")));
            }
            for member in conflicts {
                steps.push(replace_member(member)?);
            }
        }
    }

    steps.extend([JoinStep::WriteMembership, JoinStep::WriteKeys]);
    Ok(steps)
}

/// Plans the removal of a conflicting etcd member, unless its machine may still be in use.
fn replace_member(member: &ConflictingEtcdMember) -> Result<JoinStep, Error> {
    let name = &member.name;
    let remedy = if member.is_listening {
        "it is running, so run `cluster leave` there, or use another --node-name and --node-ip".to_owned()
    } else if member.has_node {
        format!("run `kubectl delete node {name}` if that machine is gone")
    } else {
        return Ok(JoinStep::RemoveMember { id: member.id.clone(), name: name.clone() });
    };
    Err(refused(format!("etcd already has a member {name} at {}: {remedy}", member.address)))
}

fn refused(message: String) -> Error {
    Error::new(ErrorKind::Refused, message)
}

/// Returns the refusal for a machine whose join or leave was interrupted.
fn interrupted(facts: &JoinPlanInput) -> Error {
    refused(facts.role.interruption_message(&facts.dir).unwrap_or_default())
}

/// Returns the error for a failed exchange with the cluster, which a waiting join tries again.
fn retryable(kind: ErrorKind, reason: &str) -> Error {
    Error::new(kind, ExchangeError(reason.into()))
}
