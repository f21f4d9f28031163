//! Runs the server as a member of a Raft cluster.

use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_store::ServerConfig;
use kube_store::engine::Engine;
use kube_store::internal::InstrumentedEngine;
use kube_store::raft::RaftConfig;
use tokio_util::sync::CancellationToken;

use super::flags::EtcdSettings;
use super::listen::ListenerWithTls;
use super::server::Listeners;
use super::{listen, server, tls};
use crate::storage::corruption;
use crate::storage::etcd_member::{BoundListener, GroupMember, MemberRemovedError};

/// The peer listen URL used when `--listen-peer-urls` is not set.
const DEFAULT_PEER_URL: &str = "http://127.0.0.1:2380";

/// Runs the cluster member stored in `engine`, initializing it if needed, until `shutdown`.
pub(crate) async fn serve<E: Engine>(
    settings: EtcdSettings,
    engine: InstrumentedEngine<E>,
    clients: Listeners,
    shutdown: CancellationToken,
) -> Result<(), Failure> {
    // Peer connections must stay up until the last client request has been answered.
    let stop = CancellationToken::new();
    let _stop = stop.clone().drop_guard();
    let tls = settings.peer_tls()?.map(|files| tls::watch_client(files, stop.clone())).transpose()?;
    let peers = listen(&settings, &stop)?;
    let disk = Some(engine.metrics());
    let member = GroupMember::open(engine, &settings.origin(), raft_config(&settings)?, tls).await;
    if member.as_ref().is_err_and(|error| error.is::<MemberRemovedError>()) {
        MemberRemovedError::mark(&settings.data_dir())?;
    }
    let member = member
        .map_err(|error| corruption::explain(error, &settings.data_dir(), corruption::REJOIN_OR_RESTORE))?;
    let was_removed = member.removal_check();
    let split_listener = |ListenerWithTls { listener, tls, file }| (BoundListener { listener, tls }, file);
    let (peers, _files): (Vec<_>, Vec<_>) = peers.into_iter().map(split_listener).unzip();
    let config = ServerConfig { disk, ..server::server_config(&settings)? };
    member.run(config, peers, |server| server::serve_clients(server, clients, shutdown)).await?;
    if was_removed() { MemberRemovedError::mark(&settings.data_dir()) } else { Ok(()) }
}

fn listen(settings: &EtcdSettings, stop: &CancellationToken) -> Result<Vec<ListenerWithTls>, Failure> {
    let urls = match settings.listen_peer_urls.as_slice() {
        [] => vec![DEFAULT_PEER_URL.to_owned()],
        urls => urls.to_vec(),
    };
    let tls = |stop| {
        let files = settings.peer_tls()?;
        tls::watch_server(
            files.ok_or("TLS key/cert (--peer-cert-file, --peer-key-file) must be provided for a peer url with HTTPS scheme")?,
            stop,
        )
    };
    listen::listen(settings, &urls, tls, stop)
}

fn raft_config(settings: &EtcdSettings) -> Result<RaftConfig, Failure> {
    Ok(RaftConfig {
        tick: Duration::from_millis(settings.heartbeat_interval),
        election_ticks: usize::try_from(settings.election_timeout / settings.heartbeat_interval)?,
        keep_entries: settings.snapshot_count,
        store: server::config(settings)?,
        ..RaftConfig::single()
    })
}
