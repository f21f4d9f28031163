//! Follows a Gateway API route to its Services.

use serde_json::Value;

use super::ingress::{follow_service, unchecked_backend};
use super::kind::{GATEWAY, SERVICE};
use super::object::{explanation, is_stale, namespace, plain};
use super::policy::Source;
use super::trace::TracedRequest;
use super::{Finding, Link, Lookup, Observed, Route, TraceOptions, tls};
use crate::target::{items, text};

pub(super) fn trace(object: &Value, options: &TraceOptions, observed: &Observed) -> Vec<Route> {
    let entry = Route::follow("Entry".into(), |route| {
        let parents = items(&object["spec"]["parentRefs"]);
        if parents.is_empty() {
            let finding = Finding::error("the route has no parent, so nothing serves it");
            return route.check("Gateway", finding.remedy("Name a Gateway in parentRefs."));
        }
        // Only an Event shows that an Ingress closes the host, since the Gateway's own address still serves it.
        if let Some(event) = observed.last_event(object, &["HostClosed"]) {
            let finding = Finding::warning("the ingress controller has reported a problem");
            route.check("Host", finding.detail(explanation(event)))?;
        }
        parents.iter().try_for_each(|parent| {
            route.check("Gateway", gateway(object, parent, observed))?;
            certificates(object, parent, observed).into_iter().try_for_each(|it| route.check("TLS", it))
        })
    });
    let backends = items(&object["spec"]["rules"]).iter().flat_map(|rule| items(&rule["backendRefs"]));
    let follow = |backend: &Value| {
        if !matches!((text(&backend["group"]), text(&backend["kind"])), ("" | "core", "" | "Service")) {
            return Route::follow(plain(&backend["name"]), |route| {
                route.check("Backend", unchecked_backend())
            });
        }

        let request = TracedRequest {
            has_client: backend["weight"] != 0,
            ..TracedRequest::new(options, Source::built_in_proxy(object, observed).unwrap_or(Source::Any))
        };
        let scope = backend["namespace"].as_str().unwrap_or(namespace(object));
        let link = Link::new(SERVICE, scope, text(&backend["name"]));
        let title = format!("{}:{}", link.name, backend["port"]);
        Route::follow(title, |route| follow_service(route, &link, &backend["port"], &request, observed))
    };
    [entry].into_iter().chain(backends.map(follow)).collect()
}

fn certificates(route: &Value, parent: &Value, observed: &Observed) -> Vec<Finding> {
    let scope = parent["namespace"].as_str().unwrap_or(namespace(route));
    let gateway = observed.get(GATEWAY, scope, text(&parent["name"])).found();
    gateway.map(|it| tls::of_gateway(it, parent, route, observed)).unwrap_or_default()
}

fn gateway(route: &Value, parent: &Value, observed: &Observed) -> Finding {
    let scope = parent["namespace"].as_str().unwrap_or(namespace(route));
    let kind = text(&parent["kind"]);
    let link = Link::new(GATEWAY, scope, text(&parent["name"]));
    let title = format!("Gateway {:?}", link.name);
    let gateway = match observed.get(GATEWAY, scope, &link.name) {
        _ if !matches!(kind, "" | "Gateway") => {
            return Finding::info(format!("a parent of kind {kind} is not checked"));
        }
        Lookup::Missing => return Finding::error(format!("{title} does not exist in namespace {scope:?}")),
        gateway => gateway.found().unwrap_or(&Value::Null),
    };
    let is_this = |it: &&Value| {
        it["parentRef"]["namespace"].as_str().unwrap_or(namespace(route)) == scope
            && ["name", "sectionName"].into_iter().all(|key| it["parentRef"][key] == parent[key])
    };
    let status = items(&route["status"]["parents"]).iter().find(is_this);
    let is_positive = |it: &&Value| matches!(text(&it["type"]), "Accepted" | "Programmed" | "ResolvedRefs");
    let conditions = [&gateway["status"], status.unwrap_or(&Value::Null)].map(|it| items(&it["conditions"]));
    let finding = match conditions.into_iter().flatten().filter(is_positive).find(|it| it["status"] != "True")
    {
        Some(failed) => {
            Finding::error(format!("{title} does not serve the route")).detail(explanation(failed))
        }
        None if status.is_none()
            || conditions[1].iter().filter(is_positive).any(|it| is_stale(route, it)) =>
        {
            Finding::warning(format!("the controller of {title} has not accepted the route yet"))
        }
        None => Finding::ok(format!("{title} has accepted the route")),
    };
    finding.about(link)
}
