//! Runs a [`RaftStore`] over the gRPC transport.

use std::io;
use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{PeerConfig, PeerNetwork, PeerServer};
use crate::engine::Engine;
use crate::raft::{MemberInfo, RaftConfig, RaftStore};
use crate::{Listener, Result};

impl RaftStore {
    /// Starts a member that sends to the others over gRPC, at their [`MemberInfo::peer_urls`], and receives from them
    /// once [`serve_peers`](Self::serve_peers) runs. `peers` are the members known at the start; the group supplies
    /// later changes. `tls` is for `https` URLs, and can be replaced while in use.
    ///
    /// Requires the `server` feature.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use kube_store::StoreExt;
    /// use kube_store::engine::LogEngine;
    /// use kube_store::raft::{BootstrapMode, MemberInfo, RaftConfig, RaftStore};
    /// use kube_store::tokio_util::sync::CancellationToken;
    ///
    /// # let dir = tempfile::tempdir()?;
    /// let mut listeners = Vec::new();
    /// let mut peers = Vec::new();
    /// for id in 1..=3 {
    ///     let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    ///     let peer_urls = vec![format!("http://{}", listener.local_addr()?)];
    ///     peers.push(MemberInfo { peer_urls, ..MemberInfo::new(id) });
    ///     listeners.push((id, listener));
    /// }
    ///
    /// // Each machine runs one round of this loop.
    /// let mut members = Vec::new();
    /// for (id, listener) in listeners {
    ///     let engine = LogEngine::open(&dir.path().join(id.to_string()))?;
    ///     let config = RaftConfig { bootstrap: BootstrapMode::New(peers.clone()), ..RaftConfig::member(id, 3) };
    ///     let member = RaftStore::open_with_peers(engine, config, peers.clone(), None).await?;
    ///     tokio::spawn(member.serve_peers(listener.into(), None, CancellationToken::new()));
    ///     members.push(member);
    /// }
    /// # members[0].wait_for(|status| status.leader.is_some()).await?;
    /// members[0].put("color", "green").await?;
    /// assert_eq!(members[2].get("color").await?.unwrap().value, "green");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails like [`RaftStore::open`].
    pub async fn open_with_peers(
        engine: impl Engine,
        config: RaftConfig,
        peers: Vec<MemberInfo>,
        tls: Option<watch::Receiver<Arc<rustls::ClientConfig>>>,
    ) -> Result<Self> {
        let network =
            PeerNetwork::new(PeerConfig { tls, ..PeerConfig::new(config.cluster, config.id, peers) });
        let store = Self::open(engine, config, Arc::new(network.clone())).await?;
        network.attach(store.inbox());
        Ok(store)
    }

    /// Receives the other members' traffic on `listener` until `shutdown`. Each connection uses the current `tls`, which
    /// must offer the ALPN protocol `h2` and decides which peers are accepted. Without it, whoever can connect is
    /// trusted as a member.
    ///
    /// Requires the `server` feature.
    pub fn serve_peers(
        &self,
        listener: Listener,
        tls: Option<watch::Receiver<Arc<rustls::ServerConfig>>>,
        shutdown: CancellationToken,
    ) -> impl Future<Output = io::Result<()>> + Send + use<> {
        PeerServer::new(self).serve(listener, tls, shutdown)
    }
}
