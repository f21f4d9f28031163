//! Plans the steps by which a machine leaves its cluster. Does no I/O.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

use kube_cluster_compose::{Failure, explained};
use kube_cluster_programs::failure::Refusal;

use crate::state::role::LeaveMarker;

pub(super) struct LeavePlanInput {
    pub(super) dir: PathBuf,
    pub(super) node: String,
    /// The URL of the API server that the machine uses.
    pub(super) server: String,
    pub(super) standing: MembershipStatus,
    pub(super) is_running: bool,
    pub(super) force: bool,
}

/// The machine's membership status in a cluster.
pub(super) enum MembershipStatus {
    /// The machine belongs to no cluster, or is the only control plane node of its own cluster.
    NotJoined,
    /// The machine started to join, but has not registered with the cluster yet.
    Unregistered,
    /// A worker. `has_stray_keys` is set if an interrupted join under an earlier release left the cluster's
    /// keys on it.
    Worker { api: NodeDeletionCheck, has_stray_keys: bool },
    /// A control plane node, with the etcd member list or the error from reading it.
    Member(Result<Vec<ObservedEtcdMember>, Failure>),
    /// A control plane node without an etcd member, with the node that takes over or the reason why none can.
    SharedStore(Result<Successor, Failure>),
    /// An interrupted leave has taken the machine out of its cluster, and only the local cleanup is left.
    Departed(LeaveMarker),
}

impl MembershipStatus {
    /// Returns the API server of a control plane node that can go on without this one.
    pub(super) fn successor(&self) -> Option<&str> {
        match self {
            Self::Member(Ok(members)) => successor(members).ok().map(|member| member.server.as_str()),
            Self::SharedStore(Ok(successor)) => Some(&successor.server),
            _ => None,
        }
    }

    /// Returns the status of this control plane node if it cannot count on a successor.
    pub(super) fn blocked(&self, cause: Failure) -> Self {
        match self {
            Self::SharedStore(_) => Self::SharedStore(Err(cause)),
            _ => Self::Member(Err(cause)),
        }
    }
}

/// A control plane node that stays in a cluster with a shared store.
pub(super) struct Successor {
    /// The URL of another control plane node's API server, which is ready.
    pub(super) server: String,
    /// Whether the Node with this machine's name has another machine's address.
    pub(super) is_replaced: bool,
    /// Whether the data directory has a store from before the shared one.
    pub(super) has_local_store: bool,
}

/// The API server's response to a dry-run deletion of the Node.
pub(super) enum NodeDeletionCheck {
    Allows,
    Forbids(String),
    Unreachable(String),
}

pub(super) struct ObservedEtcdMember {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) address: IpAddr,
    /// The URL of the API server on this member's machine.
    pub(super) server: String,
    pub(super) is_own: bool,
    pub(super) is_learner: bool,
    /// Whether the member serves a linearizable read.
    pub(super) has_quorum: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum LeaveStep {
    /// Reports a failed check that `--force` overrides.
    Override(String),
    Drain {
        server: String,
    },
    StopProcess,
    DeleteNode {
        server: String,
    },
    StopRoles,
    RemoveMember {
        id: String,
        through: IpAddr,
    },
    RecordDeparture(LeaveMarker),
    CleanHost,
    SetDataAside,
    RemoveFiles,
    RemoveService,
    Forget,
}

impl fmt::Display for LeaveStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Override(obstacle) => write!(f, "go on, as --force says, although: {obstacle}"),
            Self::Drain { server } => write!(f, "drain the node through {server}"),
            Self::StopProcess => write!(f, "stop this machine's `cluster`"),
            Self::DeleteNode { .. } => write!(f, "delete the Node"),
            Self::StopRoles => write!(f, "stop the API server, the controller manager and the scheduler"),
            Self::RemoveMember { through, .. } => write!(f, "remove the etcd member through {through}"),
            Self::RecordDeparture(_) => write!(f, "record that the machine has left"),
            Self::CleanHost => write!(f, "remove all containers, and undo the changes to the host"),
            Self::SetDataAside => write!(f, "move the store and the keys to a directory left-*"),
            Self::RemoveFiles => write!(f, "delete the cluster's data, keys and credentials"),
            Self::RemoveService => write!(f, "remove the service, if one runs this data directory"),
            Self::Forget => write!(f, "forget the cluster"),
        }
    }
}

/// The steps that take the machine out of its cluster, and the marker that records it for the local cleanup.
struct Departure {
    steps: Vec<LeaveStep>,
    marker: LeaveMarker,
}

/// The treatment of the machine's Node, with the URL of the API server that is used for it.
#[derive(Clone, Copy)]
enum NodeAction<'a> {
    Keep,
    Drain(&'a str),
    Delete(&'a str),
    DrainAndDelete(&'a str),
}

/// The reason why etcd cannot go on without this machine's member.
#[derive(Debug, thiserror::Error)]
enum NoSuccessor {
    #[error("it is the last control plane node")]
    LastMember,
    #[error("etcd would lose quorum: only {reachable} of its {others} other members are reachable")]
    QuorumLoss { reachable: usize, others: usize },
}

pub(super) fn plan(facts: &LeavePlanInput) -> Result<Vec<LeaveStep>, Refusal> {
    let Departure { mut steps, marker } = match &facts.standing {
        MembershipStatus::NotJoined => {
            let dir = facts.dir.display();
            return Err(Refusal::Final(format!(
                "{dir} has joined no cluster; `cluster --clean` is for a first machine"
            )));
        }
        MembershipStatus::Unregistered => Departure {
            steps: stop_node(facts, NodeAction::Keep),
            marker: LeaveMarker { server: facts.server.clone(), keeps_data: false },
        },
        MembershipStatus::Worker { api, has_stray_keys } => Departure {
            steps: leave_worker(facts, api)?,
            marker: LeaveMarker { server: facts.server.clone(), keeps_data: *has_stray_keys },
        },
        MembershipStatus::Member(Ok(members)) => leave_etcd(facts, members)?,
        MembershipStatus::Member(Err(error)) => abandon_etcd(facts, &explained(&**error))?,
        MembershipStatus::SharedStore(Ok(successor)) => leave_shared_store(facts, successor),
        MembershipStatus::SharedStore(Err(error)) => abandon_cluster(facts, &explained(&**error))?,
        MembershipStatus::Departed(marker) => {
            Departure { steps: stop_node(facts, NodeAction::Keep), marker: marker.clone() }
        }
    };

    // The marker is written first and removed last, so that an interrupted cleanup can resume.
    let keeps_data = marker.keeps_data;
    steps.extend([LeaveStep::RecordDeparture(marker), LeaveStep::CleanHost]);
    if keeps_data {
        steps.push(LeaveStep::SetDataAside);
    }
    steps.extend([LeaveStep::RemoveFiles, LeaveStep::RemoveService, LeaveStep::Forget]);
    Ok(steps)
}

/// Plans the drain, the process stop and the Node deletion.
fn stop_node(facts: &LeavePlanInput, action: NodeAction<'_>) -> Vec<LeaveStep> {
    let mut steps = Vec::new();

    // A stopped node is not drained: its pods could not terminate, and are replaced once the Node is deleted.
    if facts.is_running {
        if let NodeAction::Drain(server) | NodeAction::DrainAndDelete(server) = action {
            steps.push(LeaveStep::Drain { server: server.to_owned() });
        }
        steps.push(LeaveStep::StopProcess);
    }
    if let NodeAction::Delete(server) | NodeAction::DrainAndDelete(server) = action {
        steps.push(LeaveStep::DeleteNode { server: server.to_owned() });
    }
    steps
}

fn leave_worker(facts: &LeavePlanInput, api: &NodeDeletionCheck) -> Result<Vec<LeaveStep>, Refusal> {
    let (obstacle, action) = match api {
        NodeDeletionCheck::Allows => return Ok(stop_node(facts, NodeAction::DrainAndDelete(&facts.server))),
        NodeDeletionCheck::Forbids(reason) => (reason, NodeAction::Drain(&facts.server)),
        NodeDeletionCheck::Unreachable(reason) => (reason, NodeAction::Keep),
    };

    let mut steps = vec![override_or_refuse(facts, obstacle)?];
    steps.extend(stop_node(facts, action));
    Ok(steps)
}

fn leave_shared_store(facts: &LeavePlanInput, successor: &Successor) -> Departure {
    let action =
        if successor.is_replaced { NodeAction::Keep } else { NodeAction::DrainAndDelete(&successor.server) };
    Departure {
        steps: stop_node(facts, action),
        marker: LeaveMarker { server: successor.server.clone(), keeps_data: successor.has_local_store },
    }
}

/// Plans the departure of a control plane node that is, or was, an etcd member.
fn leave_etcd(facts: &LeavePlanInput, members: &[ObservedEtcdMember]) -> Result<Departure, Refusal> {
    let successor = match successor(members) {
        Ok(successor) => successor,
        Err(reason) => return abandon_etcd(facts, &reason.to_string()),
    };

    let own = members.iter().find(|member| member.is_own);
    // The Node with this name may already belong to a replacement machine.
    let is_replaced = members.iter().any(|member| !member.is_own && member.name == facts.node);
    let action = if is_replaced {
        NodeAction::Keep
    } else if own.is_some() {
        NodeAction::DrainAndDelete(&successor.server)
    } else {
        NodeAction::Delete(&successor.server)
    };

    let mut steps = stop_node(facts, action);
    // Stop the components while etcd still serves them, so that they release their Leases and the API server
    // withdraws from its Service's endpoints.
    steps.push(LeaveStep::StopRoles);
    if let Some(own) = own {
        steps.push(LeaveStep::RemoveMember { id: own.id.clone(), through: successor.address });
    }

    // Keep the data of a member that a recovery removed, because it may hold writes that the cluster lacks.
    let marker = LeaveMarker { server: successor.server.clone(), keeps_data: own.is_none() };
    Ok(Departure { steps, marker })
}

/// Plans the forced departure of a control plane node that has no successor. It changes nothing in the cluster.
fn abandon_cluster(facts: &LeavePlanInput, obstacle: &str) -> Result<Departure, Refusal> {
    let mut steps = vec![override_or_refuse(facts, obstacle)?];
    steps.extend(stop_node(facts, NodeAction::Keep));

    // This machine may have the last copy of the keys.
    let marker = LeaveMarker { server: facts.server.clone(), keeps_data: true };
    Ok(Departure { steps, marker })
}

/// Like [`abandon_cluster`], for an etcd member, whose components run as static pods.
fn abandon_etcd(facts: &LeavePlanInput, obstacle: &str) -> Result<Departure, Refusal> {
    let mut departure = abandon_cluster(facts, obstacle)?;
    departure.steps.push(LeaveStep::StopRoles);
    Ok(departure)
}

/// Returns another reachable voter, provided that enough voters are reachable to keep quorum without this machine.
fn successor(members: &[ObservedEtcdMember]) -> Result<&ObservedEtcdMember, NoSuccessor> {
    let others: Vec<_> = members.iter().filter(|member| !member.is_own && !member.is_learner).collect();
    if others.is_empty() {
        return Err(NoSuccessor::LastMember);
    }

    let reachable: Vec<_> = others.iter().copied().filter(|member| member.has_quorum).collect();
    match reachable.first().copied() {
        Some(successor) if reachable.len() > others.len() / 2 => Ok(successor),
        _ => Err(NoSuccessor::QuorumLoss { reachable: reachable.len(), others: others.len() }),
    }
}

fn override_or_refuse(facts: &LeavePlanInput, obstacle: &str) -> Result<LeaveStep, Refusal> {
    if facts.force {
        Ok(LeaveStep::Override(obstacle.to_owned()))
    } else {
        Err(needs_force(&facts.server, obstacle))
    }
}

pub(super) fn needs_force(server: &str, obstacle: &str) -> Refusal {
    Refusal::NeedsForce(format!(
        "the machine is still a node of {server}: {obstacle} (use --force to leave anyway)"
    ))
}
