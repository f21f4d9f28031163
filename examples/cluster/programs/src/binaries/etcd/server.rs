//! Opens the configured store and serves it on the configured listeners.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_shared_base::{bounded, text};
use kube_store::engine::{Engine, LogEngine};
use kube_store::internal::InstrumentedEngine;
use kube_store::internal::{JsonWebTokens, Keepalive};
use kube_store::raft::{RaftStore, force_new_cluster};
use kube_store::{
    AutoCompaction, Config, EmbeddedStore, EtcdServer, Member, MemoryStore, ServerConfig, Store,
};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::flags::{EtcdSettings, JwtFlags, StorageEngineKind as EngineKind};
use super::listen::{ListenerWithTls, listen};
use super::{group, tls};
use crate::storage::corruption;
use crate::storage::etcd_member::MemberRemovedError;
use crate::storage::state_dir::make_private;

/// Paths whose presence identifies a data directory written by upstream etcd.
const ETCD_DATA_PATHS: [&str; 2] = ["member/wal", "member/snap/db"];
/// The value of [`Config::quota_bytes`] with which the store derives its quota from the machine's memory.
const QUOTA_FOLLOWS_MEMORY: u64 = 0;

/// The server's client listeners and its metrics-only listeners.
pub(crate) struct Listeners {
    clients: Vec<ListenerWithTls>,
    metrics: Vec<ListenerWithTls>,
}

/// Runs the etcd server until `shutdown`.
///
/// # Errors
/// Fails if the store or a listener fails.
pub(crate) async fn serve(settings: EtcdSettings, shutdown: CancellationToken) -> Result<(), Failure> {
    settings.generate_certificates((ServerConfig::default().clock)())?;
    let listeners = Listeners {
        clients: listen(&settings, &settings.listen_client_urls, client_tls_files, &shutdown)?,
        metrics: listen(&settings, &settings.listen_metrics_urls, client_tls_files, &shutdown)?,
    };

    match settings.engine {
        EngineKind::Embedded => serve_on(settings, LogEngine::open, listeners, shutdown).await,
        #[cfg(feature = "rocksdb")]
        EngineKind::Rocksdb => {
            serve_on(settings, kube_store::engine::RocksDbEngine::open, listeners, shutdown).await
        }
        EngineKind::Memory if settings.is_clustered() => {
            Err("--engine memory: a cluster member needs a disk".into())
        }
        EngineKind::Memory => {
            let store = Arc::new(MemoryStore::with_config(config(&settings)?)?);
            let server = EtcdServer::with_config(store, server_config(&settings)?);
            serve_clients(server, listeners, shutdown).await
        }
    }
}

fn client_tls_files(settings: &EtcdSettings) -> Result<tls::TlsFiles, Failure> {
    let files = settings.client_tls()?.ok_or(
        "TLS key/cert (--cert-file, --key-file) must be provided for a client url with HTTPS scheme",
    )?;
    Ok(files)
}

/// Opens the storage engine in the data directory and serves it as a cluster member or a standalone store.
async fn serve_on<E: Engine>(
    settings: EtcdSettings,
    open: fn(&Path) -> std::io::Result<E>,
    listeners: Listeners,
    shutdown: CancellationToken,
) -> Result<(), Failure> {
    let dir = settings.data_dir();
    let dir_name = dir.display().to_string();
    // Refusing to start is safer than serving an empty store while etcd's keys are in the directory.
    if ETCD_DATA_PATHS.iter().any(|path| dir.join(path).exists()) {
        return Err(format!(
            "{dir_name} is an etcd data directory: save a snapshot of it, and restore that into another with `kube-store snapshot restore`"
        )
        .into());
    }
    make_private(&dir)?;

    let opened = tokio::task::spawn_blocking({
        let dir = dir.clone();
        move || open(&dir)
    });
    let engine = opened.await?.map_err(|error| explain(error, &dir))?;
    let mut engine = InstrumentedEngine::new(engine);
    MemberRemovedError::check(&dir)?;

    let is_member = RaftStore::identity(&engine).map_err(|error| explain(error, &dir))?.is_some();
    if is_member && settings.force_new_cluster {
        let removed = force_new_cluster(&mut engine, None)?.len();
        tracing::warn!(
            removed,
            "forced a new cluster; start without --force-new-cluster before adding members"
        );
    }

    // A data directory that belongs to a cluster member stays one, even if the peer flags are gone.
    if settings.is_clustered() || is_member {
        return group::serve(settings, engine, listeners, shutdown).await;
    }

    let disk = Some(engine.metrics());
    let store = EmbeddedStore::with_engine(engine, config(&settings)?).await;
    let store = Arc::new(store.map_err(|error| explain(error, &dir))?);
    let config = ServerConfig { disk, ..server_config(&settings)? };
    let server = EtcdServer::with_config(store.clone(), config);
    tokio::select! {
        served = serve_clients(server, listeners, shutdown) => served,
        error = store.failed() => Err(explain(error, &dir)),
    }
}

/// Adds the data directory to an error of the store, and the remedy if the store is corrupt.
fn explain(error: impl Into<Failure>, dir: &Path) -> Failure {
    corruption::explain(error, dir, corruption::REJOIN_OR_RESTORE)
}

/// The interval between checkpoints of leases' remaining TTL, if enabled. Matches etcd.
const LEASE_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(300);

/// Returns the configuration of the store.
pub(crate) fn config(settings: &EtcdSettings) -> Result<Config, Failure> {
    let mut auto_compaction = settings.auto_compaction()?;

    // As in etcd, the size of the history is no reason to compact it, unless the cluster asks for that.
    let mut defaults = Config { max_history_bytes: u64::MAX, pack: false, ..Config::default() };
    if settings.has_cluster_limits() {
        defaults = kube_cluster_compose::store::config(settings.quota());
        if auto_compaction == AutoCompaction::Off {
            auto_compaction = AutoCompaction::Size;
        }
    }

    Ok(Config {
        max_request_bytes: settings.max_request_bytes,
        max_txn_ops: settings.max_txn_ops,
        quota_bytes: settings.quota().unwrap_or(QUOTA_FOLLOWS_MEMORY),
        quota_reserve_bytes: settings.quota_reserve_bytes,
        quota_reserve_prefixes: settings.quota_reserve_prefixes.clone(),
        auto_compaction,
        progress_interval: settings.watch_progress_notify_interval,
        lease_checkpoints: settings.lease_checkpoints.then_some(LEASE_CHECKPOINT_INTERVAL),
        ..defaults
    })
}

/// Builds the JWT auth token provider from the `--auth-token` options.
fn json_web_tokens(flags: &JwtFlags) -> Result<Arc<JsonWebTokens>, Failure> {
    let JwtFlags { method, ttl, unknown, .. } = flags;
    if !unknown.is_empty() {
        tracing::warn!(keys = ?unknown, "unknown JWT options");
    }
    let private = flags.private_key.as_deref().map(|file| read_jwt_key(method, file)).transpose()?;
    let public = flags.public_key.as_deref().map(|file| read_jwt_key(method, file)).transpose()?;
    Ok(Arc::new(JsonWebTokens::new(method, private.as_deref(), public.as_deref(), *ttl)?))
}

/// Reads a key for the signing `method`. An HMAC secret is arbitrary bytes, and any other key is PEM.
fn read_jwt_key(method: &str, file: &Path) -> Result<Vec<u8>, Failure> {
    let key = if method.starts_with("HS") {
        bounded::read(file, bounded::MAX_CONFIG_BYTES)
    } else {
        text::read(file).map(String::into_bytes)
    };
    key.map_err(|error| format!("{}: {error}", file.display()).into())
}

/// Returns the configuration of the etcd API server.
pub(crate) fn server_config(settings: &EtcdSettings) -> Result<ServerConfig, Failure> {
    let idle = settings.grpc_keepalive_interval;
    let timeout = settings.grpc_keepalive_timeout;
    let keepalive =
        if idle.is_zero() || timeout.is_zero() { None } else { Some(Keepalive { idle, timeout }) };

    Ok(ServerConfig {
        member: Member {
            name: settings.name.clone(),
            client_urls: settings.advertised_client_urls(),
            peer_urls: settings.initial_advertise_peer_urls.clone(),
        },
        max_txn_ops: settings.max_txn_ops,
        max_request_bytes: settings.max_request_bytes,
        quota_bytes: settings.quota().unwrap_or(QUOTA_FOLLOWS_MEMORY),
        space_alarm_blocks_puts: settings.quota_reserve_bytes == 0,
        bcrypt_cost: settings.bcrypt_cost,
        token_ttl: Duration::from_secs(settings.auth_token_ttl),
        json_web_tokens: settings.json_web_tokens.as_ref().map(json_web_tokens).transpose()?,
        client_cert_auth: settings.client_tls.client_cert_auth,
        slow: settings.warning_apply_duration,
        extensive_metrics: settings.extensive_metrics,
        json_gateway: settings.json_gateway,
        keepalive,
        ..ServerConfig::default()
    })
}

/// Serves on all listeners until `shutdown`, or until one of them fails.
pub(crate) async fn serve_clients(
    server: EtcdServer,
    listeners: Listeners,
    shutdown: CancellationToken,
) -> Result<(), Failure> {
    let mut serving = JoinSet::new();
    // Dropping a socket file's guard removes the file, so the guards are kept until serving ends.
    let mut socket_files = Vec::new();

    for ListenerWithTls { listener, tls, file } in listeners.clients {
        socket_files.push(file);
        let server = server.clone();
        let shutdown = shutdown.clone();
        serving.spawn(async move {
            match tls {
                Some(tls) => server.serve_tls(listener, tls, shutdown).await,
                None => server.serve(listener, shutdown).await,
            }
        });
    }
    for ListenerWithTls { listener, tls, file } in listeners.metrics {
        socket_files.push(file);
        serving.spawn(server.clone().serve_pages(listener, tls, shutdown.clone()));
    }

    while let Some(result) = serving.join_next().await {
        result??;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_clusters_etcd_limits_its_history_and_follows_the_memory() {
        let limits = |is_control_plane, quota_reserve_bytes, quota_backend_bytes| {
            let defaults = EtcdSettings::default();
            let settings =
                EtcdSettings { is_control_plane, quota_reserve_bytes, quota_backend_bytes, ..defaults };
            let config = config(&settings).unwrap();
            (config.quota_bytes, config.auto_compaction, config.max_history_bytes < config.quota())
        };

        assert_eq!(limits(false, 1, 0), (2 << 30, AutoCompaction::Off, false));
        assert_eq!(limits(true, 0, 0), (8 << 30, AutoCompaction::Off, false));
        assert_eq!(limits(true, 1, 0), (0, AutoCompaction::Size, true));
        assert_eq!(limits(true, 1, 4 << 20), (4 << 20, AutoCompaction::Size, true));
    }
}
