//! The peer proxy: forwards a request for a resource that this server lacks to another API server on the same store.
//!
//! Servers differ while a cluster's version is raised, or in their `--runtime-config`. Each publishes its address in
//! the store and reads the others' discovery documents ([`driver`]). Aggregated discovery lists the resources of all of
//! them ([`discovery`]). A peer is called like an aggregated API server, with the proxy client certificate.

mod config;
mod discovery;
mod driver;

use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderName, StatusCode};
use kube_api_http::request::RequestInfo;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::gates::BehaviorGate;
use parking_lot::RwLock;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use serde_json::{Value, json};

use crate::catalog::ServedApiCatalog;
use crate::catalog::aggregated::remote::{ExtensionServerDialer, RemoteBackend};
use crate::catalog::aggregated::{AggregatedApi, ProxyClientCertificate};
use crate::catalog::discovery::DiscoveryRoot;
use crate::net::egress::EgressType;
use crate::net::node::TcpConnector;
use crate::net::outbound::bundle_verifier;
use crate::registry::Registry;
use discovery::PeerResource;
use driver::PeerSync;

pub use config::PeerProxyConfig;

/// Marks a forwarded request, which is never forwarded again.
pub(crate) const PEER_PROXIED: HeaderName = HeaderName::from_static("x-kubernetes-peer-proxied");

/// The other API servers, and the resources that only they serve.
#[derive(Debug, Default)]
pub(crate) struct PeerProxy {
    peers: RwLock<Arc<Vec<Peer>>>,
    requests: Family<[(&'static str, String); 4], Counter>,
}

#[derive(Debug, Clone)]
struct Peer {
    address: SocketAddr,
    api: Arc<AggregatedApi>,
    resources: Vec<PeerResource>,
}

impl PeerProxy {
    /// Finds the peers, and follows them until the registry is dropped.
    pub(crate) async fn start(
        registry: &Arc<Registry>,
        config: PeerProxyConfig,
        certificate: Option<ProxyClientCertificate>,
    ) -> Result<Arc<Self>> {
        if !registry.has_gate(BehaviorGate::UnknownVersionInteroperabilityProxy) {
            return Err(invalid_config("the feature gate UnknownVersionInteroperabilityProxy is disabled"));
        }
        if config.ca_pem.is_empty() || certificate.is_none() {
            return Err(invalid_config("the peers' CA and a proxy client certificate are required"));
        }
        // The client would report an unusable CA only with the first request.
        let ca_bundle = STANDARD.encode(&config.ca_pem);
        bundle_verifier(&ca_bundle).map_err(invalid_config)?;

        // Every API server has a certificate for the `kubernetes` Service, whatever its address.
        let spec = json!({"service": {"namespace": "default", "name": "kubernetes"}, "caBundle": ca_bundle});
        let reader = Arc::downgrade(&registry.reader);
        let connector = Arc::new(TcpConnector(EgressType::ControlPlane));
        let dialer = ExtensionServerDialer { reader, connector, certificate };

        let advertised = SocketAddr::new(registry.config.advertise_address, registry.config.advertise_port);
        let proxy = Arc::<Self>::default();
        let mut sync = PeerSync {
            proxy: Arc::clone(&proxy),
            own_address: config.advertise_address.unwrap_or(advertised),
            client: RemoteBackend::new(&spec, Arc::new(dialer)),
            lease: None,
        };
        sync.sync(registry).await;
        registry.tasks.spawn("peer discovery", sync.run(Arc::downgrade(registry)));
        Ok(proxy)
    }

    fn peers(&self) -> Arc<Vec<Peer>> {
        Arc::clone(&self.peers.read())
    }

    /// Picks a peer that serves the requested resource, unless this server does.
    pub(crate) fn peer_for(
        &self,
        registry: &Registry,
        info: &RequestInfo,
        headers: &HeaderMap,
    ) -> Option<Arc<AggregatedApi>> {
        if !info.is_resource {
            return None;
        }
        let is_local = registry.catalog().kinds.find(&info.group, &info.version, &info.resource).is_some();
        if is_local || headers.contains_key(PEER_PROXIED) {
            return None;
        }

        // The smallest of random keys is a uniform choice, which spreads the load.
        let peers = self.peers();
        let candidates = peers.iter().filter(|peer| peer.serves(info));
        let chosen = candidates.min_by_key(|_| registry.random_below(u64::MAX))?;
        Some(Arc::clone(&chosen.api))
    }

    /// Returns the aggregated discovery of `/api` or `/apis` with the peers' resources, or `None` if they add none.
    pub(crate) fn merged_discovery(&self, local: &ServedApiCatalog, root: DiscoveryRoot) -> Option<Value> {
        let peers = self.peers();
        let resources: Vec<_> = peers
            .iter()
            .flat_map(|peer| &peer.resources)
            .filter(|resource| DiscoveryRoot::for_group(&resource.group) == root)
            .collect();
        if resources.is_empty() {
            return None;
        }

        let mut document = crate::catalog::discovery::aggregated(&local.kinds, &local.apis, root);
        for resource in resources {
            discovery::merge(&mut document, resource);
        }
        Some(document)
    }

    /// Counts a forwarded request. Its resource is one that a peer lists, so the labels are bounded.
    pub(crate) fn record_request(&self, info: &RequestInfo, code: StatusCode) {
        let labels = [
            ("code", code.as_str()),
            ("group", info.group.as_str()),
            ("version", info.version.as_str()),
            ("resource", info.resource.as_str()),
        ];
        self.requests.get_or_create(&labels.map(|(name, value)| (name, value.to_owned()))).inc();
    }

    pub(crate) fn register_metrics(&self, registry: &mut prometheus_client::registry::Registry) {
        registry.register(
            "apiserver_rerouted_request",
            "Requests forwarded to a peer API server",
            self.requests.clone(),
        );
    }
}

impl Peer {
    fn serves(&self, info: &RequestInfo) -> bool {
        self.resources.iter().any(|resource| {
            resource.group == info.group
                && resource.version == info.version
                && resource.plural() == info.resource
        })
    }
}

fn invalid_config(reason: impl std::fmt::Display) -> Error {
    Error::bad_request(format!("peer proxy: {reason}"))
}
