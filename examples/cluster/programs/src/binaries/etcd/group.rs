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
    let _stop_guard = stop.clone().drop_guard();
    let tls = match settings.peer_tls()? {
        Some(files) => Some(tls::watch_client(files, stop.clone())?),
        None => None,
    };
    let peer_listeners = listen_for_peers(&settings, &stop)?;

    let data_dir = settings.data_dir();
    let disk = Some(engine.metrics());
    let member = match GroupMember::open(engine, &settings.origin(), raft_config(&settings)?, tls).await {
        Ok(member) => member,
        Err(error) => {
            if error.is::<MemberRemovedError>() {
                MemberRemovedError::mark(&data_dir)?;
            }
            return Err(corruption::explain(error, &data_dir, corruption::REJOIN_OR_RESTORE));
        }
    };
    let was_removed = member.removal_check();

    // Dropping a socket file's guard removes the file, so the guards are kept while the member runs.
    let mut peers = Vec::new();
    let mut socket_files = Vec::new();
    for ListenerWithTls { listener, tls, file } in peer_listeners {
        peers.push(BoundListener { listener, tls });
        socket_files.push(file);
    }

    let config = ServerConfig { disk, ..server::server_config(&settings)? };
    member.run(config, peers, |server| server::serve_clients(server, clients, shutdown)).await?;

    // The marker keeps a removed member from starting again with its old data.
    if was_removed() {
        MemberRemovedError::mark(&data_dir)?;
    }
    Ok(())
}

fn listen_for_peers(
    settings: &EtcdSettings,
    stop: &CancellationToken,
) -> Result<Vec<ListenerWithTls>, Failure> {
    let urls = match settings.listen_peer_urls.as_slice() {
        [] => vec![DEFAULT_PEER_URL.to_owned()],
        urls => urls.to_vec(),
    };
    listen::listen(settings, &urls, peer_tls_files, stop)
}

fn peer_tls_files(settings: &EtcdSettings) -> Result<tls::TlsFiles, Failure> {
    let files = settings.peer_tls()?.ok_or(
        "TLS key/cert (--peer-cert-file, --peer-key-file) must be provided for a peer url with HTTPS scheme",
    )?;
    Ok(files)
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
