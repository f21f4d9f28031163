//! The store behind etcd's API, as an API server and `etcdctl` ask for it: one member, as a program of its own or inside of another.
//!
//! `kube-store` has all of etcd's flags; this is what a control plane needs.

mod flags;
mod group;
mod listen;
mod origin;
mod tls;

use std::process::ExitCode;
use std::sync::Arc;

use kube_store::engine::{Format, LogEngine};
use kube_store::raft::{RaftConfig, RaftStore};
use kube_store::{EmbeddedStore, EtcdServer};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::state_dir::make_private;
use crate::{Failure, roles};
use flags::Flags;
pub use group::GroupMember;
pub use listen::{Place, listen};
pub use origin::Origin;
pub(crate) use tls::client_tls;
pub use tls::{identity, mutual_tls, pki_dir};

/// Requests of the API server are as large as its largest body, and a little more.
pub const MAX_REQUEST_BYTES: usize = 4 << 20;

/// Runs the program.
pub fn main() -> ExitCode {
    match Flags::read() {
        Ok(flags) => roles::main(|shutdown| run(flags, shutdown)),
        Err(error) => crate::stock_flags::ended(&error),
    }
}

async fn run(flags: Flags, shutdown: CancellationToken) -> Result<(), Failure> {
    let (tls, (shown, showing)) = (flags.tls()?, flags.peer_tls()?.unzip());
    // Taken ports are told before the store is opened.
    let places = listen_all(&flags.listen_client_urls, tls.as_ref()).await?;
    let pages = listen_all(&flags.listen_metrics_urls, tls.as_ref()).await?;
    let peers = listen_all(&flags.listen_peer_urls, shown.as_ref()).await?;
    let clients = |server| async move { serve(&server, places, pages, shutdown).await };
    let (dir, (store, config)) = (flags.data_dir.display(), flags.configs());
    Format::Log.check(&flags.data_dir).map_err(|error| format!("{dir}: {error}"))?;
    make_private(&flags.data_dir)?;
    let engine = LogEngine::open(&flags.data_dir).map_err(|error| format!("{dir}: {error}"))?;
    if !peers.is_empty() {
        let raft = RaftConfig { store, ..RaftConfig::single() };
        let member = GroupMember::open(engine, &flags.origin(), raft, showing).await?;
        return member.run(config, peers, clients).await;
    }
    if RaftStore::identity(&engine)?.is_some() {
        return Err(format!("{dir} holds a member of a group, which needs --listen-peer-urls").into());
    }
    clients(EtcdServer::with_config(Arc::new(EmbeddedStore::with_engine(engine, store).await?), config)).await
}

async fn listen_all(urls: &[String], tls: Option<&Arc<rustls::ServerConfig>>) -> Result<Vec<Place>, Failure> {
    futures::future::try_join_all(urls.iter().map(|url| listen(url, tls))).await
}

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
