//! A member of the store behind etcd's API, inside of another program. The command line is [`binaries::etcd`](crate::binaries::etcd).

mod group;
mod listen;
mod origin;
mod removed;
mod tls;

use kube_cluster_compose::Failure;
use kube_store::EtcdServer;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub use crate::binaries::etcd::main;
pub use group::GroupMember;
pub use listen::{Place, listen};
pub use origin::Origin;
#[doc(hidden)]
pub use removed::Removed;
#[doc(hidden)]
pub use tls::client_tls;
pub use tls::{identity, mutual_tls, pki_dir};

/// Requests of the API server are as large as its largest body, and a little more.
pub const MAX_REQUEST_BYTES: usize = 4 << 20;

/// Serves clients at `places`, and only health and metrics at `pages`, until `shutdown`.
///
/// # Errors
/// Those of the listeners.
pub async fn serve(
    server: &EtcdServer,
    places: Vec<Place>,
    pages: Vec<Place>,
    shutdown: CancellationToken,
) -> Result<(), Failure> {
    let mut serving = JoinSet::new();
    for place in places {
        let (server, shutdown) = (server.clone(), shutdown.clone());
        serving.spawn(async move {
            match place.tls {
                Some(tls) => server.serve_tls(place.listener, tls, shutdown).await,
                None => server.serve(place.listener, shutdown).await,
            }
        });
    }
    for place in pages {
        serving.spawn(server.clone().serve_pages(place.listener, place.tls, shutdown.clone()));
    }
    while let Some(ended) = serving.join_next().await {
        ended??;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kube_store::{EtcdStore, Member, MemoryStore, StoreExt};

    use super::*;

    #[tokio::test]
    async fn an_api_server_reaches_the_store_by_its_socket() {
        let folder = tempfile::tempdir().expect("a folder");
        let url = format!("unix://{}", folder.path().join("etcd.sock").display());
        let server = EtcdServer::new(Arc::new(MemoryStore::new()), Member::default());
        let (place, shutdown) = (listen(&url, None).await.expect("a socket"), CancellationToken::new());
        let ends = shutdown.clone();
        let serving = tokio::spawn(async move { serve(&server, vec![place], Vec::new(), ends).await });
        let store = EtcdStore::connect(url).await.expect("a connection");
        store.put("/a", "b").await.expect("written");
        assert_eq!(store.get("/a").await.expect("read").expect("a value").value, "b");
        drop(store);
        shutdown.cancel();
        serving.await.expect("no panic").expect("a clean end");
    }
}
