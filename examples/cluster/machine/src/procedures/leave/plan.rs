//! Plans the steps by which a machine leaves its cluster. Does no I/O.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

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
    Worker {
        api: NodeDeletionCheck,
        has_stray_keys: bool,
    },
    /// A control plane node, with the etcd member list or the error from reading it.
    Member(Result<Vec<ObservedEtcdMember>, String>),
    /// A control plane node without an etcd member, with the node that takes over or the reason why none can.
    SharedStore(Result<Successor, String>),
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
    pub(super) fn blocked(&self, cause: String) -> Self {
        match self {
            Self::SharedStore(_) => Self::SharedStore(Err(cause)),
            _ => Self::Member(Err(cause)),
        }
    }
}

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

pub(super) fn plan(facts: &LeavePlanInput) -> Result<Vec<LeaveStep>, Refusal> {
    let (mut steps, departure) = match &facts.standing {
        MembershipStatus::NotJoined => {
            let dir = facts.dir.display();
            return Err(Refusal::Final(format!(
                "{dir} has joined no cluster; `cluster --clean` is for a first machine"
            )));
        }
        MembershipStatus::Unregistered => (leave_node(facts, None, None), departure(&facts.server, false)),
        MembershipStatus::Worker { api, has_stray_keys } => {
            (leave_worker(facts, api)?, departure(&facts.server, *has_stray_keys))
        }
        MembershipStatus::Member(members) => leave_control_plane(facts, members)?,
        MembershipStatus::SharedStore(successor) => leave_shared_store(facts, successor)?,
        MembershipStatus::Departed(departure) => (leave_node(facts, None, None), departure.clone()),
    };

    let set_aside = departure.keeps_data.then_some(LeaveStep::SetDataAside);
    steps.extend([LeaveStep::RecordDeparture(departure), LeaveStep::CleanHost]);
    steps.extend(set_aside);
    steps.extend([LeaveStep::RemoveFiles, LeaveStep::RemoveService, LeaveStep::Forget]);
    Ok(steps)
}

fn departure(server: &str, keeps_data: bool) -> LeaveMarker {
    LeaveMarker { server: server.to_owned(), keeps_data }
}

/// Plans the drain, the process stop and the Node deletion. A stopped node is not drained: its pods could not
/// terminate, and are replaced once the Node is deleted.
fn leave_node(
    facts: &LeavePlanInput,
    drain_through: Option<&str>,
    delete_through: Option<&str>,
) -> Vec<LeaveStep> {
    let drain =
        drain_through.filter(|_| facts.is_running).map(|server| LeaveStep::Drain { server: server.into() });
    let delete = delete_through.map(|server| LeaveStep::DeleteNode { server: server.into() });
    [drain, facts.is_running.then_some(LeaveStep::StopProcess), delete].into_iter().flatten().collect()
}

fn leave_worker(facts: &LeavePlanInput, api: &NodeDeletionCheck) -> Result<Vec<LeaveStep>, Refusal> {
    let server = Some(facts.server.as_str());
    Ok(match api {
        NodeDeletionCheck::Allows => leave_node(facts, server, server),
        NodeDeletionCheck::Forbids(reason) => {
            [vec![override_or_refuse(facts, reason)?], leave_node(facts, server, None)].concat()
        }
        NodeDeletionCheck::Unreachable(reason) => {
            [vec![override_or_refuse(facts, reason)?], leave_node(facts, None, None)].concat()
        }
    })
}

fn leave_shared_store(
    facts: &LeavePlanInput,
    successor: &Result<Successor, String>,
) -> Result<(Vec<LeaveStep>, LeaveMarker), Refusal> {
    Ok(match successor {
        Ok(Successor { server, is_replaced, has_local_store }) => {
            let through = (!is_replaced).then_some(server.as_str());
            (leave_node(facts, through, through), departure(server, *has_local_store))
        }
        // This machine may have the last copy of the keys.
        Err(reason) => {
            let steps = [vec![override_or_refuse(facts, reason)?], leave_node(facts, None, None)];
            (steps.concat(), departure(&facts.server, true))
        }
    })
}

fn leave_control_plane(
    facts: &LeavePlanInput,
    members: &Result<Vec<ObservedEtcdMember>, String>,
) -> Result<(Vec<LeaveStep>, LeaveMarker), Refusal> {
    let found =
        members.as_ref().map_err(String::clone).and_then(|members| Ok((members, successor(members)?)));
    let (members, successor) = match found {
        Ok(found) => found,
        Err(reason) => {
            let steps = [
                vec![override_or_refuse(facts, &reason)?],
                leave_node(facts, None, None),
                vec![LeaveStep::StopRoles],
            ];
            return Ok((steps.concat(), departure(&facts.server, true)));
        }
    };

    let own = members.iter().find(|member| member.is_own);
    let server = Some(successor.server.as_str());
    // The Node with this name may already belong to a replacement machine.
    let is_replaced = members.iter().any(|member| !member.is_own && member.name == facts.node);
    let through = server.filter(|_| !is_replaced);

    let mut steps = leave_node(facts, through.filter(|_| own.is_some()), through);
    // Stop the components while etcd still serves them, so that they release their Leases and the API server
    // withdraws from its Service's endpoints.
    steps.push(LeaveStep::StopRoles);
    steps.extend(own.map(|own| LeaveStep::RemoveMember { id: own.id.clone(), through: successor.address }));

    // Keep the data of a member that a recovery removed, because it may hold writes that the cluster lacks.
    Ok((steps, departure(&successor.server, own.is_none())))
}

/// Returns another reachable voter, provided that enough voters are reachable to keep quorum without this machine.
fn successor(members: &[ObservedEtcdMember]) -> Result<&ObservedEtcdMember, String> {
    let others = Vec::from_iter(members.iter().filter(|member| !member.is_own && !member.is_learner));
    let reachable = Vec::from_iter(others.iter().filter(|member| member.has_quorum));

    match (reachable.first(), reachable.len(), others.len()) {
        (Some(successor), up, all) if up > all / 2 => Ok(successor),
        (.., 0) => Err("it is the last control plane node".to_owned()),
        (_, up, all) => {
            Err(format!("etcd would lose quorum: only {up} of its {all} other members are reachable"))
        }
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
