//! The start of a worker.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube_cluster_compose::{Assembly, Failure, Supervisor};
use kube_cluster_programs::progress::Progress;
use kube_ctrl_informer::{Field, Known, Source, seed_for};

use super::failover::Servers;
use super::{JoinRequest, Joined, discover};
use crate::node::{self, NodeRole};
use crate::{MachineConfig, host_setup, ingress, settings, virtual_ips};

/// Between two checks of the API server in use.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// So many API servers are remembered.
const REMEMBERED: usize = 16;

/// Starts every component under the node's identity. Returns the configuration in force.
pub(super) async fn start(
    stated: MachineConfig,
    mut joined: Joined,
    request: &JoinRequest,
    supervisor: &Supervisor,
    progress: &mut Progress,
) -> Result<(MachineConfig, Assembly), Failure> {
    if stated.backends.changes_control_plane() {
        tracing::info!("this program's store and control plane changes do not apply to a worker");
    }
    let (dir, servers) = (stated.data_dir.clone(), joined.servers().await?);
    let identity = discover::identity(&joined, &stated, request, &servers).await?;
    (joined.settings, joined.recovery) =
        (discover::settings(&joined, &identity.client()).await, servers.epoch());
    joined.write(&dir)?;
    request.hide_token()?;
    if let Err(refusal) = settings::check_worker(&stated, &joined.settings) {
        tracing::warn!("{refusal}");
    }
    let (machine, assembly) =
        (joined.apply(stated), Assembly::as_node(identity.client(), supervisor.clone()));
    host_setup::start(&machine, supervisor, progress).await?;
    progress.ready("cluster", &joined.server);
    progress.ready("identity", &format!("system:node:{}", joined.node_name));
    supervisor.spawn_until_shutdown(
        "API servers",
        follow_servers(joined.clone(), dir.clone(), servers, identity.client()),
    );
    supervisor.spawn_infallible("identity", identity.run(supervisor.shutdown()));
    let role = NodeRole::Worker { identity: discover::config(&joined, &dir), ca_pem: &joined.ca };
    node::start_and_wait(&machine, &assembly, role, progress).await?;
    virtual_ips::start(&machine, &assembly, progress);
    ingress::start(&machine, &assembly, None, progress).await?;
    Ok((machine, assembly))
}

/// Keeps the node with an API server that works, and writes down which there are.
async fn follow_servers(mut joined: Joined, dir: PathBuf, servers: Servers, client: kube::Client) {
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
