//! The node assembly: every node, simulated or real, starts here.

use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use kube_netproxy::Proxy;
use kube_node::server::Allowed;
use kube_node::{Agent, KubeletServer};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Node;
use crate::{Assembly, Error, Failure, Result, kubelets};

/// How long a start waits for a component before it goes on without it. Static pods must run without an API server.
pub const READY_TIMEOUT: Duration = Duration::from_secs(20);

/// A network component that is built and not started.
pub(crate) struct Component {
    pub(crate) name: &'static str,
    pub(crate) ready: watch::Receiver<bool>,
    pub(crate) run: BoxFuture<'static, Result<(), Failure>>,
}

/// A node whose components are starting or running.
#[derive(Debug)]
#[non_exhaustive]
pub struct RunningNode {
    /// The readiness of its network components by name: `kube-proxy`, `network policies`, `pod network`, `cluster DNS`.
    pub network: Vec<(&'static str, watch::Receiver<bool>)>,
    /// Whether the Node is Ready. It first changes when the Node is registered.
    pub ready: watch::Receiver<bool>,
    /// Stops its components, and leaves the Node object and the containers.
    pub stop: CancellationToken,
    pub(crate) server: KubeletServer,
}

impl Assembly {
    /// Starts a node's components, and returns without waiting for them. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// If the node's settings are wrong; then nothing has started.
    pub fn start_node(&self, mut node: Node) -> Result<RunningNode> {
        let stop = self.supervisor.shutdown().child_token();
        let components = node.network_components(self, &stop)?;
        let Node { runtime, config, storage, listener, hooks, .. } = node;
        let (client, hooks) = (self.clients.kubelet(&config.node_name), hooks.into_inner());
        let agent = Agent::new(client, runtime, storage, self.clock, config).map_err(Error::of("kubelet"))?;
        let agent = hooks
            .agent
            .into_iter()
            .try_fold(agent, |agent, change| change(agent))
            .map_err(Error::of("kubelet"))?;
        let network =
            Vec::from_iter(components.iter().map(|component| (component.name, component.ready.clone())));
        let running = RunningNode {
            network,
            ready: agent.ready(),
            stop: stop.clone(),
            server: agent.server(Allowed::default()),
        };

        let (before_network, before_kubelet) = match hooks.api_server_ready {
            Some(ready) => (ready, async {}.boxed()),
            None => (async {}.boxed(), network_ready(&running).boxed()),
        };
        let before_network = before_network.shared();
        for Component { name, run, .. } in components {
            self.supervisor.spawn(name, after(before_network.clone(), run, stop.clone()));
        }
        if let Some((listener, tls)) = listener {
            let served = kubelets::serve_tls(running.server.clone(), listener, tls, stop.clone());
            self.supervisor.spawn_infallible("kubelet server", served);
        }
        self.supervisor.spawn("kubelet", after(before_kubelet, agent.run(stop.clone()).map(Ok), stop));
        Ok(running)
    }
}

impl Node {
    fn network_components(
        &mut self,
        assembly: &Assembly,
        stop: &CancellationToken,
    ) -> Result<Vec<Component>> {
        let (name, mut components) = (self.config.node_name.clone(), Vec::new());
        if let Some((dataplane, config)) = self.proxy.take() {
            let config = kube_netproxy::Config {
                node_name: name.clone(),
                node_ips: self.config.node_ips.clone(),
                ..config
            };
            let proxy = Proxy::new(assembly.component("kube-proxy"), dataplane, config).with_node();
            let proxy = self.hooks.get_mut().proxy.drain(..).fold(proxy, |proxy, change| change(proxy));
            components.push(proxy_component(proxy, stop.clone()));
        }
        components
            .extend(self.policies.take().map(|policies| policies.component(assembly, &name, stop.clone())));
        #[cfg(feature = "embedded")]
        components.extend(self.routes.take().map(|mesh| {
            let (ready, run) = (mesh.ready(), mesh.run(stop.clone()));
            Component { name: "pod network", ready, run: async { Ok(run.await?) }.boxed() }
        }));
        if let Some(dns) = self.dns.take() {
            self.config.labels.extend([dns.label()]);
            components.push(dns.component(assembly, &name, stop.clone())?);
        }
        Ok(components)
    }
}

fn proxy_component(proxy: Proxy, stop: CancellationToken) -> Component {
    let (mut status, (sender, ready)) = (proxy.status(), watch::channel(false));
    let run = async move {
        let mut running = proxy.run(stop);
        tokio::select! {
            biased;
            ended = &mut running => return Ok(ended?),
            synced = status.wait_for(|status| status.ready) => sender.send_replace(synced.is_ok()),
        };
        Ok(running.await?)
    };
    Component { name: "kube-proxy", ready, run: run.boxed() }
}

fn network_ready(node: &RunningNode) -> impl Future<Output = ()> + use<> {
    let ready = async |mut ready: watch::Receiver<bool>| drop(ready.wait_for(|ready| *ready).await);
    let all = join_all(node.network.iter().map(|(_, receiver)| ready(receiver.clone())));
    tokio::time::timeout(READY_TIMEOUT, all).map(drop)
}

/// Runs `work` after `condition`, unless the node is stopped before.
async fn after(
    condition: impl Future<Output = ()>,
    work: impl Future<Output = Result<(), Failure>>,
    stop: CancellationToken,
) -> Result<(), Failure> {
    if stop.run_until_cancelled(condition).await.is_some() { work.await } else { Ok(()) }
}
