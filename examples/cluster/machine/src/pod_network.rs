//! This node's pod network: built in or of CNI plugins, under the embedded runtime or a CRI one.

use std::sync::Arc;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_compose::gated_network::GatedNetwork;
use kube_cluster_programs::node_role::{pod_network, pod_network_with};
use kube_cluster_programs::progress::Progress;
use kube_netproxy::policy::Gate;
use kube_node::adapter::cni::CniServer;
use kube_node::adapter::cri::CriRuntime;
use kube_node::network::RoutedNetwork;
use kube_node::seam::NetworkPlugin;
use tokio::sync::watch;

use super::control_plane::{is_ready_in_time, until};
use super::{Flags, Parts, Runtime, cni_plugin, mesh};

/// How long a start waits for a node whose CNI configuration may be there already.
const GRACE: Duration = Duration::from_secs(1);

impl Flags {
    /// Whether pods are on the built-in network. With a CRI runtime that is known after [`settle`].
    pub(super) fn has_built_in_network(&self) -> bool {
        match self.runtime() {
            Runtime::Embedded => !self.network.is_on(),
            Runtime::Cri(_) => cni_plugin::is_installed(self),
            Runtime::Fake => false,
        }
    }
}

/// Decides whether a CRI runtime gets the built-in network.
pub(super) async fn settle(flags: &Flags, progress: &Progress) -> Result<(), Failure> {
    match flags.runtime() {
        Runtime::Cri(_) if flags.network.cni_timeout.is_some() => {
            Err("--cni-timeout is for the embedded runtime".into())
        }
        Runtime::Cri(socket) => cni_plugin::settle(flags, &socket, progress).await,
        Runtime::Embedded | Runtime::Fake => Ok(()),
    }
}

fn built_in(flags: &Flags) -> Result<RoutedNetwork, Failure> {
    pod_network_with(&flags.data_dir, &flags.cluster_cidrs(), mesh::mtu(flags)?)
}

fn gated(network: Arc<dyn NetworkPlugin>, gate: Option<Gate>) -> Arc<dyn NetworkPlugin> {
    gate.into_iter().fold(network, |network, gate| Arc::new(GatedNetwork::new(network, gate)))
}

/// The network of the embedded runtime.
pub(super) async fn embedded(flags: &Flags, gate: Option<Gate>) -> Result<Arc<dyn NetworkPlugin>, Failure> {
    Ok(gated(flags.network.choose(&flags.data_dir, built_in(flags)?).await?, gate))
}

/// Serves the built-in network to the runtime's CNI plugin, if that is ours.
pub(super) fn beside_cri(
    flags: &Flags,
    runtime: CriRuntime,
    gate: Option<Gate>,
    parts: &mut Parts,
) -> Result<CriRuntime, Failure> {
    if !flags.has_built_in_network() {
        return Ok(runtime);
    }
    let server = CniServer::new(gated(Arc::new(built_in(flags)?), gate));
    let serving = server.listen(&flags.data_dir.join(cni_plugin::SOCKET))?;
    let serving = parts.shutdown.clone().run_until_cancelled_owned(serving);
    parts.spawn("CNI plugin", async move {
        serving.await;
        Ok::<_, Failure>(())
    });
    Ok(runtime.with_cni_server(server))
}

/// Waits until the node is Ready. With `--cni` until it is registered: its network may come from a DaemonSet that nobody has applied yet.
/// Returns how it is, as the end of a sentence.
pub(super) async fn until_up(
    flags: &Flags,
    mut ready: watch::Receiver<bool>,
) -> Result<&'static str, Failure> {
    if !flags.network.is_on() {
        let is_ready = is_ready_in_time("the node", until(ready)).await?;
        return Ok(if is_ready { "is Ready" } else { "is not Ready yet: see `kubectl describe node`" });
    }
    if !is_ready_in_time("the node", ready.changed()).await? {
        return Ok("is not registered yet");
    }
    match tokio::time::timeout(GRACE, until(ready)).await {
        Ok(ready) => ready.map(|()| "is Ready"),
        Err(_) => Ok("is NotReady until its CNI configuration is installed"),
    }
}

/// Removes the plugin, and the leases of pods that a CRI runtime removed while nobody served it.
pub(super) async fn clean(flags: &Flags) -> Result<(), Failure> {
    pod_network(&flags.data_dir, &[])?.gc(&[]).await?;
    cni_plugin::uninstall(flags)
}
