//! The aggregation layer: API group versions that are served by other servers.
//!
//! The backend is an in-process service ([`crate::Builder::aggregated`]), or an extension API server behind
//! the Service named by an `APIService`. A request is authenticated and authorized like any other, and then
//! proxied without its credentials. An extension API server reads the user from the `X-Remote-*` headers,
//! which it trusts because of this server's proxy client certificate ([`crate::Builder::proxy_client`]).
//!
//! # Rules
//! - Every group version has an `APIService` object, as upstream. Those for built-in kinds are created at
//!   startup, and those for CRDs are created and deleted with the CRDs.
//! - An `APIService` that names a Service is checked every 30 seconds and whenever the Service changes. While
//!   its `Available` condition is not true, its requests fail with 503. Requests for other APIs never wait
//!   for it.
//! - Discovery and OpenAPI list aggregated APIs together with the local ones, in priority order. OpenAPI v3
//!   documents are proxied from the API's backend.
//! - A redirect from a backend is neither followed nor returned to the client.
//! - The core group and `apiregistration.k8s.io` are always served locally.
//!
//! # Limits
//! - A Service is dialed at its cluster IP, as upstream does by default, so the host needs a Service proxy
//!   such as kube-proxy.
//! - An extension API server that publishes only OpenAPI v2 is missing from the v3 documents.

mod api_service;
mod auto_register;
mod available;
mod monitor;
mod routes;
mod status;
mod trust;

use std::sync::Arc;

use kube_api_schema::error::Result;

pub(crate) use trust::ClusterAuthenticationInfo;

use crate::catalog::aggregated::ProxyClientCertificate;
use crate::catalog::aggregated::remote::ExtensionServerDialer;
use crate::catalog::view::StaticGroupResource;
use crate::net::egress::EgressType;
use crate::net::node::{NodeConnector, TcpConnector};
use crate::registry::Registry;
use api_service::ApiServiceInfo;
use routes::AggregatedApiRoutes;

const GROUP: &str = "apiregistration.k8s.io";
const PLURAL: &str = "apiservices";
const KINDS: &[StaticGroupResource] = &[(GROUP, PLURAL)];

/// Serves the APIs registered by `APIService` objects, and watches those objects until the registry is
/// dropped. Does nothing if the `APIService` kind is not served. Services are dialed through `connector`, or
/// directly over TCP. `certificate` is presented to them.
///
/// # Errors
/// Fails if the `APIService` objects cannot be read.
pub(crate) async fn start(
    registry: &Arc<Registry>,
    connector: Option<Arc<dyn NodeConnector>>,
    certificate: Option<ProxyClientCertificate>,
) -> Result<()> {
    if registry.kind(GROUP, "v1", PLURAL).is_err() {
        return Ok(());
    }

    let api_services = registry.synced_view(KINDS, ApiServiceInfo::list).await?;
    let connector = connector.unwrap_or_else(|| Arc::new(TcpConnector(EgressType::Cluster)));
    let dialer = ExtensionServerDialer { reader: Arc::downgrade(&registry.reader), connector, certificate };

    // The first sync is not left to the task, so that the first request already finds the existing APIs.
    let mut routes = AggregatedApiRoutes::new(dialer, Arc::downgrade(registry));
    routes.sync(registry, &api_services.get());

    registry.tasks.spawn("aggregated API routes", routes.run(api_services.clone()));
    registry.tasks.spawn(
        "APIService registration",
        auto_register::run(Arc::downgrade(registry), api_services, registry.shared_catalog.changes()),
    );
    Ok(())
}
