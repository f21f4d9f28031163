//! Publishes this server's address to its peers, and follows their addresses and resources.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use kube_api_schema::error::Result;
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_schema::protobuf;
use kube_shared_base::next_poll;
use serde_json::json;
use sha2::{Digest, Sha256};

use super::discovery::{self, PeerResource};
use super::{Peer, PeerProxy};
use crate::bootstrap::advertise::{decode_lease, hold_key, unencrypted_store};
use crate::catalog::ServedApiCatalog;
use crate::catalog::aggregated::remote::RemoteBackend;
use crate::catalog::aggregated::{AggregatedApi, ApiBackend};
use crate::registry::Registry;

/// The key prefix of the servers' addresses, as upstream. It is outside the API, so no client can redirect requests.
const PREFIX: &str = "/registry/peerserverleases/";
/// The interval of renewals and discovery requests. Both together must fit into the lease's 15 s.
const SYNC_INTERVAL: Duration = Duration::from_secs(5);
/// Asks for a peer's own resources, without those of its peers.
const ACCEPT: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList;profile=nopeer";

/// Keeps a [`PeerProxy`] up to date.
#[derive(Debug)]
pub(super) struct PeerSync {
    pub(super) proxy: Arc<PeerProxy>,
    pub(super) own_address: SocketAddr,
    /// A client with the TLS settings for all peers.
    pub(super) client: RemoteBackend,
    pub(super) lease: Option<i64>,
}

impl PeerSync {
    pub(super) async fn run(mut self, registry: Weak<Registry>) {
        loop {
            tokio::time::sleep_until(next_poll(SYNC_INTERVAL)).await;
            let Some(registry) = registry.upgrade() else { return };
            self.sync(&registry).await;
        }
    }

    pub(super) async fn sync(&mut self, registry: &Registry) {
        let addresses = match self.renew(registry).await {
            Ok(addresses) => addresses,
            Err(error) => {
                tracing::warn!(%error, "failed to list peer API servers, keeping the known ones");
                return;
            }
        };

        // A known peer keeps its connections and its last resources.
        let known = self.proxy.peers();
        let catalog = registry.catalog();
        let mut refreshes = Vec::new();
        for address in addresses {
            let peer = match known.iter().find(|peer| peer.address == address) {
                Some(peer) => peer.clone(),
                None => self.new_peer(address),
            };
            refreshes.push(refresh(peer, &catalog));
        }

        let peers = join_all(refreshes).await;
        *self.proxy.peers.write() = Arc::new(peers);
    }

    /// Renews this server's lease, and returns the addresses of the other live servers.
    async fn renew(&mut self, registry: &Registry) -> Result<Vec<SocketAddr>> {
        let own = self.own_address;
        let name = lease_name(own);
        let encode = |generation| encode_lease(&name, own, generation);
        let leases = hold_key(unencrypted_store(registry), PREFIX, &name, &mut self.lease, encode).await?;
        Ok(leases
            .iter()
            .filter_map(|lease| lease_address(&lease.value))
            .filter(|address| *address != own)
            .collect())
    }

    fn new_peer(&self, address: SocketAddr) -> Peer {
        let backend = ApiBackend::Remote(Arc::new(self.client.at_address(address)));
        Peer { address, api: Arc::new(AggregatedApi::peer(backend)), resources: Vec::new() }
    }
}

/// Fetches the resources that only the peer serves. An unreachable peer keeps those it had, so that requests for them
/// get 503 and not 404, which controllers would take for a deletion.
async fn refresh(peer: Peer, local: &ServedApiCatalog) -> Peer {
    let backend = &peer.api.backend;
    let fetched = tokio::try_join!(
        backend.fetch_document_as("/api", ACCEPT),
        backend.fetch_document_as("/apis", ACCEPT)
    );
    match fetched {
        Ok((core, groups)) => {
            let mut resources = discovery::builtin_resources(&core);
            resources.extend(discovery::builtin_resources(&groups));
            resources.retain(|resource| !is_served(local, resource));
            Peer { resources, ..peer }
        }
        Err(error) => {
            tracing::warn!(
                peer = %peer.address,
                %error,
                "discovery of a peer API server failed, keeping its last known resources"
            );
            peer
        }
    }
}

fn is_served(catalog: &ServedApiCatalog, resource: &PeerResource) -> bool {
    catalog.kinds.find(&resource.group, &resource.version, resource.plural()).is_some()
        || catalog.apis.find(&resource.group, &resource.version).is_some()
}

/// Returns the name of a server's lease. It is derived from the address, so a restarted server reuses its key.
fn lease_name(address: SocketAddr) -> String {
    /// Makes 26 hexadecimal digits, the length of the hash in an identity Lease's name.
    const HASH_BYTES: usize = 13;

    let hash = Sha256::digest(address.to_string());
    format!("apiserver-{}", hex::encode(&hash[..HASH_BYTES]))
}

/// Encodes a lease value, which is an `Endpoints` object with the server's address and port.
fn encode_lease(name: &str, address: SocketAddr, generation: i64) -> Vec<u8> {
    let object = json!({
        "kind": "Endpoints",
        "apiVersion": "v1",
        "metadata": {"generation": generation, "labels": {"apiserverIdentity": name}},
        "subsets": [{"addresses": [{"ip": address.ip().to_string()}], "ports": [{"port": address.port()}]}],
    });
    protobuf::encode(&object).unwrap_or_else(|| object.to_string().into_bytes())
}

fn lease_address(value: &[u8]) -> Option<SocketAddr> {
    let lease = decode_lease(value)?;
    let port = lease.at("/subsets/0/ports/0/port")?.as_u64()?.try_into().ok()?;
    Some(SocketAddr::new(text(&lease, "/subsets/0/addresses/0/ip").parse().ok()?, port))
}
