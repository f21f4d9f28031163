//! Follows a Gateway API route to its Services.

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::kind::{GATEWAY, SERVICE};
use super::object::gateway_api::{BackendRef, Gateway, GatewayRoute, ParentRef, RouteParentStatus};
use super::object::{Condition, EventExt, Metadata};
use super::policy::Source;
use super::trace::{BrokenLink, TracedRequest};
use super::{Finding, Link, Lookup, Observed, Route, TraceOptions, service, tls};

/// Returns the steps up to the Gateways, and then those from each backend to its pods.
pub(super) fn trace(object: &GatewayRoute, options: &TraceOptions, observed: &Observed) -> Vec<Route> {
    let mut routes = vec![Route::follow("Entry".into(), |route| follow_parents(route, object, observed))];
    for backend in object.backends() {
        routes.push(trace_backend(object, backend, options, observed));
    }
    routes
}

fn follow_parents(route: &mut Route, object: &GatewayRoute, observed: &Observed) -> Result<(), BrokenLink> {
    if object.spec.parent_refs.is_empty() {
        let finding = Finding::error("the route has no parent, so nothing serves it");
        return route.check("Gateway", finding.remedy("Name a Gateway in parentRefs."));
    }

    // Only an Event shows that an Ingress closes the host, since the Gateway's own address still serves it.
    if let Some(event) = observed.last_event(object, &["HostClosed"]) {
        let finding = Finding::warning("the ingress controller has reported a problem");
        route.check("Host", finding.detail(event.explanation()))?;
    }

    for parent in &object.spec.parent_refs {
        route.check("Gateway", check_parent(object, parent, observed))?;

        let namespace = object.resolve_namespace(parent.namespace.as_deref());
        if let Some(gateway) = observed.get::<Gateway>(namespace, &parent.name).found() {
            for finding in tls::of_gateway(gateway, parent, object, observed) {
                route.check("TLS", finding)?;
            }
        }
    }
    Ok(())
}

fn trace_backend(
    object: &GatewayRoute,
    backend: &BackendRef,
    options: &TraceOptions,
    observed: &Observed,
) -> Route {
    if !backend.is_service() {
        return Route::follow(backend.name.clone(), |route| {
            route.check("Backend", service::unchecked_backend())
        });
    }

    let proxy = Source::built_in_proxy(object, observed).unwrap_or(Source::Any);
    let request =
        TracedRequest { has_client: backend.weight != Some(0), ..TracedRequest::new(options, proxy) };
    let link = Link::new(SERVICE, object.resolve_namespace(backend.namespace.as_deref()), &backend.name);
    let port = IntOrString::Int(backend.port);

    let title = format!("{}:{}", backend.name, backend.port);
    Route::follow(title, |route| service::follow_backend(route, &link, &port, &request, observed))
}

/// Checks that a parent exists and has accepted the route.
fn check_parent(object: &GatewayRoute, parent: &ParentRef, observed: &Observed) -> Finding {
    if !matches!(parent.kind.as_str(), "" | "Gateway") {
        return Finding::info(format!("a parent of kind {} is not checked", parent.kind));
    }

    let namespace = object.resolve_namespace(parent.namespace.as_deref());
    let title = format!("Gateway {:?}", parent.name);
    let gateway_conditions: &[Condition] = match observed.get::<Gateway>(namespace, &parent.name) {
        Lookup::Found(gateway) => &gateway.status.conditions,
        Lookup::Missing => {
            return Finding::error(format!("{title} does not exist in namespace {namespace:?}"));
        }
        // The route's own status still shows whether it was accepted.
        Lookup::Unknown => &[],
    };

    let status = parent_status(object, parent);
    let route_conditions = status.map_or_default(|status| status.conditions.as_slice());
    let failed = gateway_conditions
        .iter()
        .chain(route_conditions)
        .find(|condition| is_positive(condition) && !condition.is_true());
    let is_stale = route_conditions
        .iter()
        .any(|condition| is_positive(condition) && condition.is_stale(object.metadata().generation));

    let finding = if let Some(failed) = failed {
        Finding::error(format!("{title} does not serve the route")).detail(failed.explanation())
    } else if status.is_none() || is_stale {
        Finding::warning(format!("the controller of {title} has not accepted the route yet"))
    } else {
        Finding::ok(format!("{title} has accepted the route"))
    };
    finding.about(Link::new(GATEWAY, namespace, &parent.name))
}

/// Returns the part of the route's status that is about this parent.
fn parent_status<'a>(object: &'a GatewayRoute, parent: &ParentRef) -> Option<&'a RouteParentStatus> {
    let namespace = object.resolve_namespace(parent.namespace.as_deref());

    object.status.parents.iter().find(|status| {
        let reported = &status.parent_ref;
        object.resolve_namespace(reported.namespace.as_deref()) == namespace
            && reported.name == parent.name
            && reported.section_name == parent.section_name
    })
}

/// Whether the condition must be true for the route to be served.
fn is_positive(condition: &Condition) -> bool {
    matches!(condition.type_.as_str(), "Accepted" | "Programmed" | "ResolvedRefs")
}
