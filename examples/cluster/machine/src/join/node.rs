//! The parts of a node on a machine that has joined.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube_cluster_compose::Failure;
use kube_cluster_programs::node_role::serve_kubelet_as;
use kube_cluster_programs::progress::Progress;
use kube_ctrl_informer::{Field, Known, Source, seed_for};
use kube_node::identity::{ClientIdentity, ServingIdentity};
use kube_node::{Agent, Clock, Files};

use super::discover;
use super::failover::Servers;
use super::joined::Joined;
use crate::node::{Clients, agent_config, around};
use crate::{Part, Parts, Runtime, dns, host_setup, ingress, pod_network, storage, virtual_ips};

/// Between two looks at the API server in use.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// So many API servers are remembered.
const REMEMBERED: usize = 16;

/// Starts them all under the node's identity, which is renewed from now on.
pub(super) async fn start(
    joined: &Joined,
    dir: &Path,
    identity: ClientIdentity,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let (flags, client, name) = (joined.flags(dir)?, identity.client(), joined.node_name.as_str());
    let shutdown = parts.shutdown.clone();
    parts.spawn("identity", async move {
        identity.run(shutdown).await;
        Ok::<_, Failure>(())
    });
    let clients = Clients { services: client.clone(), policies: client.clone() };
    let (runtime, others) = around(&flags, clients, name, parts, progress).await?;
    let mut config = agent_config(dir, name, flags.node_ip());
    if flags.node_ip_is_primary() && flags.features.has(Part::Dns) {
        dns::serve(&flags, name, client.clone(), others, parts).await?;
        config.labels.extend([dns::label()]);
    }
    config.credential_providers = flags.images.credential_providers()?;
    config.labels.extend(kube_cluster_compose::volumes::worker_labels());
    config.cluster_dns.clone_from(&joined.settings.dns);
    config.cluster_domain.clone_from(&joined.settings.domain);
    host_setup::configure(&mut config, &flags)?;
    if flags.runtime() == Runtime::Fake {
        config.files = Files::Skip;
    }
    let agent = Agent::new(client.clone(), runtime, Vec::new(), Clock::system(), config)?;
    let agent = host_setup::with_graceful_shutdown(agent.with_local_volumes(storage::local(&flags)), &flags);
    serve(joined, dir, &agent, client.clone(), parts).await?;
    let (ready, shutdown) = (agent.ready(), parts.shutdown.clone());
    parts.spawn("kubelet", async move {
        agent.run(shutdown).await;
        Ok::<_, Failure>(())
    });
    let state = pod_network::until_up(&flags, ready).await?;
    progress.ready("kubelet", &format!("node {name} {state}"));
    virtual_ips::start(&flags, name, (client.clone(), None), parts, progress);
    ingress::start_on_worker(&flags, (&client, name), parts, progress).await
}

/// Keeps the node with an API server that works, and writes down which there are.
pub(super) async fn follow_servers(mut joined: Joined, dir: PathBuf, servers: Servers, client: kube::Client) {
    let slices = Source::all::<EndpointSlice>(client, seed_for(&joined.node_name));
    let mut known = Known::of(slices.fields("metadata.namespace=default,metadata.name=kubernetes"), urls);
    loop {
        let before = joined.clone();
        if let Ok(slices) = tokio::time::timeout(POLL_INTERVAL, known.changed(None)).await {
            let now: Vec<_> = slices.values().flatten().cloned().collect();
            // When all are switched off one by one, the last to go need not be the first to come back.
            let earlier = joined.others.iter().filter(|url| !now.contains(url));
            joined.others = now.iter().chain(earlier).take(REMEMBERED).cloned().collect();
        }
        servers.look(&joined.others).await;
        joined.recovery = servers.epoch();
        if joined != before
            && let Err(error) = joined.write(&dir)
        {
            tracing::warn!(%error, "failed to save the API server list");
        }
    }
}

fn urls(slice: &EndpointSlice) -> Option<Vec<String>> {
    let port = u16::try_from(slice.ports.as_ref()?.first()?.port?).ok()?;
    let addresses =
        slice.endpoints.items().iter().filter_map(|endpoint| endpoint.addresses.first()?.parse().ok());
    Some(addresses.map(|address| format!("https://{}", SocketAddr::new(address, port))).collect())
}

/// Serves logs, commands and ports to the API server, with a certificate that is asked for and renewed.
async fn serve(
    joined: &Joined,
    dir: &Path,
    agent: &Agent,
    client: kube::Client,
    parts: &mut Parts,
) -> Result<(), Failure> {
    let serving = ServingIdentity::open(&discover::config(joined, dir))?;
    let (port, shutdown) = (joined.flags(dir)?.kubelet_port, parts.shutdown.clone());
    let served = serve_kubelet_as(agent, &serving, &joined.ca, port, shutdown.clone()).await?;
    parts.spawn("kubelet server", async move {
        tokio::join!(served, serving.run(client, shutdown));
        Ok::<_, Failure>(())
    });
    Ok(())
}
