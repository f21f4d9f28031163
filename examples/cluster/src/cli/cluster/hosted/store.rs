//! The store of this process, for `etcdctl`.

use std::sync::Arc;

use kube_store::{EtcdServer, Member, ServerConfig, Store};
use tokio_util::sync::CancellationToken;

use super::super::Flags;
use crate::cli::etcd_member::{self, MAX_REQUEST_BYTES};
use crate::cli::progress::Progress;
use crate::cli::{Failure, machine};

/// Where it answers, as a member of etcd beside an API server does: to nobody without a certificate of the store's own CA.
pub(super) const URL: &str = "https://127.0.0.1:2379";

/// Serves the store behind etcd's API until `shutdown`. A port that another program has is left to it.
///
/// # Errors
/// If there can be no certificates.
pub(in crate::cli::cluster) async fn serve(
    flags: &Flags,
    store: Arc<dyn Store>,
    shutdown: CancellationToken,
    progress: &Progress,
) -> Result<impl Future<Output = Result<(), Failure>> + Send + use<>, Failure> {
    let node = machine::host_name();
    let (identity, ca) = etcd_member::identity(&flags.data_dir.join("pki"), &node, flags.node_ip())?;
    let place = match etcd_member::listen(URL, Some(&etcd_member::mutual_tls(&identity, &ca)?)).await {
        Ok(place) => vec![place],
        Err(error) => {
            progress.say(&format!("  etcdctl cannot connect to this store: {error}"));
            Vec::new()
        }
    };
    let member = Member { name: node, client_urls: vec![URL.to_owned()], peer_urls: Vec::new() };
    let config = ServerConfig { member, max_request_bytes: MAX_REQUEST_BYTES, ..ServerConfig::default() };
    Ok(async move {
        if place.is_empty() {
            return Ok(());
        }
        etcd_member::serve(&EtcdServer::with_config(store, config), place, Vec::new(), shutdown).await
    })
}
