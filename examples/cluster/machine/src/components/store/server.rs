//! Serves the in-process store over the etcd API, for `etcdctl` and backups.

use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_cluster_programs::etcd_member::{self, MAX_REQUEST_BYTES};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::make_private;
use kube_store::{EtcdServer, Member, ServerConfig, Store};
use tokio_util::sync::CancellationToken;

use super::local_store::StoreSocket;
use crate::config::MachineConfig;
use crate::state::pki;

/// The store's client URL, the same as for a stacked etcd member. Clients need a certificate from the store's
/// own CA.
pub(crate) const URL: &str = "https://127.0.0.1:2379";

/// Serves the store over the etcd API until `shutdown`. Skips a port that another process is using.
///
/// # Errors
/// Fails if the certificates cannot be loaded or issued.
pub(crate) async fn serve(
    machine: &MachineConfig,
    store: Arc<dyn Store>,
    shutdown: CancellationToken,
    progress: &Progress,
) -> Result<impl Future<Output = Result<(), Failure>> + Send + use<>, Failure> {
    let node = machine.node_name();
    let (identity, ca) = etcd_member::identity(&machine.data_dir.join("pki"), &node, machine.node_ip())?;
    let tls = pki::mutual_tls(&identity, &ca, &machine.data_dir.join("pki/etcd"), "server")?;
    make_private(&machine.data_dir.join("etcd"))?;
    let socket = StoreSocket::open(&machine.data_dir)?;
    let mut listeners = Vec::new();
    for (url, client) in [(URL.to_owned(), "etcdctl"), (socket.url(), "`cluster backup`")] {
        match etcd_member::listen(&url, Some(&tls)).await {
            Ok(listener) => listeners.push(listener),
            Err(error) => progress.say(&format!("  {client} cannot connect to this store: {error}")),
        }
    }
    let member = Member { name: node, client_urls: vec![URL.to_owned()], peer_urls: Vec::new() };
    let config = ServerConfig {
        member,
        max_request_bytes: MAX_REQUEST_BYTES,
        quota_bytes: machine.roles.quota_bytes(),
        space_alarm_blocks_puts: false,
        ..ServerConfig::default()
    };
    Ok(async move {
        if listeners.is_empty() {
            return Ok(());
        }
        etcd_member::serve(&EtcdServer::with_config(store, config), listeners, Vec::new(), shutdown).await
    })
}
