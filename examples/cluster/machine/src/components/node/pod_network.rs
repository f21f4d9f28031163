//! Sets up this node's pod network, either built in or from CNI plugins, for the embedded runtime or a CRI runtime.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kube_cluster_compose::{Failure, NetworkPolicyEnforcer, TaskSupervisor};
use kube_cluster_programs::failure::{ErrorKind, ResultExt};
use kube_cluster_programs::node_role::cni;
use kube_cluster_programs::node_role::pod_network;
use kube_cluster_programs::progress::Progress;
use kube_ctrl_informer::next_poll;
use kube_node::adapter::cni::CniServer;
use kube_node::adapter::cri::CriRuntime;
use kube_node::network::RoutedNetwork;
use kube_node::seam::NetworkPlugin;
use tokio::sync::watch;

use super::mesh;
use crate::components::health::{HealthBoard, Reason};
use crate::components::readiness::{is_ready_in_time, wait_until_ready};
use crate::config::RuntimeKind;
use crate::host::cni_plugin;
use crate::host::pod_network::PodNetworkSpec;

/// How long startup waits for the node to become Ready, in case its CNI configuration is already installed.
const READY_GRACE_PERIOD: Duration = Duration::from_secs(1);
const CONFIG_POLL_INTERVAL: Duration = Duration::from_secs(20);

/// Decides whether a CRI runtime uses the built-in network.
pub(crate) async fn select_network(spec: &PodNetworkSpec, progress: &Progress) -> Result<(), Failure> {
    if let RuntimeKind::Cri(socket) = &spec.node.runtime {
        if spec.cni.cni_timeout.is_some() {
            return Err(ErrorKind::InvalidConfig.because("--cni-timeout is for the embedded runtime"));
        }

        if spec.cni.is_chaining() && spec.cni.is_on() {
            cni::check(&spec.cni).with_kind(ErrorKind::InvalidConfig)?;
        } else {
            cni_plugin::reconcile(spec, socket, progress).await?;
        }
    }

    let is_wrappable = matches!(spec.node.runtime, RuntimeKind::Embedded) || spec.is_built_in();
    if !is_wrappable && !spec.wrappers.is_empty() {
        return Err(ErrorKind::InvalidConfig.because(
            "this program wraps the pod network, which needs the embedded runtime or the built-in network",
        ));
    }
    Ok(())
}

fn built_in(spec: &PodNetworkSpec) -> Result<RoutedNetwork, Failure> {
    pod_network(&spec.node.data_dir, &spec.node.ranges.cluster_cidrs(), Some(mesh::mtu(spec)?))
}

/// Applies the caller's wrappers, and makes new pods wait for their NetworkPolicies.
fn wrap_network(
    spec: &PodNetworkSpec,
    network: Arc<dyn NetworkPlugin>,
    policies: Option<&NetworkPolicyEnforcer>,
) -> Arc<dyn NetworkPlugin> {
    let network = spec.wrappers.apply(network);
    match policies {
        Some(policies) => policies.guard(network),
        None => network,
    }
}

/// Returns the network plugin for the embedded runtime.
pub(super) async fn embedded(
    spec: &PodNetworkSpec,
    policies: Option<&NetworkPolicyEnforcer>,
    supervisor: &TaskSupervisor,
) -> Result<Arc<dyn NetworkPlugin>, Failure> {
    let dir = &spec.node.data_dir;
    if !spec.cni.is_chaining() {
        let network = cni::choose(&spec.cni, dir, built_in(spec)?).await?;
        cni_plugin::uninstall(dir)?;
        return Ok(wrap_network(spec, network, policies));
    }

    // Policies then hold from the first packet, also one that a later plugin of the chain sends.
    let network = cni::chain(&spec.cni, dir, wrap_network(spec, Arc::new(built_in(spec)?), policies)).await?;
    supervisor.spawn_until_shutdown("CNI plugin", network.listen(&dir.join(cni_plugin::SOCKET))?);
    cni_plugin::install_for_embedded(spec)?;
    Ok(Arc::new(network))
}

/// Serves the built-in network to the CRI runtime's CNI plugin, if that plugin is this binary.
pub(super) fn attach_to_cri(
    spec: &PodNetworkSpec,
    runtime: CriRuntime,
    policies: Option<&NetworkPolicyEnforcer>,
    supervisor: &TaskSupervisor,
) -> Result<CriRuntime, Failure> {
    if !spec.is_built_in() {
        return Ok(runtime);
    }

    let server = CniServer::new(wrap_network(spec, Arc::new(built_in(spec)?), policies));
    let serving = server.listen(&spec.node.data_dir.join(cni_plugin::SOCKET))?;
    supervisor.spawn_until_shutdown("CNI plugin", serving);
    Ok(runtime.with_cni_server(server))
}

/// Reports the configurations of other networks, for as long as pods bypass them. Never returns.
pub(super) async fn report_unused_configs(spec: PodNetworkSpec, health: HealthBoard) {
    loop {
        let causes = cni_plugin::unused_configs(&spec)
            .into_iter()
            .map(|file| format!("pods do not use the CNI configuration {}", file.display()));
        health.report(Reason::CniConfigUnused, causes);

        tokio::time::sleep_until(next_poll(CONFIG_POLL_INTERVAL)).await;
    }
}

/// Waits until the node is Ready. With `--cni`, waits only until it is registered, because its network may
/// come from a DaemonSet that is not applied yet. Returns the node's state as the end of a status line.
pub(crate) async fn wait_for_node(
    spec: &PodNetworkSpec,
    mut ready: watch::Receiver<bool>,
) -> Result<&'static str, Failure> {
    if !spec.cni.is_on() {
        let is_ready = is_ready_in_time("the node", wait_until_ready(ready)).await?;
        return Ok(if is_ready { "is Ready" } else { "is not Ready yet: see `kubectl describe node`" });
    }

    if !is_ready_in_time("the node", ready.changed()).await? {
        return Ok("is not registered yet");
    }
    match tokio::time::timeout(READY_GRACE_PERIOD, wait_until_ready(ready)).await {
        Ok(ready) => ready.map(|()| "is Ready"),
        Err(_) => Ok("is NotReady until its CNI configuration is installed"),
    }
}

/// Removes the CNI plugin, and the IP leases of pods that a CRI runtime removed while this process was down.
pub(crate) async fn clean(data_dir: &Path) -> Result<(), Failure> {
    pod_network(data_dir, &[], None)?.gc(&[]).await?;
    cni_plugin::uninstall(data_dir)
}
