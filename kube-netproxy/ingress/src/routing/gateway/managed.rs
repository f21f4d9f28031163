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
use crate::resources::gateway_api::{GatewayAddress, GatewayApiObject, GatewaySpec};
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
        let key = Key::from(&gateway.metadata);

        // A terminating Gateway gets no Service, since its deletion may be waiting for the Service to be deleted.
        let is_terminating = gateway.metadata.deletion_timestamp.is_some();
        let accepts_any_address = gateway.spec.addresses.iter().all(|requested| requested.value.is_empty());
        let has_dedicated_address = input.dedicated_addresses && accepts_any_address && !is_terminating;

        let dedicated = if has_dedicated_address { Some(&key) } else { None };
        let listeners = gateway
            .spec
            .listeners
            .iter()
            .map(|listener| ValidatedListener::new(gateway, listener, dedicated, input))
            .collect();
        let service =
            if has_dedicated_address { Some(GatewayService::new(gateway, input.find)) } else { None };

        let claimant = Arc::new(HostClaimant::new(HostClaimSource::Gateway, gateway));
        Self { gateway, key, claimant, listeners, service }
    }

    /// Registers the Gateway's listeners on their sockets. A listener without a certificate keeps its port,
    /// so the Gateway keeps its address.
    pub(super) fn register_listeners(&mut self, plan: &mut GatewayDesiredState) {
        for listener in &self.listeners {
            for listener_key in &listener.listener_keys {
                // A dedicated socket has its own certificates. On a shared one, the owner of a host provides them.
                if listener_key.gateway.is_some()
                    && let Some(service) = &mut self.service
                {
                    let hosts = service.listeners.entry(listener_key.clone()).or_default();
                    if let Some(certificate) = listener.certificates.first() {
                        hosts.entry(listener.host.clone()).or_insert_with(|| certificate.clone());
                    }
                } else {
                    claim_host(listener, &self.claimant, plan);
                }

                if listener.is_servable || listener.fails_closed {
                    add_to_table(listener, plan.tables.table_mut(listener_key, &self.key.namespace));
                }
            }
        }
    }

    /// Returns the Gateway's status update, or `None` if its status is up to date.
    pub(super) fn status(&self, input: &GatewayReconcileInput<'_>) -> Option<StatusUpdate> {
        let gateway = self.gateway;
        let context = input.condition_context(gateway.metadata.generation);
        let addresses = self.addresses(input);

        let mut conditions = vec![self.accepted_condition(), self.programmed_condition(&addresses)];
        if gateway.spec.has_client_certificate() {
            let message = "client certificates for backends are not supported";
            conditions.push(Condition::unresolved("InvalidClientCertificateRef", message));
        }

        let addresses: Vec<_> =
            addresses.iter().map(|ip| json!({"type": "IPAddress", "value": ip})).collect();
        let listeners: Vec<_> = self
            .listeners
            .iter()
            .map(|listener| listener.status(context, &gateway.status["listeners"]))
            .collect();

        let status = json!({
            "addresses": addresses,
            "listeners": listeners,
            "conditions": context.conditions(&conditions, &gateway.status["conditions"]),
        });
        StatusUpdate::new::<GatewaySpec>(&gateway.metadata, &gateway.status, status)
    }

    /// Returns the addresses for the Gateway's status.
    fn addresses(&self, input: &GatewayReconcileInput<'_>) -> Vec<IpAddr> {
        let Some(service) = &self.service else { return input.addresses.to_vec() };

        // The dedicated address comes first. Until it is assigned the proxy's shared addresses are not listed
        // either, because clients keep the first address they see.
        let mut addresses = service.addresses();
        if !addresses.is_empty() && self.uses_shared_socket() {
            addresses.extend(input.addresses);
        }
        addresses
    }

    fn uses_shared_socket(&self) -> bool {
        self.listeners.iter().flat_map(|listener| &listener.listener_keys).any(|key| key.gateway.is_none())
    }

    fn has_servable_listener(&self) -> bool {
        self.listeners.iter().any(|listener| listener.is_servable)
    }

    fn accepted_condition(&self) -> Condition {
        let spec = &self.gateway.spec;
        if spec.has_parameters() {
            return Condition::not_accepted("InvalidParameters", "parametersRef is not supported");
        }

        let mut types = spec.addresses.iter().filter_map(|address| address.kind.as_deref());
        if let Some(kind) = types.find(|kind| *kind != "IPAddress") {
            let message = format!("addresses of type {kind} are not supported");
            return Condition::not_accepted("UnsupportedAddress", message);
        }

        if self.listeners.iter().all(|listener| listener.is_servable) {
            return Condition::new_true("Accepted");
        }

        // One working listener is enough for the Gateway to be accepted.
        Condition {
            kind: "Accepted",
            is_true: self.has_servable_listener(),
            reason: "ListenersNotValid",
            message: "see the listeners' conditions".to_owned(),
        }
    }

    fn programmed_condition(&self, addresses: &[IpAddr]) -> Condition {
        if !self.has_servable_listener() {
            return Condition::not_programmed("Invalid", "no listener can be served");
        }

        let requested = &self.gateway.spec.addresses;
        if let Some(foreign) = requested.iter().find(|address| !is_satisfied(address, addresses)) {
            let message = format!("{} is not an address of this proxy", foreign.value);
            return Condition::not_programmed("AddressNotUsable", message);
        }

        if let Some(service) = &self.service
            && service.granted.len() < service.listeners.len()
        {
            return missing_port_condition(service);
        }

        if addresses.is_empty() {
            let message = match &self.service {
                Some(service) => format!("waiting for the load balancer of Service {}", service.key),
                None => "the proxy's external address is unknown".to_owned(),
            };
            return Condition::not_programmed("AddressNotAssigned", message);
        }

        // The first pending listener names the step or the node that the Gateway waits for.
        match self.listeners.iter().find(|listener| listener.is_servable && listener.waiting_for.is_some()) {
            Some(pending) => pending.programmed_condition(),
            None => Condition::new_true("Programmed"),
        }
    }
}

/// Whether an entry of `spec.addresses` is among the `assigned` addresses, or leaves the choice to the proxy.
fn is_satisfied(requested: &GatewayAddress, assigned: &[IpAddr]) -> bool {
    requested.value.is_empty() || requested.value.parse().is_ok_and(|ip| assigned.contains(&ip))
}

/// Explains why some of a Gateway's listeners have no socket.
fn missing_port_condition(service: &GatewayService) -> Condition {
    let missing: Vec<_> = service.listeners.keys().filter(|key| !service.granted.contains(key)).collect();
    let ports: Vec<_> = missing.iter().map(|key| key.port.to_string()).collect();

    let (reason, cause) = if missing.iter().all(|key| service.is_admitted(key)) {
        ("NoResources", "the namespace has used up its share of the proxy's ports".to_owned())
    } else {
        ("AddressNotAssigned", format!("waiting for the API server to admit Service {}", service.key))
    };
    Condition::not_programmed(reason, format!("not listening on port {}: {cause}", ports.join(", ")))
}

fn add_to_table(listener: &ValidatedListener<'_>, table: &mut RulesByListenerHostname) {
    if listener.fails_closed {
        table.add_failing_listener(&listener.host);
    } else {
        table.add_listener(&listener.host);
    }

    if !listener.spec.is_http() {
        table.stream_listener(&listener.host).terminates_tls = listener.spec.terminates_tls();
    }
}

/// Claims ownership of a listener's hostname on the sockets that all Gateways and Ingresses share.
fn claim_host(
    listener: &ValidatedListener<'_>,
    claimant: &Arc<HostClaimant>,
    plan: &mut GatewayDesiredState,
) {
    let claim = HostClaim::new(&listener.host, claimant);
    if let Some(key) = listener.certificates.first() {
        plan.certificates.push(HostClaimCertificate { claim: claim.clone(), key: key.clone() });
    }

    // The oldest claim wins, so a working listener without a hostname claims hosts only through its routes.
    // Otherwise a new route would inherit the age of its Gateway.
    if listener.fails_closed || (listener.is_servable && !listener.host.is_empty()) {
        plan.claims.push(claim);
    }
}
