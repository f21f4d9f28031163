//! Runs the extra controllers that a cluster without a cloud provider needs and that upstream's control plane
//! lacks. In an HA control plane, each machine provisions its own volumes, and the holder of a Lease runs the
//! rest.

use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use kube::{Client, ResourceExt};
use kube_cluster_compose::{ComponentAssembler, Failure, objects};
use kube_cluster_programs::reach;
use kube_ctrl::ControllerManager;
use kube_ctrl_informer::leader::{self, ElectionConfig};
use kube_node::internal::ClusterInfo;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::components::bootstrap::rbac;
use crate::components::control_plane::{self, ControlPlaneHandle};
use crate::components::ha::{LABEL, LEASE, member_removal};
use crate::components::readiness::{is_ready_in_time, wait_until_ready};
use crate::resolve::specs::ControlPlaneSpec;
use crate::state::membership::ControlPlaneMembership;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Starts the controllers, and waits until this machine's volume provisioner is ready.
pub(crate) async fn start(
    spec: &ControlPlaneSpec,
    control_plane: &ControlPlaneHandle,
) -> Result<(), Failure> {
    let ControlPlaneHandle { assembly, pki } = control_plane;
    let supervisor = assembly.supervisor();
    let membership = ControlPlaneMembership::read(&spec.node.data_dir)?;

    control_plane::ensure_storage_classes(&spec.controllers.storage, assembly).await;
    let volumes = control_plane::with_local_provisioners(&spec.controllers.storage, empty_manager(assembly));
    let ready = volumes.ready();
    supervisor.spawn("volumes", volumes.run(supervisor.shutdown()));

    label_node(spec, assembly).await;

    if membership.is_some() && !spec.store.is_external {
        let dir = spec.node.data_dir.clone();
        let protect =
            member_removal::protect_own_member(dir.clone(), assembly.admin(), spec.node.name.clone());
        supervisor.spawn_until_shutdown("etcd member protection", protect);

        assembly
            .reconcile_once("the record of the etcd members' Nodes", move |admin| {
                member_removal::record(dir.clone(), admin)
            })
            .await;
    }

    let info = ClusterInfo::new(spec.endpoint.url(), pki.ca_pem());
    let controllers = LeaderElectedControllers { api: assembly.clone(), info, spec: spec.clone() };
    supervisor.spawn("controllers of the machine", controllers.run(membership, supervisor.shutdown()));

    is_ready_in_time("the volume provisioner", wait_until_ready(ready)).await?;
    Ok(())
}

/// Keeps the control plane label on this machine's Node.
pub(crate) async fn label_node(spec: &ControlPlaneSpec, assembly: &ComponentAssembler) {
    let node = spec.node.name.clone();
    assembly
        .reconcile("the node's control plane label", move |admin| {
            label_control_plane_node(admin, node.clone())
        })
        .await;
}

async fn label_control_plane_node(admin: Client, node: String) -> Result<(), Failure> {
    let nodes = objects::all::<Node>(&admin);
    if !nodes.get_metadata(&node).await?.labels().contains_key(LABEL) {
        let label = Patch::Merge(json!({"metadata": {"labels": {LABEL: ""}}}));
        nodes.patch(&node, &PatchParams::default(), &label).await?;
    }
    Ok(())
}

/// Returns a controller manager with none of the upstream controllers enabled.
fn empty_manager(assembly: &ComponentAssembler) -> ControllerManager {
    let config = kube_ctrl::Config { controllers: Vec::new(), ..kube_ctrl::Config::default() };
    let accounts = assembly.clone();
    ControllerManager::new(assembly.component("kube-controller-manager"), config)
        .acting_as(move |account| accounts.controller(account))
}

/// The controllers that run only on the elected leader.
struct LeaderElectedControllers {
    api: ComponentAssembler,
    info: ClusterInfo,
    spec: ControlPlaneSpec,
}

impl LeaderElectedControllers {
    async fn run(
        self,
        membership: Option<ControlPlaneMembership>,
        shutdown: CancellationToken,
    ) -> Result<(), Failure> {
        // A single control plane node needs no election.
        let Some(membership) = membership else { return self.run_controllers(shutdown).await };

        // A node that loses the Lease becomes a candidate again.
        while !shutdown.is_cancelled() {
            self.run_term(&membership.node, shutdown.clone()).await?;
        }
        Ok(())
    }

    /// Waits for the Lease, and then leads until it is lost.
    async fn run_term(&self, candidate: &str, shutdown: CancellationToken) -> Result<(), Failure> {
        let client = self.api.admin_without_retries();
        let config = ElectionConfig::new(LEASE, candidate);

        let mut result = Ok(());
        let slot = &mut result;
        leader::run(client, config, shutdown, move |cancel| async move { *slot = self.lead(cancel).await })
            .await?;
        result
    }

    /// Runs the leader's tasks until `cancel`.
    async fn lead(&self, cancel: CancellationToken) -> Result<(), Failure> {
        let admin = self.api.admin();
        let publish = cancel.run_until_cancelled(self.publish_cluster_info(&admin));
        let remove_members = cancel.run_until_cancelled(async {
            if !self.spec.store.is_external {
                member_removal::run(&self.spec.node.data_dir, &admin).await;
            }
        });

        let (_, _, result) = tokio::join!(publish, remove_members, self.run_controllers(cancel.clone()));
        result
    }

    /// Publishes the leader's address in `cluster-info` for joining nodes, because the leader is known to be running.
    async fn publish_cluster_info(&self, admin: &Client) {
        while let Err(error) = rbac::publish_cluster_info(admin, &self.info).await {
            tracing::warn!(
                "failed to publish this machine's cluster configuration, retrying: {}",
                reach::explained(&*error)
            );
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn run_controllers(&self, cancel: CancellationToken) -> Result<(), Failure> {
        let controllers =
            control_plane::with_cluster_controllers(&self.spec.controllers, empty_manager(&self.api));
        Ok(controllers.run(cancel).await?)
    }
}
