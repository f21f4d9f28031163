//! What a Gateway's listeners can do, and which routes they take.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kube::core::{Selector, SelectorExt};
use kube_ctrl_informer::Key;
use rustls::sign::CertifiedKey;
use serde_json::{Value, json};

use super::grants::{Referrer, permits};
use super::objects::{GROUP, GatewaySpec, GrpcRouteSpec, HttpRouteSpec, Listener, Object, Spec};
use super::plan::Scene;
use super::ports::{conflict, doors, speaks_http};
use super::route::Route;
use super::status::{Condition, Occasion};
use super::table::{Door, written};
use crate::access::restricting;

/// A listener that has been looked at.
#[derive(Debug)]
pub(super) struct Judged<'a> {
    pub(super) wanted: &'a Listener,
    /// The host as tables write it.
    pub(super) host: String,
    pub(super) doors: Vec<Door>,
    pub(super) certificates: Vec<Arc<CertifiedKey>>,
    /// Routes by kind and name: one may name a listener twice.
    pub(super) attached: BTreeSet<(&'static str, String)>,
    /// It restricts access in a way that is not implemented, and keeps its hosts from other listeners.
    pub(super) is_closed: bool,
    kinds: Vec<&'static str>,
    conditions: Vec<Condition>,
}

const KINDS: [&str; 2] = [HttpRouteSpec::KIND, GrpcRouteSpec::KIND];

impl<'a> Judged<'a> {
    /// `own` names the Gateway if it has an address of its own.
    pub(super) fn new(
        gateway: &'a Object<GatewaySpec>,
        wanted: &'a Listener,
        own: Option<&Key>,
        scene: &Scene<'_>,
    ) -> Self {
        let is_encrypted = wanted.protocol == "HTTPS";
        let ((kinds, wrong_kind), conflict) = (kinds(wanted), conflict(&gateway.spec, wanted));
        let (certificates, unresolved) =
            if is_encrypted { certificates(gateway, wanted, scene) } else { (Vec::new(), None) };
        let (doors, accepted) = match doors(wanted, own, scene.ports) {
            Ok(_) if conflict.holds || gateway.spec.has_parameters() => {
                (Vec::new(), Condition::yes("Accepted"))
            }
            Ok(doors) => (doors, Condition::yes("Accepted")),
            Err(refused) => (Vec::new(), refused),
        };
        let restriction = restriction(gateway, wanted).filter(|_| accepted.holds);
        let is_closed = restriction.is_some();
        let unsupported =
            |what| Condition::no("Accepted", "UnsupportedValue", format!("{what} is not supported"));
        let accepted = restriction.map_or(accepted, unsupported);
        let resolved = wrong_kind.or(unresolved).unwrap_or_else(|| Condition::yes("ResolvedRefs"));
        // Without a certificate nobody can be served; of several, some may be missing.
        let works = !is_closed && !doors.is_empty() && (!is_encrypted || !certificates.is_empty());
        let programmed = match works {
            true => Condition::yes("Programmed"),
            false => Condition::no("Programmed", "Invalid", "see the other conditions"),
        };
        let conditions = vec![accepted, conflict, resolved, programmed];
        let host = written(wanted.hostname.as_deref().unwrap_or_default());
        Self { wanted, host, doors, certificates, attached: BTreeSet::new(), is_closed, kinds, conditions }
    }

    pub(super) fn is_programmed(&self) -> bool {
        self.conditions.iter().any(|condition| condition.kind == "Programmed" && condition.holds)
    }

    /// Whether routes of this kind and namespace may attach.
    pub(super) fn allows(&self, gateway: &Object<GatewaySpec>, route: &Route, scene: &Scene<'_>) -> bool {
        let namespaces = &self.wanted.allowed_routes.namespaces;
        let is_allowed = match namespaces.from.as_deref() {
            Some("All") => true,
            Some("Selector") => {
                let selector = namespaces.selector.clone().map(Selector::try_from);
                let labels: BTreeMap<_, _> = (scene.labels)(route.namespace());
                selector.is_some_and(|selector| selector.is_ok_and(|selector| selector.matches(&labels)))
            }
            None | Some("Same") => gateway.metadata.namespace.as_deref() == Some(route.namespace()),
            Some(_) => false,
        };
        is_allowed && self.kinds.contains(&route.kind)
    }

    pub(super) fn status(&self, occasion: Occasion, before: &Value) -> Value {
        let old =
            before.as_array().into_iter().flatten().find(|old| old["name"] == self.wanted.name.as_str());
        let kinds: Vec<_> = self.kinds.iter().map(|kind| json!({"group": GROUP, "kind": kind})).collect();
        json!({"name": self.wanted.name, "supportedKinds": kinds, "attachedRoutes": self.attached.len(),
            "conditions": occasion.conditions(&self.conditions, &old.map_or(Value::Null, |old| old["conditions"].clone()))})
    }
}

/// What a listener is to demand of clients.
fn restriction<'g>(gateway: &'g Object<GatewaySpec>, wanted: &Listener) -> Option<&'g str> {
    let own = wanted.tls.as_ref().is_some_and(|tls| !tls.frontend_validation.is_null());
    let certificates = wanted.protocol == "HTTPS" && (own || gateway.spec.validates_clients(wanted.port));
    certificates.then_some("validation of client certificates").or_else(|| restricting(&gateway.metadata))
}

/// The kinds of routes that a listener takes, and whether it wants others too.
fn kinds(wanted: &Listener) -> (Vec<&'static str>, Option<Condition>) {
    let named = &wanted.allowed_routes.kinds;
    if !speaks_http(wanted) {
        return (Vec::new(), None);
    }
    if named.is_empty() {
        return (KINDS.into(), None);
    }
    let find = |route: &super::objects::Route| {
        let ours = route.group.as_deref().is_none_or(|group| group == GROUP);
        KINDS.into_iter().find(|kind| ours && *kind == route.kind)
    };
    let known: Vec<_> = named.iter().filter_map(find).collect();
    let wrong = (known.len() < named.len()).then(|| {
        Condition::no("ResolvedRefs", "InvalidRouteKinds", "only HTTPRoutes and GRPCRoutes are supported")
    });
    (known, wrong)
}

/// The certificates of a listener, and why one of them is missing.
fn certificates(
    gateway: &Object<GatewaySpec>,
    wanted: &Listener,
    scene: &Scene<'_>,
) -> (Vec<Arc<CertifiedKey>>, Option<Condition>) {
    let own = gateway.metadata.namespace.as_deref().unwrap_or_default();
    let invalid = |message: String| Condition::no("ResolvedRefs", "InvalidCertificateRef", message);
    let (mut found, mut wrong) = (Vec::new(), None);
    for reference in wanted.tls.iter().flat_map(|tls| &tls.certificate_refs) {
        let key = Key::new(reference.namespace.as_deref().unwrap_or(own), &reference.name);
        let is_secret = reference.group.as_deref().unwrap_or_default().is_empty()
            && reference.kind.as_deref().unwrap_or("Secret") == "Secret";
        let from = Referrer { kind: GatewaySpec::KIND, namespace: own };
        let complaint = match (scene.certificate)(&key) {
            _ if !is_secret => invalid("certificateRefs must refer to Secrets".into()),
            _ if !permits(&scene.grants, from, "Secret", &key.namespace, &key.name) => Condition::no(
                "ResolvedRefs",
                "RefNotPermitted",
                format!("no ReferenceGrant permits the reference to Secret {key}"),
            ),
            None => invalid(format!("Secret {key} has no valid certificate")),
            Some(certificate) => {
                found.push(certificate);
                continue;
            }
        };
        wrong = wrong.or(Some(complaint));
    }
    if found.is_empty() && wrong.is_none() {
        wrong = Some(invalid("listener has no certificateRefs".into()));
    }
    (found, wrong)
}
