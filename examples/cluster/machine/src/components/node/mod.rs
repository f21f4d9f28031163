//! Starts the machine's node. Control plane nodes and workers share this code, and differ only in their
//! [`ControlPlaneHosting`].

mod external_ip;
pub(crate) mod mesh;
pub(crate) mod pod_network;
pub(crate) mod proxy;
mod runtime;
pub(crate) mod simulated;
pub(crate) mod tunnels;

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use kube_api::internal::write_process_metrics;
use kube_api::pki::Pki;
use kube_api::serve::TlsLimits;
use kube_cluster_compose::{ComponentAssembler, Failure, Node, RunningNode, volumes};
use kube_cluster_programs::failure::{ErrorKind, ResultExt};
use kube_cluster_programs::node_role::images;
use kube_cluster_programs::node_role::{bind, wildcard_address};
use kube_cluster_programs::pod_validation;
use kube_cluster_programs::progress::Progress;
use kube_node::PodFilesMode;
use kube_node::identity::{IdentityConfig, ServingIdentity};
use kube_node::internal::HostPages;

use super::gateway_forwarding::GatewayForwarding;
use super::health::{HealthBoard, Reason};
use super::identity::{self, ClusterCheck, RequestGate};
use super::readiness::{is_ready_in_time, wait_until_ready};
use super::{dns, host_setup, in_process, storage};
use crate::host::local_node::LocalNode;
use crate::resolve::cluster_dns;
use crate::resolve::specs::{KubeletSpec, NodeSpec};
use crate::state::history::DataDirState;
use crate::state::membership::ControlPlaneMembership;
use crate::state::pki;
use runtime::NodeRuntime;

pub(crate) use runtime::open_runtime;

/// Whether and how the node's machine runs the control plane.
pub(crate) enum ControlPlaneHosting<'a> {
    /// The control plane runs in this process, and the kubelet presents its components as pods.
    InProcess { pki: &'a Pki, command: Vec<String> },
    /// The kubelet runs the control plane as static pods. The future resolves when the API server responds.
    StaticPods(&'a Pki, BoxFuture<'static, ()>),
    /// A worker, which requests its serving certificate from the cluster with this CA.
    Worker { identity: IdentityConfig, ca_pem: &'a str, cluster_dns: &'a [IpAddr] },
}

/// Starts a node that does not host its API server, and prints each component as it becomes ready.
pub(crate) async fn start_and_wait(
    spec: &NodeSpec,
    assembly: &ComponentAssembler,
    role: ControlPlaneHosting<'_>,
    health: &HealthBoard,
    forwarding: &GatewayForwarding,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let runtime = open_runtime(&spec.runtime, assembly.supervisor(), progress).await?;
    let node = start(spec, assembly, runtime, role, health, forwarding, progress).await?;
    wait_for_network(spec, &node, progress).await?;
    let state = pod_network::wait_for_node(spec.network(), node.ready).await?;
    progress.ready("kubelet", &format!("node {} {state}", spec.local().name));
    Ok(())
}

/// Starts the kubelet and the node's network components, without waiting for them to become ready.
pub(crate) async fn start(
    spec: &NodeSpec,
    assembly: &ComponentAssembler,
    opened: NodeRuntime,
    role: ControlPlaneHosting<'_>,
    health: &HealthBoard,
    forwarding: &GatewayForwarding,
    progress: &Progress,
) -> Result<RunningNode, Failure> {
    let NodeRuntime { mut runtime, policies } = opened;
    super::health_endpoint::check_addresses(&spec.kubelet.roles)?;

    // The components in this process are presented as pods, so the runtime must answer for them too.
    let in_process_command = match &role {
        ControlPlaneHosting::InProcess { command, .. } => Some(command.clone()),
        _ => None,
    };
    let component_pods = in_process::component_pods(spec, in_process_command.as_deref());
    if !component_pods.is_empty() {
        runtime = in_process::wrap_runtime(runtime, spec.local(), &component_pods);
    }

    let config = kubelet_config(&spec.kubelet, &role)?;
    host_setup::prepare_cgroups(spec.local(), &config).with_kind(ErrorKind::UnsupportedHost)?;
    let tls_limits = kube_cluster_programs::tls_flags::kubelet_limits(&config);
    let node = Node::with_config(runtime, config);

    let mut node = proxy::add(node, &spec.proxy, assembly, forwarding)?;
    if let Some(policies) = policies {
        node = node.network_policies(policies);
    }
    let (node, other_nodes) = mesh::add(node, spec.network(), assembly)?;
    let node = dns::add(node, &spec.dns, other_nodes, assembly, progress).await?;

    let node = node.host_pages(host_pages(health.clone()));
    let node = listen(node, &spec.kubelet, assembly, &role, &tls_limits).await?;
    let node = guard_kubelet(node, spec.local(), assembly)?;

    let local = spec.local().clone();
    let mut node = node.configure_agent(move |agent| {
        let agent = agent.with_local_volumes(storage::local(&local));
        let agent = host_setup::with_graceful_shutdown(agent, &local);
        Ok(agent.with_static_pods(component_pods)?)
    });

    if let ControlPlaneHosting::StaticPods(_, api_ready) = role {
        node = node.hosts_api_server(api_ready);
    }

    external_ip::publish(&spec.kubelet, assembly);
    advise_on_network(spec, health, assembly);
    Ok(assembly.start_node(spec.customize.apply(node))?)
}

/// Returns the pages about the whole machine that the kubelet API serves.
fn host_pages(health: HealthBoard) -> HostPages {
    HostPages {
        health: Some(Arc::new(move || health.page())),
        metrics: Some(write_process_metrics),
        zpages: kube_cluster_programs::health::zpages::of_component("kubelet"),
    }
}

/// Reports where a built-in part gets in the way of another network plugin.
fn advise_on_network(spec: &NodeSpec, health: &HealthBoard, assembly: &ComponentAssembler) {
    let network = spec.network();
    if network.cni.is_on() && spec.dns.is_enabled && !spec.dns.has_pods {
        let cause = "cluster DNS is no pod, so a CNI plugin's NetworkPolicies that allow DNS block it";
        health.report(Reason::DnsWithoutPods, [cause.to_owned()]);
    }

    if network.bypasses_cni() {
        let reporting = pod_network::report_unused_configs(network.clone(), health.clone());
        assembly.supervisor().spawn_until_shutdown("CNI configurations", reporting);
    }
}

/// Gates the kubelet of a control plane node. On a worker, the one client of all components is gated already.
fn guard_kubelet(node: Node, local: &LocalNode, assembly: &ComponentAssembler) -> Result<Node, Failure> {
    if !assembly.is_control_plane() {
        return Ok(node);
    }

    let dir = &local.data_dir;
    let admin = assembly.admin_without_retries();
    let mut gate = RequestGate::new(ClusterCheck::adopting(dir, &local.name), admin.clone());

    // A clone of a machine that has the whole store is a cluster of its own.
    if DataDirState::read(dir)?.external_store || ControlPlaneMembership::read(dir)?.is_some() {
        gate = identity::claim_node(gate, admin, local, assembly.supervisor());
    }
    Ok(node.wrap_client(move |client| gate.wrap(client)))
}

/// Waits for the node's network components, and prints each one as it becomes ready.
pub(crate) async fn wait_for_network(
    spec: &NodeSpec,
    node: &RunningNode,
    progress: &mut Progress,
) -> Result<(), Failure> {
    for (name, ready) in node.network.clone() {
        // kube-proxy and the pod network read only built-in kinds, so they are required. The others need RBAC
        // roles, whose creation admission may delay.
        if matches!(name, "kube-proxy" | "pod network") {
            wait_until_ready(ready).await?;
        } else if !is_ready_in_time(name, wait_until_ready(ready)).await? {
            continue;
        }

        progress.ready(name, &describe_network_component(spec, name));
    }
    Ok(())
}

/// Returns the text that follows a network component's name in its status line.
fn describe_network_component(spec: &NodeSpec, name: &str) -> String {
    match name {
        "kube-proxy" => proxy::mode(spec.local()).to_owned(),
        "pod network" => format!("routes to other machines: {}", spec.network().mode),
        "cluster DNS" => cluster_dns::address(spec.local())
            .map_or_default(|ip| format!("{ip}, for {}", spec.dns.cluster_domain)),
        _ => "nftables".to_owned(),
    }
}

fn kubelet_config(spec: &KubeletSpec, role: &ControlPlaneHosting<'_>) -> Result<kube_node::Config, Failure> {
    let mut config = base_config(
        &spec.node.data_dir,
        &spec.cluster.cluster_domain,
        spec.node.name.clone(),
        spec.node.ips(),
    );
    config.credential_providers =
        images::credential_providers(&spec.images).with_kind(ErrorKind::InvalidConfig)?;

    match role {
        ControlPlaneHosting::Worker { cluster_dns, .. } => {
            config.labels.extend(volumes::worker_labels());
            config.cluster_dns = cluster_dns.to_vec();
        }
        ControlPlaneHosting::InProcess { .. } | ControlPlaneHosting::StaticPods(..) => {
            if spec.has_tunnel {
                return Err(ErrorKind::InvalidConfig.because(crate::config::nat::WORKERS_ONLY));
            }
            config.labels.extend([volume_label()]);
            config.cluster_dns = cluster_dns::address(&spec.node).into_iter().collect();
        }
    }

    std::fs::create_dir_all(spec.node.manifests())?;
    config.static_pod_path = Some(spec.node.manifests());
    host_setup::configure(&mut config, spec).with_kind(ErrorKind::InvalidConfig)?;
    if !spec.node.has_pod_files {
        config.files = PodFilesMode::Skip;
    }
    Ok(config)
}

fn base_config(
    data_dir: &Path,
    cluster_domain: &str,
    node_name: String,
    node_ips: Vec<IpAddr>,
) -> kube_node::Config {
    kube_node::Config {
        node_name,
        root_dir: data_dir.join("kubelet"),
        log_dir: data_dir.join("logs"),
        node_ips,
        cluster_domain: cluster_domain.to_owned(),
        static_pod_validator: Some(pod_validation::validate),
        ..kube_node::Config::default()
    }
}

/// Returns the label that marks a node on which local volumes are provisioned.
fn volume_label() -> (String, String) {
    let (key, value) = volumes::FOLDERS;
    (key.to_owned(), value.to_owned())
}

/// Serves the kubelet API with a certificate that is reloaded on renewal.
async fn listen(
    node: Node,
    spec: &KubeletSpec,
    assembly: &ComponentAssembler,
    role: &ControlPlaneHosting<'_>,
    limits: &TlsLimits,
) -> Result<Node, Failure> {
    if spec.port == 0 {
        return Ok(node);
    }

    let tls = match role {
        ControlPlaneHosting::InProcess { pki, .. } | ControlPlaneHosting::StaticPods(pki, _) => {
            limits.config_with(pki::kubelet_serving(pki, &spec.node.name, &spec.node.ips())?, pki.ca_pem())?
        }
        ControlPlaneHosting::Worker { identity, ca_pem, .. } => {
            let serving = ServingIdentity::open(identity)?;
            let supervisor = assembly.supervisor();
            let tls = limits.config_with(serving.resolver(), ca_pem)?;

            supervisor.spawn_infallible(
                "serving certificate",
                serving.run(assembly.admin(), supervisor.shutdown()),
            );
            tls
        }
    };

    Ok(node.listen(bind(wildcard_address(spec.port)).await?, tls))
}
