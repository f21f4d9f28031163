//! The inputs from which the Gateway routing tables and statuses are computed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::jiff::Timestamp;
use kube_ctrl_informer::Key;

use super::pattern::CompileRegexFn;
use super::route::GatewayRoute;
use super::status::ConditionContext;
use crate::backends::validation::CaBundle;
use crate::config::Peers;
use crate::protocol::listener_key::{ListenerKey, SharedListenerPorts};
use crate::resources::gateway_api::{
    BackendTlsPolicy, GatewayApiObject, GatewayClassSpec, GatewaySpec, ListenerSet, ReferenceGrantSpec,
};
use crate::resources::service::ServiceWithSlices;
use crate::routing::secrets::ParsedSecret;

/// The inputs for computing the Gateway routing tables and statuses: the cluster's objects, the proxy's
/// settings and lookup functions.
pub(crate) struct GatewayReconcileInput<'a> {
    pub(crate) controller: &'a str,
    /// The addresses at which the shared sockets are reachable.
    pub(crate) addresses: &'a [IpAddr],
    pub(crate) ports: SharedListenerPorts,
    /// Whether Gateways get dedicated addresses.
    pub(crate) dedicated_addresses: bool,
    /// The number of ports on each node that those Gateways share.
    pub(crate) dedicated_ports: usize,
    /// The most memory for the routes of one namespace, in bytes.
    pub(crate) namespace_bytes: usize,
    pub(crate) replicas: Replicas<'a>,
    pub(crate) now: Timestamp,
    pub(crate) classes: Vec<Arc<GatewayApiObject<GatewayClassSpec>>>,
    pub(crate) gateways: Vec<Arc<GatewayApiObject<GatewaySpec>>>,
    pub(crate) routes: Vec<GatewayRoute>,
    pub(crate) grants: Vec<Arc<GatewayApiObject<ReferenceGrantSpec>>>,
    pub(crate) tls_policies: Vec<Arc<BackendTlsPolicy>>,
    pub(crate) listener_sets: Vec<Arc<ListenerSet>>,
    /// Looks up the labels of a namespace.
    pub(crate) labels: &'a dyn Fn(&str) -> BTreeMap<String, String>,
    /// Looks up a Service and its EndpointSlices by namespace and name.
    pub(crate) find: &'a dyn Fn(&str, &str) -> ServiceWithSlices,
    /// Compiles a regular expression.
    pub(crate) pattern: CompileRegexFn<'a>,
    /// Looks up a TLS Secret.
    pub(crate) certificate: &'a dyn Fn(&Key) -> ParsedSecret,
    /// Looks up the CA certificates in a ConfigMap.
    pub(crate) ca_bundle: &'a dyn Fn(&Key) -> Option<CaBundle>,
}

/// The observed state of this proxy and the other replicas.
#[derive(Clone, Copy)]
pub(crate) struct Replicas<'a> {
    /// Whether this proxy has a socket for a listener.
    pub(crate) is_open: &'a dyn Fn(&ListenerKey) -> bool,
    /// The IDs of the pending listeners that this proxy serves.
    pub(crate) confirmed: &'a BTreeSet<String>,
    /// `None` if no other replicas have to confirm listeners.
    pub(crate) peers: Option<&'a Peers>,
}

impl GatewayReconcileInput<'_> {
    pub(super) fn condition_context(&self, generation: Option<i64>) -> ConditionContext {
        ConditionContext { now: self.now, generation }
    }
}
