//! The messages between a named cluster's processes, in JSON.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_node_host::safe_dir::proc_fd_path;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

use super::layout::{ClusterRecord, RUN};
use super::{Endpoint, NamedNode, NodeRole};

const MAX_MESSAGE_BYTES: u64 = 4 << 20;

/// A command's request to the supervisor.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    Endpoints,
    Start,
    StartNode(String),
    JoinNode(String, JoinCredentials),
    StopNode(String),
}

/// The supervisor's response: the cluster's endpoints, or the text of an error, which the command prints.
pub(super) type Response = Result<Vec<Endpoint>, String>;

/// The supervisor's message on the stdin of a node.
#[derive(Serialize, Deserialize)]
pub(super) struct NodeLaunch {
    pub(super) cluster: ClusterRecord,
    pub(super) node: String,
    /// The node's root cgroup.
    pub(super) cgroup: Option<String>,
    pub(super) bootstrap: Bootstrap,
    /// The registry's name, if only the host's loopback has it. The node resolves it to the gateway.
    pub(super) local_registry_name: Option<String>,
}

impl NodeLaunch {
    pub(super) fn read() -> Result<Self, Failure> {
        Ok(serde_json::from_reader(io::stdin())?)
    }

    pub(super) fn node(&self, dir: &Path) -> Result<NamedNode, Failure> {
        let nodes = self.cluster.nodes(dir);
        Ok(nodes.into_iter().find(|node| node.name == self.node).ok_or("no such node")?)
    }
}

/// A node's part in joining.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Bootstrap {
    None,
    /// Creates credentials for this role. Those for a control plane node also serve a worker.
    Issue(NodeRole),
    Join(JoinCredentials),
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct JoinCredentials {
    pub(super) address: Option<String>,
    pub(super) token: String,
    pub(super) ca_hash: Option<String>,
    pub(super) certificate_key: Option<String>,
}

/// The state of a node. It reports the last two on its stdout.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum NodeState {
    Starting,
    Ready(Option<JoinCredentials>),
    /// The node is not running, for this reason.
    Stopped(String),
}

impl NodeState {
    pub(super) fn report(&self) {
        let _supervisor_is_gone = writeln!(io::stdout(), "{}", serde_json::json!(self));
    }
}

pub(super) fn listen(dir: &Path) -> io::Result<UnixListener> {
    let run = File::open(dir.join(RUN))?;
    let _absent = std::fs::remove_file(socket(&run));
    UnixListener::bind(socket(&run))
}

pub(super) async fn call(dir: &Path, request: &Request) -> Result<Response, Failure> {
    let run = File::open(dir.join(RUN))?;
    let mut stream = UnixStream::connect(socket(&run)).await?;
    send(&mut stream, request).await?;
    receive(&mut stream).await
}

pub(super) async fn send(stream: &mut UnixStream, message: &impl Serialize) -> Result<(), Failure> {
    stream.write_all(&serde_json::to_vec(message)?).await?;
    Ok(stream.shutdown().await?)
}

pub(super) async fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> Result<T, Failure> {
    let mut message = Vec::new();
    stream.take(MAX_MESSAGE_BYTES).read_to_end(&mut message).await?;
    Ok(serde_json::from_slice(&message)?)
}

/// The full path might exceed the limit of a socket address.
fn socket(dir: &File) -> String {
    format!("{}/supervisor.sock", proc_fd_path(dir))
}
