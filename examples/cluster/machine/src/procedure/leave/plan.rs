//! The steps by which a machine leaves. Pure.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

use crate::join::Departure;

pub(super) struct Facts {
    pub(super) dir: PathBuf,
    pub(super) node: String,
    /// The API server that the machine itself uses.
    pub(super) server: String,
    pub(super) standing: Standing,
    pub(super) is_running: bool,
    pub(super) force: bool,
}

/// The machine's relation to a cluster.
pub(super) enum Standing {
    /// It belongs to none, or is the only control plane node of its own.
    NotJoined,
    /// The cluster has not heard of it yet.
    Unregistered,
    /// An earlier release may have left the cluster's keys on a worker, when a join was interrupted.
    Worker {
        api: Api,
        has_stray_keys: bool,
    },
    /// The etcd members, or why they are unknown.
    Member(Result<Vec<MemberFacts>, String>),
    Departed(Departure),
}

/// The API server's answer to a dry run of deleting the Node.
pub(super) enum Api {
    Allows,
    Forbids(String),
    Unreachable(String),
}

pub(super) struct MemberFacts {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) address: IpAddr,
    /// The API server on its machine.
    pub(super) server: String,
    pub(super) is_own: bool,
    pub(super) is_learner: bool,
    /// Whether it answers a linearizable read.
    pub(super) has_quorum: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    /// `--force` passes over this obstacle.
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
    RecordDeparture(Departure),
    CleanHost,
    SetDataAside,
    RemoveFiles,
    RemoveService,
    Forget,
}

impl fmt::Display for Step {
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

pub(super) fn plan(facts: &Facts) -> Result<Vec<Step>, String> {
    let (mut steps, departure) = match &facts.standing {
        Standing::NotJoined => {
            let dir = facts.dir.display();
            return Err(format!("{dir} has joined no cluster; `cluster --clean` is for a first machine"));
        }
        Standing::Unregistered => (leave_node(facts, None, None), departure(&facts.server, false)),
        Standing::Worker { api, has_stray_keys } => {
            (leave_worker(facts, api)?, departure(&facts.server, *has_stray_keys))
        }
        Standing::Member(members) => leave_control_plane(facts, members)?,
        Standing::Departed(departure) => (leave_node(facts, None, None), departure.clone()),
    };
    let set_aside = departure.keeps_data.then_some(Step::SetDataAside);
    steps.extend([Step::RecordDeparture(departure), Step::CleanHost]);
    steps.extend(set_aside);
    steps.extend([Step::RemoveFiles, Step::RemoveService, Step::Forget]);
    Ok(steps)
}

fn departure(server: &str, keeps_data: bool) -> Departure {
    Departure { server: server.to_owned(), keeps_data }
}

/// A stopped node is not drained: its pods could not end, and are replaced once the Node is deleted.
fn leave_node(facts: &Facts, drain_through: Option<&str>, delete_through: Option<&str>) -> Vec<Step> {
    let drain =
        drain_through.filter(|_| facts.is_running).map(|server| Step::Drain { server: server.into() });
    let delete = delete_through.map(|server| Step::DeleteNode { server: server.into() });
    [drain, facts.is_running.then_some(Step::StopProcess), delete].into_iter().flatten().collect()
}

fn leave_worker(facts: &Facts, api: &Api) -> Result<Vec<Step>, String> {
    let server = Some(facts.server.as_str());
    Ok(match api {
        Api::Allows => leave_node(facts, server, server),
        Api::Forbids(why) => [vec![forced(facts, why)?], leave_node(facts, server, None)].concat(),
        Api::Unreachable(why) => [vec![forced(facts, why)?], leave_node(facts, None, None)].concat(),
    })
}

fn leave_control_plane(
    facts: &Facts,
    members: &Result<Vec<MemberFacts>, String>,
) -> Result<(Vec<Step>, Departure), String> {
    let found =
        members.as_ref().map_err(String::clone).and_then(|members| Ok((members, successor(members)?)));
    let (members, successor) = match found {
        Ok(found) => found,
        Err(why) => {
            let steps = [vec![forced(facts, &why)?], leave_node(facts, None, None), vec![Step::StopRoles]];
            return Ok((steps.concat(), departure(&facts.server, true)));
        }
    };
    let (own, server) = (members.iter().find(|member| member.is_own), Some(successor.server.as_str()));
    // The Node of this name may by now be that of a replacement.
    let is_replaced = members.iter().any(|member| !member.is_own && member.name == facts.node);
    let through = server.filter(|_| !is_replaced);
    let mut steps = leave_node(facts, through.filter(|_| own.is_some()), through);
    // While they have a store they release their leases, and the API server leaves its Service.
    steps.push(Step::StopRoles);
    steps.extend(own.map(|own| Step::RemoveMember { id: own.id.clone(), through: successor.address }));
    // A member that a recovery has removed may hold writes that the cluster lacks.
    Ok((steps, departure(&successor.server, own.is_none())))
}

/// Another voter that answers, if enough of them do to go on without this machine.
fn successor(members: &[MemberFacts]) -> Result<&MemberFacts, String> {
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

fn forced(facts: &Facts, obstacle: &str) -> Result<Step, String> {
    if facts.force { Ok(Step::Override(obstacle.to_owned())) } else { Err(refusal(&facts.server, obstacle)) }
}

pub(super) fn refusal(server: &str, obstacle: &str) -> String {
    format!("the machine is still a node of {server}: {obstacle} (use --force to leave anyway)")
}
