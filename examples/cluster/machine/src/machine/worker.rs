//! Starts a worker node.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kube_cluster_compose::{ComponentAssembler, Failure, TaskSupervisor};
use kube_cluster_programs::data_dir::is_disk_full;
use kube_cluster_programs::progress::Progress;

use crate::components::bootstrap::failover::ApiServerFailover;
use crate::components::bootstrap::{discover, endpoints};
use crate::components::gateway_forwarding::GatewayForwarding;
use crate::components::health::HealthBoard;
use crate::components::identity::{ClusterCheck, RequestGate, claim_node};
use crate::components::node::{self, ControlPlaneHosting};
use crate::components::{host_setup, ingress, virtual_ips};
use crate::config::{JoinRequest, MachineConfig};
use crate::procedures::admin::volume::path_update;
use crate::resolve::{self, ResolvedMachine, settings};
use crate::state::joined::{self, JoinRecord};

/// The interval between readiness probes of the current API server.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The maximum number of API server URLs to persist.
const MAX_SAVED_SERVERS: usize = 16;

/// Starts every component with the node's identity.
pub(super) async fn start(
    requested: MachineConfig,
    mut joined: JoinRecord,
    request: &JoinRequest,
    health: &HealthBoard,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<(Arc<ResolvedMachine>, ComponentAssembler), Failure> {
    if requested.backends.changes_control_plane() {
        tracing::info!("this program's store and control plane changes do not apply to a worker");
    }

    let dir = requested.data_dir.clone();
    let servers = joined.servers(&dir).await?;
    let identity = discover::identity(&joined, &dir, request, &servers).await?;
    let gate = RequestGate::new(ClusterCheck::adopting(&dir, &joined.node_name), identity.client());

    joined.settings = discover::settings(&joined, &gate.wrap(identity.client())).await;
    joined.recovery = servers.epoch();
    match joined.write(&dir) {
        // The saved settings are only a cache, and the kubelet must run to free the disk.
        Err(error)
            if is_disk_full(&error) && joined::has_joined(&dir) && request.restart_arguments.is_none() =>
        {
            tracing::warn!(%error, "failed to save the cluster's settings, but the node starts with them");
        }
        written => written?,
    }

    request.hide_token()?;
    if let Err(refusal) = settings::check_worker(&requested, &joined.settings) {
        tracing::warn!("{refusal}");
    }

    let machine = resolve::worker(requested, &joined);
    let client =
        claim_node(gate, identity.client(), machine.node.local(), supervisor).wrap(identity.client());
    let assembly = ComponentAssembler::as_node(client.clone(), supervisor.clone());
    if let Some(firewall) = host_setup::start(&machine.host, supervisor, progress).await? {
        firewall.watch(&assembly);
    }
    progress.ready("cluster", &joined.server);
    progress.ready("identity", &format!("system:node:{}", joined.node_name));

    node::tunnels::start(&machine.node.kubelet, &joined, &servers, &assembly, health);
    supervisor
        .spawn_until_shutdown("API servers", follow_servers(joined.clone(), dir.clone(), servers, client));
    supervisor.spawn_infallible("identity", identity.run(supervisor.shutdown()));

    let role = ControlPlaneHosting::Worker {
        identity: discover::config(&joined, &dir),
        ca_pem: &joined.ca,
        cluster_dns: &joined.settings.dns,
    };
    let forwarding = &GatewayForwarding::default();
    node::start_and_wait(&machine.node, &assembly, role, health, forwarding, progress).await?;

    path_update::request(machine.node.local(), &assembly).await;
    virtual_ips::start(&machine.virtual_ips, &assembly, forwarding, health, progress);
    ingress::start(&machine.ingress, &assembly, None, forwarding, health, progress).await?;
    Ok((machine, assembly))
}

/// Keeps the node connected to a ready API server, and persists the list of known API servers.
async fn follow_servers(
    mut joined: JoinRecord,
    dir: PathBuf,
    servers: ApiServerFailover,
    client: kube::Client,
) {
    let mut cache = endpoints::watch(client, &joined.node_name);

    loop {
        let before = joined.clone();
        if let Ok(slices) = tokio::time::timeout(POLL_INTERVAL, cache.changed(None)).await {
            let current: Vec<_> = slices.values().flatten().cloned().collect();
            // Keep earlier servers too: if all are shut down one by one, the last to stop may not be the
            // first to return.
            let earlier = joined.others.iter().filter(|url| !current.contains(url));
            joined.others = current.iter().chain(earlier).take(MAX_SAVED_SERVERS).cloned().collect();
        }

        servers.check_and_fail_over(&joined.others).await;
        joined.recovery = servers.epoch();

        if joined == before {
            continue;
        }

        let updated = JoinRecord::update(&dir, |saved: &mut JoinRecord| {
            saved.others.clone_from(&joined.others);
            saved.recovery.clone_from(&joined.recovery);
        });
        if let Err(error) = updated {
            tracing::warn!(%error, "failed to save the API server list, so a restart would use the earlier one");
        }
    }
}
