//! What a machine does for a cluster without a cloud, which a stock control plane does not know. Of several machines, each makes its own
//! volumes, and the one with a lease does the rest.

use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use kube::{Client, ResourceExt};
use kube_cluster_compose::{Assembly, Failure, objects};
use kube_cluster_programs::reach;
use kube_ctrl::ControllerManager;
use kube_ctrl_informer::leader;
use kube_ctrl_informer::leader::Candidate;
use kube_node::identity::ClusterInfo;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::control_plane::ControlPlane;
use crate::ha::{LABEL, Membership, member_removal};
use crate::readiness::{is_ready_in_time, until};
use crate::{MachineConfig, control_plane, join, metrics};

const LEASE: &str = "cluster";
const RETRY: Duration = Duration::from_secs(2);

pub(super) async fn start(
    machine: &MachineConfig,
    ControlPlane { assembly, pki }: &ControlPlane,
) -> Result<(), Failure> {
    let (supervisor, membership) = (assembly.supervisor(), Membership::read(&machine.data_dir)?);
    control_plane::make_classes(machine, assembly).await;
    let volumes = control_plane::with_volumes(machine, manager(assembly));
    let ready = volumes.ready();
    supervisor.spawn("volumes", volumes.run(supervisor.shutdown()));
    if let Some(node) = membership.as_ref().map(|membership| membership.node.clone()) {
        assembly.reconcile("the node's control plane label", move |admin| label(admin, node.clone())).await;
        let dir = machine.data_dir.clone();
        let record = move |admin| member_removal::record(dir.clone(), admin);
        assembly.reconcile_once("the record of the etcd members' Nodes", record).await;
    }
    let info = ClusterInfo::new(machine.server(), pki.ca_pem());
    let controllers = ClusterControllers { api: assembly.clone(), info, machine: machine.clone() };
    supervisor.spawn("controllers of the machine", controllers.run(membership, supervisor.shutdown()));
    is_ready_in_time("the volume provisioner", until(ready)).await.map(drop)
}

async fn label(admin: Client, node: String) -> Result<(), Failure> {
    let nodes = objects::all::<Node>(&admin);
    if !nodes.get_metadata(&node).await?.labels().contains_key(LABEL) {
        let label = Patch::Merge(json!({"metadata": {"labels": {LABEL: ""}}}));
        nodes.patch(&node, &PatchParams::default(), &label).await?;
    }
    Ok(())
}

/// One without any of upstream's controllers.
fn manager(assembly: &Assembly) -> ControllerManager {
    let config = kube_ctrl::Config { controllers: Vec::new(), ..kube_ctrl::Config::default() };
    let accounts = assembly.clone();
    ControllerManager::new(assembly.component("kube-controller-manager"), config)
        .acting_as(move |account| accounts.controller(account))
}

/// The controllers that only the elected machine runs.
struct ClusterControllers {
    api: Assembly,
    info: ClusterInfo,
    machine: MachineConfig,
}

impl ClusterControllers {
    async fn run(self, membership: Option<Membership>, shutdown: CancellationToken) -> Result<(), Failure> {
        let Some(membership) = membership else { return self.work(shutdown).await };
        let mut worked = Ok(());
        while worked.is_ok() && !shutdown.is_cancelled() {
            let (this, worked) = (&self, &mut worked);
            let lead = move |until| async move { *worked = this.lead(until).await };
            leader::run(
                self.api.admin_without_retries(),
                Candidate::new(LEASE, &membership.node),
                shutdown.clone(),
                lead,
            )
            .await?;
        }
        worked
    }

    /// Newcomers are sent to the machine that leads, since that one is known to run.
    async fn lead(&self, until: CancellationToken) -> Result<(), Failure> {
        let admin = self.api.admin();
        let told = until.run_until_cancelled(written(|| join::announce(&admin, &self.info)));
        let members = until.run_until_cancelled(member_removal::run(&self.machine.data_dir, &admin));
        tokio::join!(told, members, self.work(until.clone())).2
    }

    async fn work(&self, until: CancellationToken) -> Result<(), Failure> {
        let admin = self.api.admin();
        let told = written(|| metrics::withdraw(&admin));
        let controllers = control_plane::with_addresses(&self.machine, manager(&self.api));
        Ok(tokio::join!(until.run_until_cancelled(told), controllers.run(until.clone())).1?)
    }
}

async fn written<F: Future<Output = Result<(), Failure>>>(write: impl Fn() -> F) {
    while let Err(error) = write().await {
        tracing::warn!(
            "failed to publish this machine's cluster configuration: {}",
            reach::explained(&*error)
        );
        tokio::time::sleep(RETRY).await;
    }
}
