//! An etcd-compatible store member for embedding in another process. The command line is in
//! [`binaries::etcd`](crate::binaries::etcd).

mod group;
mod initial_cluster;
mod listen;
mod removed;
mod tls;

use kube_cluster_compose::Failure;
use kube_store::EtcdServer;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub use group::GroupMember;
pub use initial_cluster::InitialClusterConfig;
pub(crate) use listen::bind_unix;
pub use listen::{BoundListener, listen};
pub use removed::MemberRemovedError;
pub use tls::client_tls;
pub use tls::{identity, mutual_tls, pki_dir};

/// The maximum etcd request size: the API server's largest request body plus some overhead.
pub const MAX_REQUEST_BYTES: usize = 4 << 20;

/// Serves clients on `listeners`, and only health and metrics on `metrics_listeners`, until `shutdown`.
///
/// # Errors
/// Fails if a listener fails.
pub async fn serve(
    server: &EtcdServer,
    listeners: Vec<BoundListener>,
    metrics_listeners: Vec<BoundListener>,
    shutdown: CancellationToken,
) -> Result<(), Failure> {
    let mut serving = JoinSet::new();
    for bound in listeners {
        let server = server.clone();
        let shutdown = shutdown.clone();
        serving.spawn(async move {
            match bound.tls {
                Some(tls) => server.serve_tls(bound.listener, tls, shutdown).await,
                None => server.serve(bound.listener, shutdown).await,
            }
        });
    }
    for bound in metrics_listeners {
        serving.spawn(server.clone().serve_pages(bound.listener, bound.tls, shutdown.clone()));
    }
    while let Some(result) = serving.join_next().await {
        result??;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kube_store::{EtcdStore, Member, MemoryStore, StoreExt};

    use super::*;

    #[tokio::test]
    async fn etcd_store_connects_over_unix_socket() {
        let dir = tempfile::tempdir().expect("a folder");
        let url = format!("unix://{}", dir.path().join("etcd.sock").display());
        let server = EtcdServer::new(Arc::new(MemoryStore::new()), Member::default());
        let bound = listen(&url, None).await.expect("a socket");
        let shutdown = CancellationToken::new();
        let server_shutdown = shutdown.clone();
        let serving =
            tokio::spawn(async move { serve(&server, vec![bound], Vec::new(), server_shutdown).await });
        let store = EtcdStore::connect(url).await.expect("a connection");
        store.put("/a", "b").await.expect("written");
        assert_eq!(store.get("/a").await.expect("read").expect("a value").value, "b");
        drop(store);
        shutdown.cancel();
        serving.await.expect("no panic").expect("a clean end");
    }
}
