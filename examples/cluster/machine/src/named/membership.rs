//! Adds nodes to a running cluster and removes them, with a machine's own join and leave.

use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::failure::ErrorKind;
use serde_json::json;

use super::inside::admin::{AdminRequest, AdminResponse};
use super::layout::NODE_PROGRAM;
use super::protocol::Request;
use super::{
    ClusterSpec, Mount, NamedCluster, NamedNode, NodeRole, NodeSpec, helper, host_paths, mounts, readiness,
    removal,
};
use crate::procedures::admin::VolumeInfo;
use crate::procedures::drain::check_pods;
use crate::{Error, has_joined};

impl NamedCluster {
    /// Describes a further node with the mounts that all nodes have, and one that keeps volumes if any node has that.
    pub fn node_template(&self, role: NodeRole) -> NodeSpec {
        let nodes = &self.spec().nodes;
        let is_common = |mount: &Mount| nodes.iter().all(|node| node.mounts.contains(mount));

        let mut spec = NodeSpec::new(role);
        for mount in nodes.iter().flat_map(|node| &node.mounts) {
            let is_taken = spec.mounts.iter().any(|own| own.node == mount.node);
            if !is_taken && (is_common(mount) || mount.node == *mounts::VOLUMES) {
                spec.mounts.push(mount.clone());
            }
        }
        spec
    }

    /// Adds a node to the running cluster, and returns when pods can run on it. Its ports are forwarded after the
    /// cluster's next stop and start.
    ///
    /// # Errors
    /// Refuses a stopped cluster and an invalid node. A node that fails to join stays, with its log, until it is removed.
    pub async fn add_node(&self, spec: NodeSpec) -> Result<NamedNode, Error> {
        for mount in &spec.mounts {
            // A cluster of an earlier release may have a mount that would be refused, which its new nodes inherit.
            let is_new = self.spec().nodes.iter().all(|node| !node.mounts.contains(mount));
            if is_new && let Err(cause) = mounts::check_effect(mount) {
                return Err(Error::new(ErrorKind::Refused, cause.to_string()));
            }
        }

        let credentials = run_in(&self.running_control_plane()?, AdminRequest::Issue(spec.role)).await?;
        let credentials = credentials.ok_or_else(|| Failure::from("no token was issued"))?;

        let mut ip = None;
        self.update_spec(|cluster| {
            ip = Some(cluster.add_node(spec)?);
            Ok(())
        })?;
        let node = self.nodes().into_iter().find(|node| Some(node.ip) == ip);
        let node = node.ok_or_else(|| Failure::from("the node has been removed"))?;

        self.request_start(Request::JoinNode(node.name.clone(), credentials)).await?;
        let client = self.client().await?;
        readiness::set_labels(&client, &node).await?;
        readiness::wait(&client, &self.current_record().spec, std::slice::from_ref(&node)).await?;
        Ok(node)
    }

    /// Drains a node of the running cluster, removes it, and deletes its files. Those of its mounts stay.
    ///
    /// # Errors
    /// Refuses the first node and a stopped cluster. Fails with the kind `NeedsForce` if the node has a volume, a
    /// workload's `hostPath` data or a pod that `kubectl drain --ignore-daemonsets` refuses, is stopped, or cannot
    /// be drained.
    pub async fn remove_node(&self, name: &str) -> Result<(), Error> {
        let node = self.removable_node(name)?;
        let volumes = self.volumes_on(&node).await?;
        if !volumes.is_empty() {
            let claims = volumes.join(", ");
            return Err(needs_force(&format!(
                "{} has the volumes of {claims}, which would be lost",
                node.name
            )));
        }

        let paths = self.host_paths_on(&node).await?;
        if !paths.is_empty() {
            let paths = paths.join(", ");
            return Err(needs_force(&format!(
                "{} has hostPath data, which would be lost: {paths}",
                node.name
            )));
        }

        // The node checks its pods too, but a worker cannot see whether their DaemonSets exist.
        let checked = check_pods(&self.client().await?, &node.name).await;
        checked.map_err(|cause| needs_force(&cause.to_string()))?;

        if has_joined(&node.data_dir()) {
            let left = run_in(&node, AdminRequest::Leave { force: false }).await;
            left.map_err(|cause| needs_force(&cause.to_string()))?;
        }
        self.delete_node(node).await
    }

    /// Like [`remove_node`](Self::remove_node), but whatever becomes of the node's pods and volumes.
    ///
    /// # Errors
    /// Refuses the first node and a stopped cluster.
    pub async fn force_remove_node(&self, name: &str) -> Result<(), Error> {
        let node = self.removable_node(name)?;
        if node.is_running() && has_joined(&node.data_dir()) {
            run_in(&node, AdminRequest::Leave { force: true }).await?;
        }
        self.delete_node(node).await
    }

    fn removable_node(&self, name: &str) -> Result<NamedNode, Error> {
        let node = self.node(name)?;
        if node.is_first() {
            return Err(Error::new(
                ErrorKind::Refused,
                format!("{} has the cluster's settings and ports, and stays", node.name),
            ));
        }

        self.running_control_plane()?;
        removal::refuse_mounts(&node.root())?;
        Ok(node)
    }

    fn running_control_plane(&self) -> Result<NamedNode, Error> {
        let mut members = self.nodes().into_iter().filter(|node| node.role() == NodeRole::ControlPlane);
        let Some(member) = members.find(NamedNode::is_running) else {
            return Err(Error::new(
                ErrorKind::Refused,
                format!("{} is stopped: start it first", self.name()),
            ));
        };

        self.require_control_plane(&member)?;
        Ok(member)
    }

    /// Returns the claims of the volumes on a node, or the names of those that have none.
    async fn volumes_on(&self, node: &NamedNode) -> Result<Vec<String>, Failure> {
        let volumes =
            objects::all::<PersistentVolume>(&self.client().await?).list(&Default::default()).await?;

        let own = volumes
            .iter()
            .map(|volume| VolumeInfo::new(&volume.name_any(), &json!(volume)))
            .filter(|volume| volume.node.as_ref() == Some(&node.name));
        Ok(own.map(|volume| volume.claim.unwrap_or(volume.name)).collect())
    }

    /// Describes the `hostPath` data of the pods on a node that no mount keeps.
    async fn host_paths_on(&self, node: &NamedNode) -> Result<Vec<String>, Failure> {
        let client = self.client().await?;
        let volumes = Api::<PersistentVolume>::all(client.clone()).list(&ListParams::default()).await?;
        let on_node = ListParams::default().fields(&format!("spec.nodeName={}", node.name));

        let mut paths = Vec::new();
        for pod in Api::<Pod>::all(client).list(&on_node).await? {
            for path in host_paths::at_risk(&pod, &volumes.items, &node.spec.mounts) {
                paths.push(format!("{path} of {}/{}", pod.namespace().unwrap_or_default(), pod.name_any()));
            }
        }
        Ok(paths)
    }

    /// The record comes last, so that an interrupted removal can be repeated.
    async fn delete_node(&self, node: NamedNode) -> Result<(), Error> {
        removal::warn_of_volumes_outside_mount(&node);
        self.kill_node(&node).await?;
        objects::delete_if(&objects::all::<Node>(&self.client().await?), &node.name, |_| true).await?;

        let identity = node.spec.identity;
        tokio::task::spawn_blocking(move || removal::remove_node(&node)).await.map_err(Failure::from)??;

        self.update_spec(|spec: &mut ClusterSpec| {
            spec.pin_nodes();
            spec.nodes.retain(|other| other.identity != identity);
            Ok(())
        })?;
        Ok(())
    }
}

fn needs_force(cause: &str) -> Error {
    Error::new(ErrorKind::NeedsForce, format!("{cause}; to remove the node anyway, use --force"))
}

/// Runs `request` in a helper process in the node's namespaces.
pub(super) async fn run_in(node: &NamedNode, request: AdminRequest) -> Result<AdminResponse, Failure> {
    let mut command = tokio::process::Command::from(node.command(NODE_PROGRAM)?);
    let output = command.arg(helper::ADMIN).arg(json!(request).to_string()).output().await?;

    // The helper prints its result as JSON, with an error as text. If it has not got that far, stderr says why.
    match serde_json::from_slice::<Result<AdminResponse, String>>(&output.stdout) {
        Ok(response) => Ok(response?),
        Err(_) => Err(format!("{}: {}", node.name, String::from_utf8_lossy(&output.stderr).trim()).into()),
    }
}
