//! Validates a Gateway's listeners, and determines which routes they allow.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt};
use kube_api_values::json::items;
use kube_ctrl_informer::Key;
use ring::digest::{SHA256, digest};
use rustls::sign::CertifiedKey;
use serde_json::{Value, json};

use super::input::GatewayReconcileInput;
use super::ports::{conflict_condition, listener_keys_for};
use super::route::{GatewayRoute, RouteKind};
use super::status::{Condition, ConditionContext};
use crate::annotations::classify::find_access_annotation;
use crate::protocol::host::host_key;
use crate::protocol::listener_key::ListenerKey;
use crate::resources::gateway_api::{
    GROUP, GatewayApiObject, GatewayApiSpec, GatewayObjectReference, GatewaySpec, Listener,
};
use crate::resources::grants::{ReferenceSource, is_reference_permitted};

/// The length of a [`short_hash`], which has twice as many hexadecimal digits.
const SHORT_HASH_BYTES: usize = 6;

/// A Gateway listener after validation, with its sockets, certificates and conditions.
#[derive(Debug)]
pub(super) struct ValidatedListener<'a> {
    pub(super) spec: &'a Listener,
    /// The listener's hostname, in the routing table's key format.
    pub(super) host: String,
    /// The listener's sockets: a dedicated one, a shared one, both or none.
    pub(super) listener_keys: Vec<ListenerKey>,
    pub(super) certificates: Vec<Arc<CertifiedKey>>,
    /// The attached routes, by kind and name. A set, because a route may refer to the same listener twice.
    pub(super) attached: BTreeSet<(RouteKind, String)>,
    /// Whether the listener restricts access in an unsupported way. It then fails all requests for its hosts,
    /// so that other listeners do not serve them.
    pub(super) fails_closed: bool,
    /// Whether the listener serves the routes that attach to it.
    pub(super) is_servable: bool,
    /// The step that keeps a servable listener from being `Programmed`.
    pub(super) waiting_for: Option<String>,
    /// The route kinds that may attach.
    kinds: Vec<RouteKind>,
    /// All conditions but `Programmed`, which also depends on the replicas.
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
        let (kinds, invalid_kinds) = supported_kinds(spec);
        let (certificates, invalid_certificate) = if spec.terminates_tls() {
            resolve_certificates(gateway, spec, input)
        } else {
            (Vec::new(), None)
        };
        let resolved =
            invalid_kinds.or(invalid_certificate).unwrap_or_else(|| Condition::new_true("ResolvedRefs"));

        let (mut listener_keys, mut accepted) = match listener_keys_for(spec, dedicated, input.ports) {
            Ok(listener_keys) => (listener_keys, Condition::new_true("Accepted")),
            Err(refusal) => (Vec::new(), refusal),
        };

        // Such a listener stays accepted, since `Conflicted` or the Gateway's own condition reports the problem.
        let conflicted = conflict_condition(&gateway.spec, spec);
        if conflicted.is_true || gateway.spec.has_parameters() {
            listener_keys.clear();
        }

        let mut fails_closed = false;
        if accepted.is_true
            && let Some(restriction) = unsupported_restriction(gateway, spec)
        {
            accepted = Condition::not_accepted("UnsupportedValue", format!("{restriction} is not supported"));
            fails_closed = true;
        }

        // Terminating TLS needs one valid certificate; other `certificateRefs` may be missing.
        let lacks_certificate = spec.terminates_tls() && certificates.is_empty();
        let is_servable = !fails_closed && !listener_keys.is_empty() && !lacks_certificate;

        Self {
            spec,
            host: host_key(spec.hostname.as_deref().unwrap_or_default()),
            listener_keys,
            certificates,
            attached: BTreeSet::new(),
            fails_closed,
            is_servable,
            waiting_for: None,
            kinds,
            conditions: vec![accepted, conflicted, resolved],
        }
    }

    pub(super) fn programmed_condition(&self) -> Condition {
        if !self.is_servable {
            return Condition::not_programmed("Invalid", "see the other conditions");
        }

        match &self.waiting_for {
            Some(cause) => Condition::not_programmed("Pending", format!("waiting for {cause}")),
            None => Condition { message: self.programmed_message(), ..Condition::new_true("Programmed") },
        }
    }

    /// Returns the message of a true `Programmed` condition, with a hash of the settings that replicas confirm.
    ///
    /// The status holds the hash, since a replica that has just started must also know which listeners an edit changed.
    pub(super) fn programmed_message(&self) -> String {
        let spec = self.spec;
        let secrets: Vec<_> =
            certificate_refs(spec).iter().map(|secret| (&secret.namespace, &secret.name)).collect();
        let is_dedicated = self.listener_keys.iter().any(|key| key.gateway.is_some());

        let settings =
            json!([spec.port, spec.protocol, spec.hostname, spec.terminates_tls(), secrets, is_dedicated]);
        format!("serving configuration {}", short_hash(&settings))
    }

    /// Whether `allowedRoutes` permits a route of this kind and namespace to attach.
    pub(super) fn allows(
        &self,
        gateway: &GatewayApiObject<GatewaySpec>,
        route: &GatewayRoute,
        input: &GatewayReconcileInput<'_>,
    ) -> bool {
        let namespaces = &self.spec.allowed_routes.namespaces;
        let allows_namespace = match namespaces.from.as_deref() {
            Some("All") => true,
            Some("Selector") => selects_namespace(namespaces.selector.as_ref(), route.namespace(), input),
            None | Some("Same") => gateway.metadata.namespace.as_deref() == Some(route.namespace()),
            Some(_) => false,
        };
        allows_namespace && self.kinds.contains(&route.kind)
    }

    /// Returns the listener's entry in the Gateway's status. `current` is the stored `status.listeners`.
    pub(super) fn status(&self, context: ConditionContext, current: &Value) -> Value {
        let stored = items(current).iter().find(|stored| stored["name"] == self.spec.name.as_str());
        let stored_conditions = stored.map_or(&Value::Null, |stored| &stored["conditions"]);

        let mut conditions = self.conditions.clone();
        conditions.push(self.programmed_condition());
        let kinds: Vec<_> =
            self.kinds.iter().map(|kind| json!({"group": GROUP, "kind": kind.as_str()})).collect();

        json!({
            "name": self.spec.name,
            "supportedKinds": kinds,
            "attachedRoutes": self.attached.len(),
            "conditions": context.conditions(&conditions, stored_conditions),
        })
    }
}

/// Whether a selector matches the labels of a namespace. A missing or invalid selector matches none.
fn selects_namespace(
    selector: Option<&LabelSelector>,
    namespace: &str,
    input: &GatewayReconcileInput<'_>,
) -> bool {
    let Some(selector) = selector else { return false };
    let labels = (input.labels)(namespace);
    Selector::try_from(selector.clone()).is_ok_and(|selector| selector.matches(&labels))
}

/// Returns the unsupported access restriction that a listener requests, if any: client certificate validation,
/// TLS options or an access annotation.
fn unsupported_restriction<'g>(
    gateway: &'g GatewayApiObject<GatewaySpec>,
    spec: &Listener,
) -> Option<&'g str> {
    let listener_validates = spec.tls.as_ref().is_some_and(|tls| !tls.frontend_validation.is_null());
    if spec.terminates_tls() && (listener_validates || gateway.spec.validates_clients(spec.port)) {
        return Some("validation of client certificates");
    }
    if spec.tls.as_ref().is_some_and(|tls| !tls.options.is_empty()) {
        return Some("tls.options");
    }
    find_access_annotation(&gateway.metadata)
}

/// Returns the route kinds that a listener supports, and an `InvalidRouteKinds` condition if it also lists others.
fn supported_kinds(spec: &Listener) -> (Vec<RouteKind>, Option<Condition>) {
    let listed = &spec.allowed_routes.kinds;
    let possible = spec.route_kinds();
    if listed.is_empty() || possible.is_empty() {
        return (possible.to_vec(), None);
    }

    let supported: Vec<_> = listed
        .iter()
        .filter(|entry| entry.group.as_deref().is_none_or(|group| group == GROUP))
        .filter_map(|entry| possible.iter().copied().find(|kind| kind.as_str() == entry.kind))
        .collect();
    if supported.len() == listed.len() {
        return (supported, None);
    }

    let names: Vec<_> = possible.iter().map(|kind| kind.as_str()).collect();
    let message = format!("the protocol {} supports only {}", spec.protocol, names.join(" and "));
    (supported, Some(Condition::unresolved("InvalidRouteKinds", message)))
}

/// Returns a listener's valid certificates, and a false `ResolvedRefs` condition for the first invalid reference.
fn resolve_certificates(
    gateway: &GatewayApiObject<GatewaySpec>,
    spec: &Listener,
    input: &GatewayReconcileInput<'_>,
) -> (Vec<Arc<CertifiedKey>>, Option<Condition>) {
    let namespace = gateway.metadata.namespace.as_deref().unwrap_or_default();
    let mut certificates = Vec::new();
    let mut first_failure = None;

    for reference in certificate_refs(spec) {
        // The lookup comes last, since it logs a Secret's faults and shares the Secret with workers.
        let secret = match permitted_secret(reference, namespace, input) {
            Ok(key) => (input.certificate)(&key),
            Err(condition) => {
                first_failure.get_or_insert(condition);
                continue;
            }
        };

        // A Secret that has become invalid has both a problem and its previous certificate.
        if let Some(certificate) = secret.certificate {
            certificates.push(certificate);
        }
        if let Some(problem) = secret.problem {
            first_failure.get_or_insert(invalid_certificate_ref(problem));
        }
    }

    if certificates.is_empty() && first_failure.is_none() {
        first_failure = Some(invalid_certificate_ref("listener has no certificateRefs"));
    }
    (certificates, first_failure)
}

/// Returns the key of the referenced object, if it is a Secret that a Gateway in `namespace` may use.
fn permitted_secret(
    reference: &GatewayObjectReference,
    namespace: &str,
    input: &GatewayReconcileInput<'_>,
) -> Result<Key, Condition> {
    if !reference.is_core_group() || reference.kind.as_deref().unwrap_or("Secret") != "Secret" {
        return Err(invalid_certificate_ref("certificateRefs must refer to Secrets"));
    }

    let key = Key::new(reference.namespace.as_deref().unwrap_or(namespace), &reference.name);
    let from = ReferenceSource { kind: GatewaySpec::KIND, namespace };
    if !is_reference_permitted(&input.grants, from, "Secret", &key.namespace, &key.name) {
        let message = format!("no ReferenceGrant permits the reference to Secret {key}");
        return Err(Condition::unresolved("RefNotPermitted", message));
    }
    Ok(key)
}

fn invalid_certificate_ref(message: impl Into<String>) -> Condition {
    Condition::unresolved("InvalidCertificateRef", message)
}

fn certificate_refs(spec: &Listener) -> &[GatewayObjectReference] {
    spec.tls.as_ref().map_or_default(|tls| tls.certificate_refs.as_slice())
}

/// Returns the start of a value's SHA-256 hash, in hexadecimal.
pub(super) fn short_hash(value: &Value) -> String {
    let hash = digest(&SHA256, value.to_string().as_bytes());
    hex::encode(&hash.as_ref()[..SHORT_HASH_BYTES])
}
