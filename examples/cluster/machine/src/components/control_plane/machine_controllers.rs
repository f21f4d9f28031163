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

pub(crate) async fn start(
    spec: &ControlPlaneSpec,
    ControlPlaneHandle { assembly, pki }: &ControlPlaneHandle,
) -> Result<(), Failure> {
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

        let record = move |admin| member_removal::record(dir.clone(), admin);
        assembly.reconcile_once("the record of the etcd members' Nodes", record).await;
    }

    let info = ClusterInfo::new(spec.endpoint.url(), pki.ca_pem());
    let controllers = LeaderElectedControllers { api: assembly.clone(), info, spec: spec.clone() };
    supervisor.spawn("controllers of the machine", controllers.run(membership, supervisor.shutdown()));

    is_ready_in_time("the volume provisioner", wait_until_ready(ready)).await.map(drop)
}

/// Keeps the control plane label on this machine's Node.
pub(crate) async fn label_node(spec: &ControlPlaneSpec, assembly: &ComponentAssembler) {
    let node = spec.node.name.clone();
    let label = move |admin| label_control_plane_node(admin, node.clone());
    assembly.reconcile("the node's control plane label", label).await;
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
        let Some(membership) = membership else { return self.run_controllers(shutdown).await };

        let mut result = Ok(());
        while result.is_ok() && !shutdown.is_cancelled() {
            let this = &self;
            let result = &mut result;
            let lead = move |cancel| async move { *result = this.lead(cancel).await };
            leader::run(
                self.api.admin_without_retries(),
                ElectionConfig::new(LEASE, &membership.node),
                shutdown.clone(),
                lead,
            )
            .await?;
        }
        result
    }

    /// Runs the leader's tasks. Publishes the leader's address in `cluster-info` for joining nodes, because
    /// the leader is known to be running.
    async fn lead(&self, cancel: CancellationToken) -> Result<(), Failure> {
        let admin = self.api.admin();
        let publish =
            cancel.run_until_cancelled(retry_until_ok(|| rbac::publish_cluster_info(&admin, &self.info)));
        let members = cancel.run_until_cancelled(async {
            if !self.spec.store.is_external {
                member_removal::run(&self.spec.node.data_dir, &admin).await;
            }
        });

        tokio::join!(publish, members, self.run_controllers(cancel.clone())).2
    }

    async fn run_controllers(&self, cancel: CancellationToken) -> Result<(), Failure> {
        let controllers =
            control_plane::with_cluster_controllers(&self.spec.controllers, empty_manager(&self.api));
        Ok(controllers.run(cancel).await?)
    }
}

async fn retry_until_ok<F: Future<Output = Result<(), Failure>>>(write: impl Fn() -> F) {
    while let Err(error) = write().await {
        tracing::warn!(
            "failed to publish this machine's cluster configuration: {}",
            reach::explained(&*error)
        );
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
