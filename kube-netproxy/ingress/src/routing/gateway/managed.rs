//! A Gateway managed by this controller: its listeners, addresses and status.

use std::net::IpAddr;
use std::sync::Arc;

use kube_ctrl_informer::Key;
use serde_json::json;

use super::desired_state::GatewayDesiredState;
use super::input::GatewayReconcileInput;
use super::listener::ValidatedListener;
use super::service::GatewayService;
use super::status::{Condition, StatusUpdate};
use super::table::RulesByListenerHostname;
use crate::resources::gateway_api::{GatewayApiObject, GatewaySpec};
use crate::routing::ownership::{HostClaim, HostClaimCertificate, HostClaimSource, HostClaimant};

/// A Gateway managed by this controller, with its validated listeners.
pub(super) struct ManagedGateway<'a> {
    pub(super) gateway: &'a GatewayApiObject<GatewaySpec>,
    pub(super) key: Key,
    pub(super) claimant: Arc<HostClaimant>,
    pub(super) listeners: Vec<ValidatedListener<'a>>,
    /// The Gateway's LoadBalancer Service, if it gets a dedicated address.
    pub(super) service: Option<GatewayService>,
}

impl<'a> ManagedGateway<'a> {
    pub(super) fn new(gateway: &'a GatewayApiObject<GatewaySpec>, input: &GatewayReconcileInput<'_>) -> Self {
        // A terminating Gateway gets no Service, since its deletion may be waiting for the Service to be deleted.
        let accepts_any_address = gateway.spec.addresses.iter().all(|requested| requested.value.is_empty());
        let has_dedicated =
            input.dedicated_addresses && accepts_any_address && gateway.metadata.deletion_timestamp.is_none();
        let dedicated = has_dedicated.then(|| Key::from(&gateway.metadata));
        let listeners = gateway
            .spec
            .listeners
            .iter()
            .map(|listener| ValidatedListener::new(gateway, listener, dedicated.as_ref(), input));
        Self {
            gateway,
            key: Key::from(&gateway.metadata),
            claimant: Arc::new(HostClaimant::new(HostClaimSource::Gateway, gateway)),
            listeners: listeners.collect(),
            service: has_dedicated.then(|| GatewayService::new(gateway, input.find)),
        }
    }

    /// Registers the Gateway's listeners on their sockets. A listener without a certificate keeps its port,
    /// so the Gateway keeps its address.
    pub(super) fn register_listeners(&mut self, plan: &mut GatewayDesiredState) {
        let namespace = self.gateway.metadata.namespace.as_deref().unwrap_or_default();
        for listener in &self.listeners {
            for listener_key in &listener.listener_keys {
                match self.service.as_mut().filter(|_| listener_key.gateway.is_some()) {
                    Some(service) => {
                        let hosts = service.listeners.entry(listener_key.clone()).or_default();
                        if let Some(certificate) = listener.certificates.first() {
                            hosts.entry(listener.host.clone()).or_insert_with(|| certificate.clone());
                        }
                    }
                    None => claim_host(listener, &self.claimant, plan),
                }
                if listener.is_servable || listener.fails_closed {
                    add_to_table(listener, plan.tables.table_mut(listener_key, namespace));
                }
            }
        }
    }

    pub(super) fn status(&self, input: &GatewayReconcileInput<'_>) -> Option<StatusUpdate> {
        let gateway = self.gateway;
        let addresses = self.addresses(input);
        let condition_context = input.condition_context(gateway.metadata.generation);
        let mut conditions = vec![self.accepted_condition(), self.programmed_condition(&addresses)];
        if gateway.spec.has_client_certificate() {
            let message = "client certificates for backends are not supported";
            conditions.push(Condition::new_false("ResolvedRefs", "InvalidClientCertificateRef", message));
        }
        let addresses: Vec<_> =
            addresses.iter().map(|ip| json!({"type": "IPAddress", "value": ip})).collect();
        let listeners: Vec<_> = self
            .listeners
            .iter()
            .map(|listener| listener.status(condition_context, &gateway.status["listeners"]))
            .collect();
        let status = json!({"addresses": addresses, "listeners": listeners,
            "conditions": condition_context.conditions(&conditions, &gateway.status["conditions"])});
        StatusUpdate::new::<GatewaySpec>(&gateway.metadata, &gateway.status, status)
    }

    /// Returns the addresses for the Gateway's status. A dedicated address comes first, and until it is
    /// assigned the proxy's shared addresses are not listed either, because clients keep the first address
    /// they see.
    fn addresses(&self, input: &GatewayReconcileInput<'_>) -> Vec<IpAddr> {
        let Some(service) = &self.service else { return input.addresses.to_vec() };
        let mut addresses = service.addresses();
        let mut listener_keys = self.listeners.iter().flat_map(|listener| &listener.listener_keys);
        if !addresses.is_empty() && listener_keys.any(|listener_key| listener_key.gateway.is_none()) {
            addresses.extend(input.addresses);
        }
        addresses
    }

    fn accepted_condition(&self) -> Condition {
        if self.gateway.spec.has_parameters() {
            return Condition::new_false("Accepted", "InvalidParameters", "parametersRef is not supported");
        }
        let mut types = self.gateway.spec.addresses.iter().filter_map(|address| address.kind.as_deref());
        if let Some(kind) = types.find(|kind| *kind != "IPAddress") {
            return Condition::new_false(
                "Accepted",
                "UnsupportedAddress",
                format!("addresses of type {kind} are not supported"),
            );
        }
        if self.listeners.iter().all(|listener| listener.is_servable) {
            return Condition::new_true("Accepted");
        }
        let is_true = self.listeners.iter().any(|listener| listener.is_servable);
        Condition {
            is_true,
            ..Condition::new_false("Accepted", "ListenersNotValid", "see the listeners' conditions")
        }
    }

    fn programmed_condition(&self, addresses: &[IpAddr]) -> Condition {
        let not_programmed = |reason, message: &str| Condition::new_false("Programmed", reason, message);
        let has = |requested: &str| {
            requested.is_empty() || requested.parse().is_ok_and(|ip| addresses.contains(&ip))
        };
        match (self.gateway.spec.addresses.iter().find(|requested| !has(&requested.value)), &self.service) {
            _ if !self.listeners.iter().any(|listener| listener.is_servable) => {
                not_programmed("Invalid", "no listener can be served")
            }
            (Some(foreign), _) => not_programmed(
                "AddressNotUsable",
                &format!("{} is not an address of this proxy", foreign.value),
            ),
            (_, Some(service)) if service.granted.len() < service.listeners.len() => {
                missing_port_condition(service)
            }
            _ if !addresses.is_empty() => {
                let pending = self.listeners.iter().find(|it| it.is_servable && it.waiting_for.is_some());
                pending.map_or(Condition::new_true("Programmed"), ValidatedListener::programmed_condition)
            }
            (_, Some(service)) => not_programmed(
                "AddressNotAssigned",
                &format!("waiting for the load balancer of Service {}", service.key),
            ),
            (_, None) => not_programmed("AddressNotAssigned", "the proxy's external address is unknown"),
        }
    }
}

/// Explains why some of a Gateway's listeners have no socket.
fn missing_port_condition(service: &GatewayService) -> Condition {
    let missing = || service.listeners.keys().filter(|listener| !service.granted.contains(listener));
    let ports = Vec::from_iter(missing().map(|listener| listener.port.to_string())).join(", ");

    let (reason, cause) = match missing().all(|listener| service.is_admitted(listener)) {
        true => ("NoResources", "the namespace has used up its share of the proxy's ports".to_owned()),
        false => {
            ("AddressNotAssigned", format!("waiting for the API server to admit Service {}", service.key))
        }
    };
    Condition::new_false("Programmed", reason, format!("not listening on port {ports}: {cause}"))
}

fn add_to_table(listener: &ValidatedListener<'_>, table: &mut RulesByListenerHostname) {
    match listener.fails_closed {
        true => table.add_failing_listener(&listener.host),
        false => table.add_listener(&listener.host),
    }
    if !listener.spec.is_http() {
        table.stream_listener(&listener.host).terminates_tls = listener.spec.terminates_tls();
    }
}

/// Claims ownership of a listener's hostname on the sockets that all Gateways and Ingresses share. The oldest
/// claim wins, so a working listener without a hostname claims hosts only through its routes; otherwise a new
/// route would inherit the age of its Gateway.
fn claim_host(
    listener: &ValidatedListener<'_>,
    claimant: &Arc<HostClaimant>,
    plan: &mut GatewayDesiredState,
) {
    let claim = HostClaim::new(&listener.host, claimant);
    let key = listener.certificates.first().cloned();
    plan.certificates.extend(key.map(|key| HostClaimCertificate { claim: claim.clone(), key }));
    if listener.fails_closed || (listener.is_servable && !listener.host.is_empty()) {
        plan.claims.push(claim);
    }
}
