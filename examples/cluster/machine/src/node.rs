use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kube::Client;
use kube_cluster_compose::{Cluster, Failure, Node, rbac, volumes};
use kube_cluster_programs::node_role::{open_cri, serve_kubelet_from};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{demo_image, host};
use kube_netproxy::Nftables;
use kube_netproxy::policy::{Enforcer, EnforcerConfig, Gate};
use kube_node::runtime::fake::FakeRuntime;
use kube_node::seam::{Runtime as Seam, SandboxFilter};
use kube_node::{Agent, Clock, Files};
use tokio::sync::watch;

use super::control_plane::{ControlPlane, is_ready_in_time, until};
use super::server::Server;
use super::{Flags, Part, Parts, Runtime, dns, host_setup, in_process, mesh, pki, pod_network};

pub(super) async fn start(
    flags: &Flags,
    control_plane: &ControlPlane,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let node = host::host_name();
    let clients = Clients {
        services: control_plane.client("system:kube-proxy", &[]),
        policies: control_plane.accounts()(rbac::POLICIES),
    };
    let (runtime, others) = around(flags, clients, &node, parts, progress).await?;
    let runtime = in_process::host(runtime, flags);
    let dns_address = dns::start(flags, control_plane, others, parts, progress).await?;
    let mut config = first_config(flags, &node, dns_address)?;
    if flags.runtime() == Runtime::Fake {
        config.files = Files::Skip;
    }
    let ready = run_agent(flags, control_plane, runtime, config, parts).await?;
    let state = pod_network::until_up(flags, ready).await?;
    progress.ready("kubelet", &format!("node {node} {state}"));
    if let (Server::Inside(cluster), 1..) = (&control_plane.api, flags.nodes) {
        let (all_ready, ready) = watch::channel(false);
        let adding = add_simulated(cluster.clone(), flags.data_dir.clone(), flags.nodes, all_ready);
        let adding = parts.shutdown.clone().run_until_cancelled_owned(adding);
        parts.spawn("simulated nodes", async move { adding.await.unwrap_or(Ok(())) });
        if is_ready_in_time("the set of simulated nodes", until(ready)).await? {
            progress.ready("fake nodes", &format!("{} simulated nodes are Ready", flags.nodes));
        }
    }
    Ok(())
}

async fn add_simulated(
    cluster: Cluster,
    data_dir: PathBuf,
    count: usize,
    all_ready: watch::Sender<bool>,
) -> Result<(), Failure> {
    for n in 0..count {
        let mut config = agent_config(&data_dir, &format!("fake-{n}"), IpAddr::from([192, 0, 2, 1]));
        (config.files, config.seed, config.labels) = (Files::Skip, n as u64 + 1, has_folders());
        let runtime = Arc::new(FakeRuntime::new(Clock::system(), Vec::new()));
        cluster.add_node(Node::with_config(runtime, config)).await?;
    }
    all_ready.send_replace(true);
    Ok(())
}

/// What the kubelet of the cluster's first machine is told.
pub(super) fn first_config(
    flags: &Flags,
    node: &str,
    dns_address: Option<IpAddr>,
) -> Result<kube_node::Config, Failure> {
    let mut config = agent_config(&flags.data_dir, node, flags.node_ip());
    config.credential_providers = flags.images.credential_providers()?;
    config.labels = has_folders();
    config.labels.extend(dns_address.filter(|_| flags.features.has(Part::Dns)).map(|_| dns::label()));
    config.cluster_dns = dns_address.into_iter().collect();
    std::fs::create_dir_all(flags.manifests())?;
    config.static_pod_path = Some(flags.manifests());
    host_setup::configure(&mut config, flags)?;
    Ok(config)
}

/// Claims of pods on this machine's nodes get folders.
fn has_folders() -> BTreeMap<String, String> {
    BTreeMap::from([volumes::FOLDERS].map(|(key, value)| (key.into(), value.into())))
}

/// As whom the parts of a node ask the API server.
pub(super) struct Clients {
    pub(super) services: Client,
    pub(super) policies: Client,
}

/// What there is around the kubelet of every node, the first one's and those of machines that have joined: Services, network policies, the ways to
/// the pods of other nodes, containers. With the latter come the addresses of the other machines.
pub(super) async fn around(
    flags: &Flags,
    clients: Clients,
    node: &str,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<(Arc<dyn Seam>, watch::Receiver<Vec<IpAddr>>), Failure> {
    // Before any pod: what a pod sends to a Service that no rule knows would leave the machine.
    super::proxy::start(flags, clients.services.clone(), node, parts, progress).await?;
    let gate = policies(flags, clients.policies, node, parts, progress).await?;
    let others = mesh::start(flags, clients.services, node, parts, progress).await?;
    Ok((open_runtime(flags, gate, parts, progress).await?, others))
}

/// Keeps network policies in force where this cluster makes the pod network; what new pods wait at.
async fn policies(
    flags: &Flags,
    client: Client,
    node: &str,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<Option<Gate>, Failure> {
    let Some((gate, ready)) = enforce(flags, client, node, parts)? else { return Ok(None) };
    if is_ready_in_time("network policy enforcement", until(ready)).await? {
        progress.ready("network policies", "nftables");
    }
    Ok(Some(gate))
}

/// Begins to keep network policies in force; what new pods wait at, and whether it opens.
pub(super) fn enforce(
    flags: &Flags,
    client: Client,
    node: &str,
    parts: &mut Parts,
) -> Result<Option<(Gate, watch::Receiver<bool>)>, Failure> {
    if !host_setup::runs_pods(flags) || !flags.features.has(Part::NetworkPolicy) {
        return Ok(None);
    }
    let dataplane = Arc::new(Nftables::new(kube_netproxy::Config::default())?);
    let config = EnforcerConfig { node_name: node.into(), ..EnforcerConfig::default() };
    let enforcer = Enforcer::new(client, dataplane, config);
    let (gate, ready) = (enforcer.gate(), enforcer.ready());
    parts.spawn("network policies", enforcer.run(parts.shutdown.clone()));
    Ok(Some((gate, ready)))
}

pub(super) async fn open_runtime(
    flags: &Flags,
    gate: Option<Gate>,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<Arc<dyn Seam>, Failure> {
    Ok(match flags.runtime() {
        Runtime::Embedded => {
            let network = pod_network::embedded(flags, gate).await?;
            let (runtime, images) = flags.images.open_embedded(&flags.data_dir, network).await?;
            parts.beside("images", images);
            if flags.static_pods {
                demo_image::build_roles(runtime.image_store()).await?;
            }
            let adopted = runtime.sandboxes(&SandboxFilter::default()).await?.len();
            progress.ready("containers", &format!("embedded runtime, {adopted} pods adopted"));
            Arc::new(runtime)
        }
        Runtime::Fake => {
            progress.ready("containers", "simulated");
            Arc::new(FakeRuntime::new(Clock::system(), Vec::new()))
        }
        Runtime::Cri(socket) => {
            let runtime = open_cri(&socket, flags.cgroup_driver).await?;
            let runtime = pod_network::beside_cri(flags, runtime, gate, parts)?;
            parts.beside("images", flags.images.beside_cri(&flags.data_dir, &runtime)?);
            let info = runtime.info().await?;
            progress.ready("containers", &format!("{} {} at {}", info.name, info.version, socket.display()));
            if flags.has_built_in_network() {
                progress.ready("pod network", "built in, as the runtime's CNI plugin");
            } else if !info.network_ready {
                progress
                    .say(&format!("  it has no pod network yet, for which the node waits: {}", info.message));
            }
            Arc::new(runtime)
        }
    })
}

pub(super) fn agent_config(data_dir: &Path, node: &str, ip: IpAddr) -> kube_node::Config {
    kube_node::Config {
        node_name: node.into(),
        root_dir: data_dir.join("kubelet"),
        log_dir: data_dir.join("logs"),
        node_ips: vec![ip],
        reports_server_version: true,
        static_pod_validator: Some(kube_cluster_programs::pod_validation::validate),
        ..kube_node::Config::default()
    }
}

/// Starts the kubelet; the receiver says whether its node is Ready.
pub(super) async fn run_agent(
    flags: &Flags,
    control_plane: &ControlPlane,
    runtime: Arc<dyn Seam>,
    config: kube_node::Config,
    parts: &mut Parts,
) -> Result<watch::Receiver<bool>, Failure> {
    let client = control_plane.client(&format!("system:node:{}", config.node_name), &["system:nodes"]);
    let (name, is_served) = (config.node_name.clone(), config.kubelet_port > 0);
    let mut agent = Agent::new(client, runtime, Vec::new(), Clock::system(), config)?
        .with_local_volumes(super::storage::local(flags));
    if !flags.static_pods {
        agent = in_process::show(agent, flags)?;
    }
    agent = host_setup::with_graceful_shutdown(agent, flags);
    if is_served {
        serve_agent(flags, control_plane, &name, &agent, parts).await?;
    }
    let (ready, shutdown) = (agent.ready(), parts.shutdown.clone());
    parts.spawn("kubelet", async move {
        agent.run(shutdown).await;
        Ok::<_, Failure>(())
    });
    Ok(ready)
}

/// Serves logs, commands and ports to the API server.
async fn serve_agent(
    flags: &Flags,
    control_plane: &ControlPlane,
    node: &str,
    agent: &Agent,
    parts: &mut Parts,
) -> Result<(), Failure> {
    let identity = pki::kubelet_serving(&control_plane.pki, node, &flags.node_ips())?;
    let (ca, shutdown) = (control_plane.pki.ca_pem(), parts.shutdown.clone());
    let served = serve_kubelet_from(agent, identity, ca, flags.kubelet_port, shutdown).await?;
    parts.spawn("kubelet server", async move {
        served.await;
        Ok::<_, Failure>(())
    });
    Ok(())
}
