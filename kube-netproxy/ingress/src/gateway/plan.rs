//! Computes routing tables and status updates from the Gateway API objects, as a pure function.

use std::collections::{BTreeMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::jiff::Timestamp;
use kube_ctrl_informer::Key;

use super::attach::attach_route;
use super::backend_tls::{BackendTlsPolicies, BackendTlsPolicy};
use super::class::{class_status, is_supported};
use super::compiled::CompiledRoute;
use super::listener_set::{self, ListenerSet};
use super::managed::ManagedGateway;
use super::objects::{GatewayApiObject, GatewayClassSpec, GatewaySpec, ReferenceGrantSpec};
use super::pattern::CompileRegexFn;
use super::ports::{SharedListenerPorts, grant_ports};
use super::readiness::{PendingListener, Replicas};
use super::route::GatewayRoute;
use super::service::GatewayService;
use super::status::{ConditionTimeAndGeneration, StatusUpdate};
use super::table::GatewayRoutingTables;
use crate::ServiceWithSlices;
use crate::ownership::{HostClaim, HostClaimCertificate};
use crate::secrets::ParsedSecret;
use crate::upstream::CaBundle;

/// The inputs for computing the Gateway routing tables and statuses: the cluster's objects, the proxy's
/// settings and lookup functions.
pub(crate) struct GatewayReconcileInput<'a> {
    pub(crate) controller: &'a str,
    pub(crate) addresses: &'a [IpAddr],
    pub(crate) ports: SharedListenerPorts,
    /// Whether Gateways get dedicated addresses.
    pub(crate) dedicated_addresses: bool,
    /// The number of ports on each node that those Gateways share.
    pub(crate) dedicated_ports: usize,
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
    pub(crate) services: Vec<GatewayService>,
    pub(crate) pending: Vec<PendingListener>,
}

impl GatewayReconcileInput<'_> {
    pub(super) fn condition_context(&self, generation: Option<i64>) -> ConditionTimeAndGeneration {
        ConditionTimeAndGeneration { now: self.now, generation }
    }
}

/// Computes the routing tables, status updates and Services of all Gateways from scratch.
pub(crate) fn build_plan(input: &GatewayReconcileInput<'_>) -> GatewayDesiredState {
    let mut plan = GatewayDesiredState::default();
    let is_ours =
        |class: &&Arc<GatewayApiObject<GatewayClassSpec>>| class.spec.controller_name == input.controller;
    let classes: Vec<_> = input.classes.iter().filter(is_ours).collect();
    plan.statuses.extend(classes.iter().filter_map(|class| class_status(class, input)));
    let is_served = |gateway: &&Arc<GatewayApiObject<GatewaySpec>>| {
        let name = Some(gateway.spec.gateway_class_name.as_str());
        classes.iter().any(|class| class.metadata.name.as_deref() == name && is_supported(class))
    };
    let mut managed: Vec<_> =
        input.gateways.iter().filter(is_served).map(|gateway| ManagedGateway::new(gateway, input)).collect();
    managed.iter_mut().for_each(|managed| managed.register_listeners(&mut plan));
    let mut services = Vec::from_iter(managed.iter_mut().filter_map(|managed| managed.service.as_mut()));
    grant_ports(&mut services, input.dedicated_ports, input.replicas.is_open);
    for ManagedGateway { gateway, service, listeners, .. } in &mut managed {
        let check = |listener| input.replicas.check(gateway, service.as_ref(), listener);
        plan.pending.extend(listeners.iter_mut().filter_map(check));
    }

    let mut routes: Vec<_> = input.routes.iter().collect();
    routes.sort_by_key(|route| (route.metadata.creation_timestamp.clone(), route.name()));
    let mut policies = BackendTlsPolicies::new(input);
    let services = managed.iter().filter_map(|managed| managed.service.as_ref());
    let own_sockets: HashSet<_> = services.flat_map(GatewayService::socket_addresses).collect();
    for route in routes {
        let compiled = CompiledRoute::new(route, &policies, &own_sockets, input);
        let status = attach_route(route, &compiled, &mut managed, &mut policies, input, &mut plan);
        plan.statuses.extend(status);
    }
    plan.statuses.extend(policies.statuses(input));
    let sets = input.listener_sets.iter().filter(|set| listener_set::has_managed_parent(set, &managed));
    plan.statuses.extend(sets.filter_map(|set| listener_set::refusal(set, input)));
    plan.statuses.extend(managed.iter().filter_map(|managed| managed.status(input)));
    plan.services.extend(
        managed
            .into_iter()
            .filter_map(|managed| managed.service)
            .filter(|service| !service.listeners.is_empty()),
    );
    plan
}
