//! From a route to its rules.

use std::sync::Arc;

use k8s_openapi::api::networking::v1::{IngressServiceBackend, ServiceBackendPort};

use super::action::Action;
use super::grants::{Referrer, permits};
use super::objects::{BackendRef, HttpMatch};
use super::plan::Scene;
use super::route::Route;
use super::rule::Rule;
use super::status::Condition;
use crate::Backend;
use crate::access::restricting;

/// A route's rules, and what is said about them wherever they attach.
pub(super) struct Compiled {
    pub(super) rules: Vec<Arc<Rule>>,
    /// Why the route cannot be accepted by anybody.
    pub(super) accepted: Option<Condition>,
    pub(super) resolved: Condition,
    pub(super) partial: Option<Condition>,
}

impl Compiled {
    pub(super) fn new(route: &Route, scene: &Scene<'_>) -> Self {
        let (mut rules, mut dropped, mut resolved) = (Vec::new(), Vec::new(), None::<Condition>);
        for (at, wanted) in route.rules.iter().enumerate() {
            let mut resolve = |reference: &BackendRef| {
                let found = backend(route, reference, scene);
                found.map_err(|condition| _ = resolved.get_or_insert(condition)).ok()
            };
            let action = match restricting(&route.metadata) {
                Some(key) => Err(format!("annotation {key} is not supported")),
                None => Action::new(wanted, route.is_grpc(), &mut resolve),
            };
            let mut reason = action.as_ref().err().cloned();
            // Without the rule its requests would go to a wider one, past the filter that was to check them.
            let action = Arc::new(action.unwrap_or_else(|_| Action::closed(route.is_grpc())));
            let everything = [HttpMatch::default()];
            let matches = if wanted.matches.is_empty() { &everything[..] } else { &wanted.matches };
            let compiled = matches.iter().map(|one| Rule::new(one, &action, scene.pattern).map(Arc::new));
            match compiled.collect::<Result<Vec<_>, _>>() {
                Ok(compiled) => rules.extend(compiled),
                Err(why) => _ = reason.get_or_insert(why),
            }
            dropped.extend(reason.map(|reason| format!("rule {at}: {reason}")));
        }
        let why = format!("Dropped Rule: {}", dropped.join("; "));
        let none_is_left = dropped.len() == route.rules.len() && !dropped.is_empty();
        let partial = (!dropped.is_empty() && !none_is_left).then(|| Condition {
            kind: "PartiallyInvalid",
            holds: true,
            reason: "UnsupportedValue",
            message: why.clone(),
        });
        let accepted = none_is_left.then(|| Condition::no("Accepted", "UnsupportedValue", why));
        let resolved = resolved.unwrap_or_else(|| Condition::yes("ResolvedRefs"));
        Self { rules, accepted, resolved, partial }
    }
}

/// The endpoints that a route's reference stands for.
fn backend(route: &Route, reference: &BackendRef, scene: &Scene<'_>) -> Result<Arc<Backend>, Condition> {
    let no = |reason, message| Condition::no("ResolvedRefs", reason, message);
    let object = &reference.object;
    let namespace = object.namespace.as_deref().unwrap_or(route.namespace());
    let (kind, name) = (object.kind.as_deref().unwrap_or("Service"), object.name.as_str());
    if kind != "Service" || !object.group.as_deref().unwrap_or_default().is_empty() {
        return Err(no("InvalidKind", format!("{kind} {name}: only Service backends are supported")));
    }
    let from = Referrer { kind: route.kind, namespace: route.namespace() };
    if !permits(&scene.grants, from, kind, namespace, name) {
        return Err(no(
            "RefNotPermitted",
            format!("no ReferenceGrant permits the reference to Service {namespace}/{name}"),
        ));
    }
    let (service, slices) = (scene.find)(namespace, name);
    let Some(service) = service else {
        return Err(no("BackendNotFound", format!("Service {namespace}/{name} not found")));
    };
    let port = ServiceBackendPort { number: reference.port, name: None };
    let wanted = IngressServiceBackend { name: name.to_owned(), port: Some(port) };
    let mut backend = Backend::of(namespace, &wanted, Some(&service), &slices);
    backend.http2 |= route.is_grpc();
    Ok(Arc::new(backend))
}
