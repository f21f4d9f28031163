//! The result of compiling the Gateway API objects.

use std::sync::Arc;

use k8s_openapi::api::core::v1::ObjectReference;

use super::readiness::PendingListener;
use super::service::GatewayService;
use super::status::StatusUpdate;
use super::table::GatewayRoutingTables;
use crate::backends::backend::Backend;
use crate::resources::events::WarningEvent;
use crate::routing::ownership::{HostClaim, HostClaimCertificate};

/// The state computed from the Gateway API objects: routing tables, claims on host names, certificates,
/// status updates and Gateway Services.
#[derive(Debug, Default)]
pub(crate) struct GatewayDesiredState {
    pub(crate) tables: GatewayRoutingTables,
    /// The host names that listeners and routes claim on the sockets shared by all Gateways and Ingresses.
    pub(crate) claims: Vec<HostClaim>,
    /// The certificates of listeners on the shared HTTPS socket.
    pub(crate) certificates: Vec<HostClaimCertificate>,
    pub(crate) statuses: Vec<StatusUpdate>,
    /// The Services of the Gateways that get a dedicated address.
    pub(crate) services: Vec<GatewayService>,
    /// The listeners that this proxy has to confirm before they become `Programmed`.
    pub(crate) pending: Vec<PendingListener>,
    /// The backends in use, for which the controller checks whether NetworkPolicies admit the proxy.
    pub(crate) route_backends: Vec<RouteBackends>,
    /// The Events for the routes that exceed the memory limit of their namespace.
    pub(crate) refusals: Vec<(ObjectReference, WarningEvent)>,
}

/// The backends and mirrors of a route that a Gateway has accepted.
#[derive(Debug)]
pub(crate) struct RouteBackends {
    pub(crate) route: ObjectReference,
    pub(crate) transport: &'static str,
    pub(crate) backends: Vec<Arc<Backend>>,
}
