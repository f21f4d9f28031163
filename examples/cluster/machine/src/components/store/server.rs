//! Serves the in-process store over the etcd API, for `etcdctl` and backups.

use std::path::Path;
use std::sync::Arc;

use kube_cluster_compose::{Failure, TaskSupervisor};
use kube_cluster_programs::etcd_member::{self, BoundListener, MAX_REQUEST_BYTES};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::make_private;
use kube_store::{EtcdServer, Member, ServerConfig, Store};
use tokio_util::sync::CancellationToken;

use super::local_store::StoreSocket;
use crate::resolve::specs::{ControlPlaneSpec, MetricsSpec};
use crate::state::pki;

/// The store's client URL, the same as for a stacked etcd member. Clients need a certificate from the store's
/// own CA.
pub(crate) const URL: &str = "https://127.0.0.1:2379";

/// Serves the store over the etcd API until `shutdown`. Skips a port that another process is using.
///
/// # Errors
/// Fails if the certificates cannot be loaded or issued.
pub(crate) async fn serve(
    spec: &ControlPlaneSpec,
    store: Arc<dyn Store>,
    shutdown: CancellationToken,
    progress: &Progress,
) -> Result<impl Future<Output = Result<(), Failure>> + Send + use<>, Failure> {
    let node = &spec.node;
    let (identity, ca) = etcd_member::identity(&node.data_dir.join("pki"), &node.name, node.ip)?;
    let tls = pki::mutual_tls(&identity, &ca, &node.data_dir.join("pki/etcd"), "server")?;

    make_private(&node.data_dir.join("etcd"))?;
    let socket = StoreSocket::open(&node.data_dir)?;

    let mut listeners = Vec::new();
    for (url, client) in [(URL.to_owned(), "etcdctl"), (socket.url(), "`cluster backup`")] {
        match etcd_member::listen(&url, Some(&tls)).await {
            Ok(listener) => listeners.push(listener),
            Err(error) => progress.say(&format!("  {client} cannot connect to this store: {error}")),
        }
    }

    let mut metrics = Vec::new();
    if let Some(address) = MetricsSpec::new(&spec.arguments.roles).etcd {
        match etcd_member::listen(&format!("http://{address}"), None).await {
            Ok(listener) => metrics.push(listener),
            Err(error) => progress.say(&format!("  this store serves no metrics: {error}")),
        }
    }

    let member = Member { name: node.name.clone(), client_urls: vec![URL.to_owned()], peer_urls: Vec::new() };
    let config = ServerConfig {
        member,
        max_request_bytes: MAX_REQUEST_BYTES,
        space_alarm_blocks_puts: false,
        ..ServerConfig::default()
    };

    Ok(async move {
        if listeners.is_empty() {
            return Ok(());
        }
        etcd_member::serve(&EtcdServer::with_config(store, config), listeners, metrics, shutdown).await
    })
}

/// Serves an external or custom store on the Unix socket, for backups. It takes no port, which may be etcd's own.
pub(crate) async fn serve_for_backups(dir: &Path, store: Arc<dyn Store>, supervisor: &TaskSupervisor) {
    let listener = match bind_socket(dir).await {
        Ok(listener) => listener,
        Err(error) => {
            tracing::warn!(%error, "failed to bind the store's socket, so backups cannot connect to this store");
            return;
        }
    };

    let server = EtcdServer::with_config(store, ServerConfig::default());
    let shutdown = supervisor.shutdown();
    supervisor.spawn("store socket", async move {
        etcd_member::serve(&server, vec![listener], Vec::new(), shutdown).await
    });
}

async fn bind_socket(dir: &Path) -> Result<BoundListener, Failure> {
    let socket_dir = dir.join("etcd");
    if !socket_dir.exists() {
        make_private(&socket_dir)?;
    }

    let socket = StoreSocket::open(dir)?;
    etcd_member::listen(&socket.url(), None).await
}
