//! One node of a named cluster, seen from the host.

use std::ffi::OsStr;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::ErrorKind;

use super::layout::{self, CONFIG, NODE_DATA_DIR, NODES};
use super::{NodeRole, NodeSpec, helper, plan};
use crate::Error;
use crate::host::rootless::process::Process;

/// A node of a [`NamedCluster`](super::NamedCluster).
#[derive(Clone, Debug)]
pub struct NamedNode {
    pub(super) name: String,
    pub(super) ip: Ipv4Addr,
    pub(super) spec: NodeSpec,
    pub(super) cluster_dir: PathBuf,
}

impl NamedNode {
    /// Returns the name of the Node, such as `dev-worker2`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the node's role.
    pub fn role(&self) -> NodeRole {
        self.spec.role
    }

    /// Returns the node's IP, which exists only within the cluster.
    pub fn ip(&self) -> Ipv4Addr {
        self.ip
    }

    /// Returns the host's path of the node's data directory.
    pub fn data_dir(&self) -> PathBuf {
        layout::below(self.root(), NODE_DATA_DIR)
    }

    /// Returns the path of the file from which the `cluster` binary sets this node's own settings at each start.
    pub fn config_file(&self) -> PathBuf {
        self.data_dir().join(CONFIG)
    }

    /// Returns the node's spec.
    pub fn spec(&self) -> &NodeSpec {
        &self.spec
    }

    /// Whether the node has been started, and has not stopped since. A node whose state cannot be read counts as
    /// running.
    pub fn is_running(&self) -> bool {
        !matches!(self.init(), Ok(None))
    }

    /// Returns a command that runs `program` as root of the node. The node has the host's `/usr`, and this
    /// executable as `cluster`.
    ///
    /// # Errors
    /// Refuses a stopped node.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Result<Command, Error> {
        helper::require_hook()?;
        let init = self
            .init()?
            .ok_or_else(|| Error::new(ErrorKind::Refused, format!("the node {} is stopped", self.name)))?;

        let mut command = helper::command(helper::ENTER);
        command.arg(serde_json::json!(init).to_string()).arg(program);
        Ok(command)
    }

    /// Returns the node's first process, if it is running.
    pub(super) fn init(&self) -> Result<Option<Process>, Failure> {
        match layout::read_process::<Process>(&self.cluster_dir, &self.name)? {
            Some(init) if init.is_running()? => Ok(Some(init)),
            _ => Ok(None),
        }
    }

    pub(super) fn root(&self) -> PathBuf {
        self.cluster_dir.join(NODES).join(&self.name)
    }

    /// Whether this node creates the cluster, which the others join.
    pub(super) fn is_first(&self) -> bool {
        plan::node_addresses().next() == Some(self.ip)
    }
}
