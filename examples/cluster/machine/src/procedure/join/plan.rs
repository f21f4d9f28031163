//! The steps by which a machine joins, or resumes as a node. Pure.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

use crate::join::{ADVICE, Role};

pub(super) struct Facts {
    pub(super) dir: PathBuf,
    pub(super) role: Role,
    pub(super) was_restored: bool,
    pub(super) has_store: bool,
    pub(super) is_running: bool,
    pub(super) node: String,
    /// The API server that the machine has joined before, if it has.
    pub(super) joined_server: Option<String>,
    /// False if a CA hash was given that nothing connects with the cluster that the machine has joined.
    pub(super) is_hash_known: bool,
    pub(super) discovery: Discovery,
    pub(super) control_plane: ControlPlane,
    pub(super) force: bool,
}

/// The outcome of token discovery.
pub(super) enum Discovery {
    /// No token was given, or the machine's credentials are of that CA already.
    Skipped,
    Failed(String),
    Verified {
        server: String,
        node: NodeObject,
        has_other_ranges: bool,
    },
}

/// The Node of this machine's name in the discovered cluster.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum NodeObject {
    Absent,
    /// It lists no trusted CAs.
    Unattributed,
    /// It lists a CA that this machine trusts, which only the same cluster can know.
    Own,
    Foreign,
}

/// The request to become a control plane node.
pub(super) enum ControlPlane {
    NotRequested,
    Failed(String),
    /// The keys are decrypted. These etcd members have this machine's name or address.
    Available(Vec<Conflict>),
}

pub(super) struct Conflict {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) address: IpAddr,
    pub(super) is_listening: bool,
    /// Whether another machine's Node has its name.
    pub(super) has_node: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    DiscardKeys,
    RemoveLeftovers,
    RequestCertificate,
    RemoveMember { id: String, name: String },
    WriteMembership,
    WriteKeys,
    Save,
    StartWorker,
    StartLearner,
    StartControlPlane,
    StartOwnCluster,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DiscardKeys => "delete the keys that an interrupted join has left",
            Self::RemoveLeftovers => {
                "delete the credentials and settings of an earlier cluster, if there are any"
            }
            Self::RequestCertificate => "request the node's client certificate with the token",
            Self::RemoveMember { name, .. } => {
                return write!(f, "remove the etcd member {name}, which this machine replaces");
            }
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

pub(super) fn plan(facts: &Facts) -> Result<Vec<Step>, String> {
    let dir = facts.dir.display();
    match facts.role {
        Role::First | Role::FirstMember if facts.was_restored => return Ok(vec![Step::StartOwnCluster]),
        Role::First | Role::FirstMember => {
            return Err(format!(
                "{dir} belongs to this machine's own cluster: start `cluster` without `join`, or set --data-dir to another directory"
            ));
        }
        Role::Leaving => return Err(interrupted(facts)),
        _ if facts.is_running => return Err(format!("another process uses {dir}: stop it first")),
        _ => {}
    }
    let mut steps = match &facts.joined_server {
        None => first_join(facts)?,
        Some(server) => rejoin(facts, server)?,
    };
    let promotion = become_control_plane(facts)?;
    let start = match facts.role {
        Role::ControlPlane => Step::StartControlPlane,
        Role::Learner => Step::StartLearner,
        _ if promotion.is_empty() => Step::StartWorker,
        _ => Step::StartLearner,
    };
    // A control plane node signs its own certificates.
    steps.retain(|step| *step != Step::RequestCertificate || start == Step::StartWorker);
    Ok([steps, promotion, vec![Step::Save, start]].concat())
}

fn interrupted(facts: &Facts) -> String {
    facts.role.interruption(&facts.dir).unwrap_or_default()
}

fn first_join(facts: &Facts) -> Result<Vec<Step>, String> {
    let (dir, name) = (facts.dir.display(), &facts.node);
    match &facts.discovery {
        Discovery::Skipped if facts.role == Role::Enrolling => Err(interrupted(facts)),
        Discovery::Skipped => Err(format!(
            "{dir} has not joined a cluster yet; joining needs an address, a token and a CA hash: {ADVICE}"
        )),
        Discovery::Failed(why) => Err(why.clone()),
        Discovery::Verified { node: NodeObject::Absent, .. } => {
            let discard = (facts.role == Role::Enrolling).then_some(Step::DiscardKeys);
            Ok(discard.into_iter().chain([Step::RemoveLeftovers, Step::RequestCertificate]).collect())
        }
        // A second machine of the same name would take the first one's pods.
        Discovery::Verified { server, .. } => Err(format!(
            "{server} has a node {name} already: choose another name with --node-name, or `kubectl delete node {name}` if that machine is gone"
        )),
    }
}

/// A worker that has missed a rotation of the CA enrolls again, but only in the same cluster: its pods and volumes stay.
fn rejoin(facts: &Facts, joined_server: &str) -> Result<Vec<Step>, String> {
    let doubt = match &facts.discovery {
        Discovery::Skipped | Discovery::Failed(_) if facts.is_hash_known => return Ok(Vec::new()),
        Discovery::Skipped => String::new(),
        Discovery::Failed(why) => {
            format!(". The CA hash is not that of its CA, and could not be verified: {why}")
        }
        Discovery::Verified { node, .. } if facts.is_hash_known || *node == NodeObject::Own => {
            return Ok(vec![Step::RequestCertificate]);
        }
        Discovery::Verified { server, node, has_other_ranges }
            if *has_other_ranges || *node == NodeObject::Foreign =>
        {
            format!(". {server} is another cluster")
        }
        Discovery::Verified { .. } if facts.force => return Ok(vec![Step::RequestCertificate]),
        Discovery::Verified { server, .. } => format!(
            ". {server} has another CA and no record of this node: use --force if it is the same cluster after a rotation of its CA"
        ),
    };
    let (dir, name) = (facts.dir.display(), &facts.node);
    Err(format!("{dir} belongs to the node {name} of {joined_server}: `cluster leave` ends that{doubt}"))
}

/// The membership comes before the keys, which alone would look like a cluster of the machine's own, or be left on a worker.
fn become_control_plane(facts: &Facts) -> Result<Vec<Step>, String> {
    let conflicts = match &facts.control_plane {
        _ if matches!(facts.role, Role::Learner | Role::ControlPlane) => return Ok(Vec::new()),
        ControlPlane::NotRequested if facts.role == Role::Enrolling && facts.joined_server.is_some() => {
            return Err(interrupted(facts));
        }
        ControlPlane::NotRequested => return Ok(Vec::new()),
        ControlPlane::Failed(why) => return Err(why.clone()),
        ControlPlane::Available(_) if facts.has_store => {
            let store = facts.dir.join("store");
            return Err(format!("{} holds the data of an earlier cluster: move it away", store.display()));
        }
        ControlPlane::Available(conflicts) => conflicts,
    };
    let removals = conflicts.iter().map(replace);
    removals.chain([Step::WriteMembership, Step::WriteKeys].map(Ok)).collect()
}

fn replace(Conflict { id, name, address, is_listening, has_node }: &Conflict) -> Result<Step, String> {
    let remedy = match (is_listening, has_node) {
        (false, false) => return Ok(Step::RemoveMember { id: id.clone(), name: name.clone() }),
        (true, _) => {
            "it is running, so run `cluster leave` there, or use another --node-name and --node-ip".to_owned()
        }
        (false, true) => format!("run `kubectl delete node {name}` if that machine is gone"),
    };
    Err(format!("etcd already has a member {name} at {address}: {remedy}"))
}
