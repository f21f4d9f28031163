//! Starts and stops the nodes.

use std::io::{BufRead, BufReader};
use std::net::Ipv4Addr;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use kube_cluster_compose::Failure;
use kube_node::internal::network::Lan;
use kube_node::internal::shim::node::{unshare_net_ipc_uts, unshare_pids};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::has_joined;
use crate::host::rootless::process::Process;
use crate::named::layout;
use crate::named::protocol::{Bootstrap, JoinCredentials, NodeLaunch, NodeState};
use crate::named::{NamedCluster, NamedNode, NodeRole, helper, registry};

const READY_TIMEOUT: Duration = Duration::from_secs(300);
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A node could not be started or stopped.
#[derive(Debug, thiserror::Error)]
enum NodeError {
    #[error("no such node")]
    Unknown,
    #[error("a node has not joined yet: stop and start the cluster")]
    NoCredentials,
    #[error("the node {name} is not ready after {:?}", READY_TIMEOUT)]
    StartTimeout { name: String },
    #[error("the node {name} has not stopped after {:?}", STOP_TIMEOUT)]
    StopTimeout { name: String },
    /// The node has stopped during its start, with the cause in its [`NodeState`].
    #[error("the node {name} has failed: {cause}")]
    Failed { name: String, cause: String },
    #[error("its process has exited")]
    Exited,
    #[error("no pipe to the node")]
    NoStdin,
    #[error("no pipe from the node")]
    NoStdout,
}

/// The nodes of the supervisor's cluster, each with its state.
pub(super) struct Nodes {
    pub(super) lan: Arc<Lan>,
    cluster: NamedCluster,
    cgroup: Option<String>,
    nodes: Mutex<Vec<SupervisedNode>>,
}

#[derive(Clone)]
struct SupervisedNode {
    node: NamedNode,
    state: watch::Sender<NodeState>,
}

impl Nodes {
    pub(super) fn new(cluster: &NamedCluster, lan: Lan, cgroup: Option<String>) -> Self {
        Self { lan: Arc::new(lan), cluster: cluster.clone(), cgroup, nodes: Mutex::default() }
    }

    /// Follows the cluster's record, in which commands add and remove nodes.
    pub(super) fn reload(&self) {
        let recorded = self.cluster.nodes();
        let mut nodes = self.nodes.lock();

        let known = std::mem::take(&mut *nodes);
        for node in recorded {
            let state = match known.iter().find(|entry| entry.node.name == node.name) {
                Some(entry) => entry.state.clone(),
                None => watch::Sender::new(NodeState::Stopped(String::new())),
            };
            nodes.push(SupervisedNode { node, state });
        }
    }

    pub(super) fn address_of(&self, name: &str) -> Option<Ipv4Addr> {
        self.nodes.lock().iter().find(|entry| entry.node.name == name).map(|entry| entry.node.ip)
    }

    /// Returns the nodes that run, ready ones first.
    pub(super) fn running(&self) -> impl Iterator<Item = NamedNode> {
        let mut running = self.select(|entry| !entry.is_stopped());
        running.sort_by_cached_key(|entry| matches!(*entry.state.borrow(), NodeState::Starting));
        running.into_iter().map(|entry| entry.node)
    }

    /// Starts the members of the control plane together, since they need a quorum. New members then join one at a
    /// time, as etcd requires, and the workers come last.
    pub(super) async fn start_all(&self) -> Result<(), Failure> {
        let control_plane = self.select(|entry| entry.node.role() == NodeRole::ControlPlane);
        let (new, members): (Vec<_>, Vec<_>) = control_plane.into_iter().partition(SupervisedNode::must_join);

        self.start_together(members).await?;
        for entry in new {
            self.start(entry, None).await?;
        }

        let workers = self.select(|entry| entry.node.role() == NodeRole::Worker);
        self.start_together(workers).await
    }

    async fn start_together(&self, entries: Vec<SupervisedNode>) -> Result<(), Failure> {
        let starts: Vec<_> = entries.into_iter().map(|entry| self.start(entry, None)).collect();
        try_join_all(starts).await?;
        Ok(())
    }

    pub(super) async fn start_one(
        &self,
        name: &str,
        credentials: Option<JoinCredentials>,
    ) -> Result<(), Failure> {
        self.start(self.find(name)?, credentials).await
    }

    pub(super) async fn stop(&self, name: &str) -> Result<(), Failure> {
        let entry = self.find(name)?;
        let stopped = tokio::time::timeout(STOP_TIMEOUT, entry.stop()).await;
        stopped.map_err(|_| NodeError::StopTimeout { name: name.to_owned() })?
    }

    fn select(&self, predicate: impl Fn(&SupervisedNode) -> bool) -> Vec<SupervisedNode> {
        self.nodes.lock().iter().filter(|entry| predicate(entry)).cloned().collect()
    }

    fn find(&self, name: &str) -> Result<SupervisedNode, NodeError> {
        self.select(|entry| entry.node.name == name).pop().ok_or(NodeError::Unknown)
    }

    async fn start(
        &self,
        entry: SupervisedNode,
        credentials: Option<JoinCredentials>,
    ) -> Result<(), Failure> {
        let name = &entry.node.name;
        let local_registry_name = registry::local_name(self.cluster.spec().registry.as_deref()).await;

        if entry.is_stopped() {
            let cgroup = self.cgroup.as_ref().map(|parent| format!("{parent}/{name}"));
            let bootstrap = self.bootstrap(&entry, credentials)?;
            let cluster = self.cluster.current_record();
            entry.spawn(
                self.lan.clone(),
                NodeLaunch { cluster, node: name.clone(), cgroup, bootstrap, local_registry_name },
            );
        }

        let mut state = entry.state.subscribe();
        let settled = state.wait_for(|state| !matches!(state, NodeState::Starting));
        let settled = tokio::time::timeout(READY_TIMEOUT, settled).await;
        match &*settled.map_err(|_| NodeError::StartTimeout { name: name.clone() })?? {
            NodeState::Stopped(cause) => {
                Err(NodeError::Failed { name: name.clone(), cause: cause.clone() }.into())
            }
            _ => Ok(()),
        }
    }

    /// Decides a starting node's part in joining. Without `given` credentials, it uses those that another has issued.
    fn bootstrap(
        &self,
        entry: &SupervisedNode,
        given: Option<JoinCredentials>,
    ) -> Result<Bootstrap, NodeError> {
        let nodes = self.nodes.lock();
        if entry.must_join() {
            let credentials = given.or_else(|| nodes.iter().find_map(SupervisedNode::credentials));
            return credentials.map(Bootstrap::Join).ok_or(NodeError::NoCredentials);
        }

        // Control plane nodes come first in the list, and their credentials also serve the workers.
        if entry.node.is_first()
            && let Some(joining) = nodes.iter().find(|other| other.must_join())
        {
            return Ok(Bootstrap::Issue(joining.node.role()));
        }
        Ok(Bootstrap::None)
    }
}

impl SupervisedNode {
    fn is_stopped(&self) -> bool {
        matches!(*self.state.borrow(), NodeState::Stopped(_))
    }

    fn must_join(&self) -> bool {
        !self.node.is_first() && !has_joined(&self.node.data_dir())
    }

    fn credentials(&self) -> Option<JoinCredentials> {
        match &*self.state.borrow() {
            NodeState::Ready(credentials) => credentials.clone(),
            _ => None,
        }
    }

    async fn stop(&self) -> Result<(), Failure> {
        // A starting node may not have a process yet.
        while !self.is_stopped() {
            if let Some(init) = self.node.init()? {
                init.kill().await?;
            }
            tokio::time::sleep(STOP_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Runs the node from a thread of its own, whose namespaces it inherits, and with which it dies.
    fn spawn(&self, lan: Arc<Lan>, launch: NodeLaunch) {
        self.state.send_replace(NodeState::Starting);

        let entry = self.clone();
        let spawned = std::thread::Builder::new().name("node".to_owned()).spawn(move || {
            let cause = entry.run(&lan, &launch).unwrap_or_else(|error| error.to_string());
            tracing::info!(node = launch.node, cause, "node stopped");
            entry.state.send_replace(NodeState::Stopped(cause));
        });
        if let Err(error) = spawned {
            self.state.send_replace(NodeState::Stopped(error.to_string()));
        }
    }

    /// Returns why the node has stopped.
    fn run(&self, lan: &Lan, launch: &NodeLaunch) -> Result<String, Failure> {
        let NamedNode { name, ip, cluster_dir, .. } = &self.node;
        unshare_net_ipc_uts()?;
        lan.detach(*ip)
            .and_then(|()| lan.attach(*ip))
            .map_err(|error| format!("connect it to the bridge: {error}"))?;

        let mut command = helper::command(helper::INIT);
        command.arg(cluster_dir).arg(name);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(layout::open_log(cluster_dir, name)?);
        unshare_pids()?;
        let mut init = command.spawn()?;

        let cause = self.follow(&mut init, launch);
        init.kill()?;
        init.wait()?;
        cause
    }

    /// Records the process before it can do anything, and passes on its reports until it stops.
    fn follow(&self, init: &mut Child, launch: &NodeLaunch) -> Result<String, Failure> {
        let process = Process::find(init.id())?.ok_or(NodeError::Exited)?;
        layout::write_process(&self.node.cluster_dir, &self.node.name, &process)?;
        serde_json::to_writer(init.stdin.take().ok_or(NodeError::NoStdin)?, launch)?;

        for line in BufReader::new(init.stdout.take().ok_or(NodeError::NoStdout)?).split(b'\n') {
            match serde_json::from_slice(&line?) {
                Ok(NodeState::Stopped(cause)) => return Ok(cause),
                Ok(state) => _ = self.state.send_replace(state),
                Err(_) => {
                    tracing::debug!(node = self.node.name, "ignoring output that is not a state report")
                }
            }
        }
        Ok("it was killed".to_owned())
    }
}
