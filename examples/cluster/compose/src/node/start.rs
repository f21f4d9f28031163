//! Starts a node's components. Simulated and real nodes share this code.

use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use kube_netproxy::Proxy;
use kube_node::server::AllowedClients;
use kube_node::{Kubelet, KubeletServer};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{KubeletListener, Node, ProxySetup};
use crate::assembly::NetworkComponent;
use crate::{ComponentAssembler, Error, Failure, Result, kubelets};

/// The time that startup waits for a component to become ready before it continues, because static pods must
/// run without an API server.
pub const READY_TIMEOUT: Duration = Duration::from_secs(20);

/// A node whose components are starting or running.
#[derive(Debug)]
#[non_exhaustive]
pub struct RunningNode {
    /// The readiness of the node's network components, by name: `kube-proxy`, `network policies`,
    /// `pod network`, `cluster DNS`.
    pub network: Vec<(&'static str, watch::Receiver<bool>)>,
    /// Whether the Node is Ready. The first update arrives when the Node is registered.
    pub ready: watch::Receiver<bool>,
    /// Cancelling this token stops the node's components. The Node object and the containers remain.
    pub stop: CancellationToken,
    pub(crate) server: KubeletServer,
}

impl ComponentAssembler {
    /// Starts a node's components without waiting for their readiness. Must be called within a tokio runtime.
    /// Unlike [`Cluster::add_node`](crate::Cluster::add_node), it adds no defaults: only a node with
    /// [an enforcer](Node::network_policies) applies NetworkPolicies.
    ///
    /// # Errors
    /// Returns an error if the node's configuration is invalid, in which case no component has started.
    pub fn start_node(&self, mut node: Node) -> Result<RunningNode> {
        let stop = self.supervisor.shutdown().child_token();
        let components = node.network_components(self, &stop)?;
        let Node { runtime, config, storage, listener, hooks, .. } = node;
        let hooks = hooks.into_inner();

        let mut client = self.clients.kubelet(&config.node_name);
        for wrap in hooks.kubelet_client {
            client = wrap(client);
        }
        let mut kubelet = Kubelet::new(client, runtime, storage, self.clock, config)
            .map_err(Error::for_component("kubelet"))?
            .with_pods_api(kube_api_schema::protobuf::encode);
        for customize in hooks.kubelet {
            kubelet = customize(kubelet).map_err(Error::for_component("kubelet"))?;
        }

        let network = components.iter().map(|component| (component.name, component.ready.clone())).collect();
        let running = RunningNode {
            network,
            ready: kubelet.ready(),
            stop: stop.clone(),
            server: kube_node::internal::with_host_pages(
                kubelet.server(AllowedClients::default()),
                hooks.host_pages,
            ),
        };

        // The network starts first, so that no pod connects to a Service before its rules exist. If the API server
        // is one of the kubelet's static pods, the order has to be the reverse.
        let (before_network, before_kubelet) = match hooks.api_server_ready {
            Some(ready) => (ready, async {}.boxed()),
            None => (async {}.boxed(), network_ready(&running).boxed()),
        };
        let before_network = before_network.shared();

        for NetworkComponent { name, run, .. } in components {
            self.supervisor.spawn(name, run_after(before_network.clone(), run, stop.clone()));
        }
        if let Some(KubeletListener { socket, tls }) = listener {
            let served = kubelets::serve_tls_with(
                running.server.clone(),
                socket,
                tls,
                hooks.serve_config,
                stop.clone(),
            );
            self.supervisor.spawn_infallible("kubelet server", served);
        }
        self.supervisor.spawn("kubelet", run_after(before_kubelet, kubelet.run(stop.clone()).map(Ok), stop));
        Ok(running)
    }
}

impl Node {
    fn network_components(
        &mut self,
        assembly: &ComponentAssembler,
        stop: &CancellationToken,
    ) -> Result<Vec<NetworkComponent>> {
        let name = self.config.node_name.clone();
        let mut components = Vec::new();
        if let Some(ProxySetup { dataplane, config }) = self.proxy.take() {
            let config = kube_netproxy::Config {
                node_name: name.clone(),
                node_ips: self.config.node_ips.clone(),
                ..config
            };
            let mut proxy = Proxy::new(assembly.component("kube-proxy"), dataplane, config);
            for customize in self.hooks.get_mut().proxy.drain(..) {
                proxy = customize(proxy);
            }
            components.push(proxy_component(proxy, stop.clone()));
        }

        let policies = std::mem::take(&mut self.policies);
        if let Some(component) = policies.install(&mut self.runtime, assembly, &name, stop.clone()) {
            components.push(component);
        }

        #[cfg(feature = "embedded")]
        if let Some(mesh) = self.routes.take() {
            let ready = mesh.ready();
            let run = mesh.run(stop.clone());
            components.push(NetworkComponent {
                name: "pod network",
                ready,
                run: async { Ok(run.await?) }.boxed(),
            });
        }

        if let Some(dns) = self.dns.take() {
            let (key, value) = dns.node_label();
            self.config.labels.insert(key, value);
            components.push(dns.component(assembly, &name, stop.clone())?);
        }
        Ok(components)
    }
}

fn proxy_component(proxy: Proxy, stop: CancellationToken) -> NetworkComponent {
    let mut status = proxy.status();
    let (sender, ready) = watch::channel(false);
    let run = async move {
        let mut running = proxy.run(stop);
        tokio::select! {
            biased;
            result = &mut running => return Ok(result?),
            synced = status.wait_for(|status| status.ready) => sender.send_replace(synced.is_ok()),
        };
        Ok(running.await?)
    };
    NetworkComponent { name: "kube-proxy", ready, run: run.boxed() }
}

/// Waits until the node's network components are ready, for at most [`READY_TIMEOUT`] from this call.
fn network_ready(node: &RunningNode) -> impl Future<Output = ()> + use<> {
    let all = join_all(node.network.iter().map(|(_, ready)| component_ready(ready.clone())));
    tokio::time::timeout(READY_TIMEOUT, all).map(drop)
}

async fn component_ready(mut ready: watch::Receiver<bool>) {
    // A component that has exited is reported by the supervisor.
    let _ = ready.wait_for(|ready| *ready).await;
}

/// Runs `work` once `condition` resolves, unless `stop` is cancelled first.
async fn run_after(
    condition: impl Future<Output = ()>,
    work: impl Future<Output = Result<(), Failure>>,
    stop: CancellationToken,
) -> Result<(), Failure> {
    match stop.run_until_cancelled(condition).await {
        Some(()) => work.await,
        None => Ok(()),
    }
}
