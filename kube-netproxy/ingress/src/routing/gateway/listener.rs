//! Validates a Gateway's listeners, and determines which routes they allow.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kube::core::{Selector, SelectorExt};
use kube_ctrl_informer::Key;
use ring::digest::{SHA256, digest};
use rustls::sign::CertifiedKey;
use serde_json::{Value, json};

use super::input::GatewayReconcileInput;
use super::ports::{conflict_condition, listener_keys_for};
use super::route::GatewayRoute;
use super::status::{Condition, ConditionTimeAndGeneration};
use crate::annotations::classify::find_access_annotation;
use crate::protocol::host::host_key;
use crate::protocol::listener_key::ListenerKey;
use crate::resources::gateway_api::{GROUP, GatewayApiObject, GatewayApiSpec, GatewaySpec, Listener};
use crate::resources::grants::{ReferenceSource, is_reference_permitted};

/// A Gateway listener after validation, with its sockets, certificates and conditions.
#[derive(Debug)]
pub(super) struct ValidatedListener<'a> {
    pub(super) spec: &'a Listener,
    /// The listener's hostname, in the routing table's key format.
    pub(super) host: String,
    pub(super) listener_keys: Vec<ListenerKey>,
    pub(super) certificates: Vec<Arc<CertifiedKey>>,
    /// The attached routes, by kind and name. A set, because a route may refer to the same listener twice.
    pub(super) attached: BTreeSet<(&'static str, String)>,
    /// Whether the listener restricts access in an unsupported way. It then fails all requests for its hosts,
    /// so that other listeners do not serve them.
    pub(super) fails_closed: bool,
    pub(super) is_servable: bool,
    /// The step that keeps a servable listener from being `Programmed`.
    pub(super) waiting_for: Option<String>,
    kinds: Vec<&'static str>,
    conditions: Vec<Condition>,
}

impl<'a> ValidatedListener<'a> {
    /// Validates a listener. `dedicated` is the Gateway's key if it has a dedicated address.
    pub(super) fn new(
        gateway: &'a GatewayApiObject<GatewaySpec>,
        spec: &'a Listener,
        dedicated: Option<&Key>,
        input: &GatewayReconcileInput<'_>,
    ) -> Self {
        let is_encrypted = spec.terminates_tls();
        let (kinds, wrong_kind) = supported_kinds(spec);
        let conflict = conflict_condition(&gateway.spec, spec);
        let (certificates, unresolved) =
            if is_encrypted { resolve_certificates(gateway, spec, input) } else { (Vec::new(), None) };
        let (listener_keys, accepted) = match listener_keys_for(spec, dedicated, input.ports) {
            Ok(_) if conflict.is_true || gateway.spec.has_parameters() => {
                (Vec::new(), Condition::new_true("Accepted"))
            }
            Ok(listener_keys) => (listener_keys, Condition::new_true("Accepted")),
            Err(refused) => (Vec::new(), refused),
        };
        let restriction = unsupported_restriction(gateway, spec).filter(|_| accepted.is_true);
        let fails_closed = restriction.is_some();
        let unsupported =
            |what| Condition::new_false("Accepted", "UnsupportedValue", format!("{what} is not supported"));
        let accepted = restriction.map_or(accepted, unsupported);
        let resolved = wrong_kind.or(unresolved).unwrap_or_else(|| Condition::new_true("ResolvedRefs"));
        // Terminating TLS needs one valid certificate; other `certificateRefs` may be missing.
        let is_servable =
            !fails_closed && !listener_keys.is_empty() && (!is_encrypted || !certificates.is_empty());
        let conditions = vec![accepted, conflict, resolved];
        let host = host_key(spec.hostname.as_deref().unwrap_or_default());
        Self {
            spec,
            host,
            listener_keys,
            certificates,
            attached: BTreeSet::new(),
            fails_closed,
            is_servable,
            waiting_for: None,
            kinds,
            conditions,
        }
    }

    pub(super) fn programmed_condition(&self) -> Condition {
        match &self.waiting_for {
            _ if !self.is_servable => {
                Condition::new_false("Programmed", "Invalid", "see the other conditions")
            }
            Some(cause) => Condition::new_false("Programmed", "Pending", format!("waiting for {cause}")),
            None => Condition { message: programmed_message(self), ..Condition::new_true("Programmed") },
        }
    }

    /// Whether `allowedRoutes` permits a route of this kind and namespace to attach.
    pub(super) fn allows(
        &self,
        gateway: &GatewayApiObject<GatewaySpec>,
        route: &GatewayRoute,
        input: &GatewayReconcileInput<'_>,
    ) -> bool {
        let namespaces = &self.spec.allowed_routes.namespaces;
        let is_allowed = match namespaces.from.as_deref() {
            Some("All") => true,
            Some("Selector") => {
                let selector = namespaces.selector.clone().map(Selector::try_from);
                let labels: BTreeMap<_, _> = (input.labels)(route.namespace());
                selector.is_some_and(|selector| selector.is_ok_and(|selector| selector.matches(&labels)))
            }
            None | Some("Same") => gateway.metadata.namespace.as_deref() == Some(route.namespace()),
            Some(_) => false,
        };
        is_allowed && self.kinds.contains(&route.kind)
    }

    pub(super) fn status(&self, condition_context: ConditionTimeAndGeneration, before: &Value) -> Value {
        let old = before.as_array().into_iter().flatten().find(|old| old["name"] == self.spec.name.as_str());
        let kinds: Vec<_> = self.kinds.iter().map(|kind| json!({"group": GROUP, "kind": kind})).collect();
        let conditions = [&self.conditions[..], &[self.programmed_condition()]].concat();
        json!({"name": self.spec.name, "supportedKinds": kinds, "attachedRoutes": self.attached.len(),
            "conditions": condition_context.conditions(&conditions, &old.map_or(Value::Null, |old| old["conditions"].clone()))})
    }
}

/// Returns the unsupported access restriction that a listener requests, if any: client certificate validation,
/// TLS options or an access annotation.
fn unsupported_restriction<'g>(
    gateway: &'g GatewayApiObject<GatewaySpec>,
    spec: &Listener,
) -> Option<&'g str> {
    let listener_validates = spec.tls.as_ref().is_some_and(|tls| !tls.frontend_validation.is_null());
    let certificates =
        spec.terminates_tls() && (listener_validates || gateway.spec.validates_clients(spec.port));
    let has_options = spec.tls.as_ref().is_some_and(|tls| !tls.options.is_empty());
    certificates
        .then_some("validation of client certificates")
        .or(has_options.then_some("tls.options"))
        .or_else(|| find_access_annotation(&gateway.metadata))
}

/// Returns the route kinds that a listener supports, and an `InvalidRouteKinds` condition if it also lists others.
fn supported_kinds(spec: &Listener) -> (Vec<&'static str>, Option<Condition>) {
    let listed = &spec.allowed_routes.kinds;
    let possible = spec.route_kinds();
    if listed.is_empty() || possible.is_empty() {
        return (possible.to_vec(), None);
    }
    let find = |route: &crate::resources::gateway_api::RouteGroupKind| {
        let ours = route.group.as_deref().is_none_or(|group| group == GROUP);
        possible.iter().copied().find(|kind| ours && *kind == route.kind)
    };
    let supported: Vec<_> = listed.iter().filter_map(find).collect();
    let invalid_ref = (supported.len() < listed.len()).then(|| {
        Condition::new_false(
            "ResolvedRefs",
            "InvalidRouteKinds",
            format!("the protocol {} supports only {}", spec.protocol, possible.join(" and ")),
        )
    });
    (supported, invalid_ref)
}

/// Returns a listener's valid certificates, and a false `ResolvedRefs` condition for the first invalid reference.
fn resolve_certificates(
    gateway: &GatewayApiObject<GatewaySpec>,
    spec: &Listener,
    input: &GatewayReconcileInput<'_>,
) -> (Vec<Arc<CertifiedKey>>, Option<Condition>) {
    let gateway_namespace = gateway.metadata.namespace.as_deref().unwrap_or_default();
    let invalid = |message: String| Condition::new_false("ResolvedRefs", "InvalidCertificateRef", message);
    let mut found = Vec::new();
    let mut invalid_ref = None;
    for reference in spec.tls.iter().flat_map(|tls| &tls.certificate_refs) {
        let key = Key::new(reference.namespace.as_deref().unwrap_or(gateway_namespace), &reference.name);
        let is_secret = reference.group.as_deref().unwrap_or_default().is_empty()
            && reference.kind.as_deref().unwrap_or("Secret") == "Secret";
        let from = ReferenceSource { kind: GatewaySpec::KIND, namespace: gateway_namespace };

        // The lookup comes last, since it logs a Secret's faults and shares the Secret with workers.
        let failure = if !is_secret {
            Some(invalid("certificateRefs must refer to Secrets".into()))
        } else if is_reference_permitted(&input.grants, from, "Secret", &key.namespace, &key.name) {
            let secret = (input.certificate)(&key);
            found.extend(secret.certificate);
            secret.problem.map(invalid)
        } else {
            let message = format!("no ReferenceGrant permits the reference to Secret {key}");
            Some(Condition::new_false("ResolvedRefs", "RefNotPermitted", message))
        };
        invalid_ref = invalid_ref.or(failure);
    }
    if found.is_empty() && invalid_ref.is_none() {
        invalid_ref = Some(invalid("listener has no certificateRefs".into()));
    }
    (found, invalid_ref)
}

/// Returns the message of a listener's true `Programmed` condition, with a hash of the settings that replicas confirm.
///
/// The status holds the hash, since a replica that has just started must also know which listeners an edit changed.
pub(super) fn programmed_message(listener: &ValidatedListener<'_>) -> String {
    let spec = listener.spec;
    let references = spec.tls.iter().flat_map(|tls| &tls.certificate_refs);
    let secrets = Vec::from_iter(references.map(|secret| (&secret.namespace, &secret.name)));
    let is_dedicated = listener.listener_keys.iter().any(|key| key.gateway.is_some());

    let settings =
        json!([spec.port, spec.protocol, spec.hostname, spec.terminates_tls(), secrets, is_dedicated]);
    format!("serving configuration {}", short_hash(&settings))
}

pub(super) fn short_hash(value: &Value) -> String {
    hex::encode(&digest(&SHA256, value.to_string().as_bytes()).as_ref()[..6])
}
