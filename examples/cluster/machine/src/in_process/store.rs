//! The store of this process, for `etcdctl` and backups.

use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_cluster_programs::etcd_member;
use kube_cluster_programs::etcd_member::MAX_REQUEST_BYTES;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::make_private;
use kube_store::{EtcdServer, Member, ServerConfig, Store};
use tokio_util::sync::CancellationToken;

use crate::maintenance::store::Socket;
use crate::{MachineConfig, pki};

/// Where it answers, as a member of etcd beside an API server does: to nobody without a certificate of the store's own CA.
pub(super) const URL: &str = "https://127.0.0.1:2379";

/// Serves the store behind etcd's API until `shutdown`. A port that another program has is left to it.
///
/// # Errors
/// If there can be no certificates.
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
    let (socket, mut places) = (Socket::of(&machine.data_dir)?, Vec::new());
    for (url, client) in [(URL.to_owned(), "etcdctl"), (socket.url(), "`cluster backup`")] {
        match etcd_member::listen(&url, Some(&tls)).await {
            Ok(place) => places.push(place),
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
        if places.is_empty() {
            return Ok(());
        }
        etcd_member::serve(&EtcdServer::with_config(store, config), places, Vec::new(), shutdown).await
    })
}
