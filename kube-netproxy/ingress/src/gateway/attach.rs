//! Which listeners a route attaches to.

use std::sync::Arc;

use serde_json::{Value, json};

use super::compiled::Compiled;
use super::listener::Judged;
use super::objects::{GROUP, GatewaySpec, GrpcRouteSpec, HttpRouteSpec, Object, Parent, Spec};
use super::plan::{Plan, Scene};
use super::route::Route;
use super::served::Served;
use super::status::{Condition, Write};
use super::table::{common, written};
use crate::ownership::Claim;

/// Puts a route's rules where they belong, and says how that went.
pub(super) fn attach(
    route: &Route,
    served: &mut [Served<'_>],
    scene: &Scene<'_>,
    plan: &mut Plan,
) -> Option<Write> {
    let compiled = Compiled::new(route, scene);
    let said = scene.occasion(route.metadata.generation);
    let before = route.status["parents"].as_array().map(Vec::as_slice).unwrap_or_default();
    let is_ours = |parent: &&Value| parent["controllerName"] == scene.controller;
    // What others say stays.
    let mut parents: Vec<Value> = before.iter().filter(|parent| !is_ours(parent)).cloned().collect();
    for reference in &route.parents {
        let parent: Parent = serde_json::from_value(reference.clone()).unwrap_or_default();
        let Some(served) = served.iter_mut().find(|served| is_named(&parent, route, served.gateway)) else {
            continue;
        };
        let joined = join(route, &parent, served, scene, &compiled, plan);
        let accepted = compiled.accepted.clone().unwrap_or(joined);
        let conditions = [Some(accepted), Some(compiled.resolved.clone()), compiled.partial.clone()];
        let conditions: Vec<_> = conditions.into_iter().flatten().collect();
        let old = before.iter().filter(is_ours).find(|old| old["parentRef"] == *reference);
        let old = old.map_or(Value::Null, |old| old["conditions"].clone());
        parents.push(json!({"parentRef": reference, "controllerName": scene.controller,
            "conditions": said.conditions(&conditions, &old)}));
    }
    if parents.is_empty() && before.is_empty() {
        return None;
    }
    let status = json!({"parents": parents});
    match route.is_grpc() {
        true => Write::new::<GrpcRouteSpec>(&route.metadata, &route.status, status),
        false => Write::new::<HttpRouteSpec>(&route.metadata, &route.status, status),
    }
}

fn is_named(parent: &Parent, route: &Route, gateway: &Object<GatewaySpec>) -> bool {
    let object = &parent.object;
    object.group.as_deref().unwrap_or(GROUP) == GROUP
        && object.kind.as_deref().unwrap_or(GatewaySpec::KIND) == GatewaySpec::KIND
        && gateway.metadata.name.as_deref() == Some(object.name.as_str())
        && gateway.metadata.namespace.as_deref()
            == Some(object.namespace.as_deref().unwrap_or(route.namespace()))
}

/// Attaches a route to those listeners of a Gateway that it names and that take it.
fn join(
    route: &Route,
    parent: &Parent,
    served: &mut Served<'_>,
    scene: &Scene<'_>,
    compiled: &Compiled,
    plan: &mut Plan,
) -> Condition {
    let is_wanted = |listener: &&mut Judged<'_>| {
        parent.section_name.as_ref().is_none_or(|name| *name == listener.wanted.name)
            && parent.port.is_none_or(|port| port == listener.wanted.port)
    };
    let mut why_not = ("NoMatchingParent", "the Gateway has no such listener");
    let (gateway, mut attached) = (served.gateway, false);
    let namespace = gateway.metadata.namespace.as_deref().unwrap_or_default();
    let created = route.metadata.creation_timestamp.as_ref().map(|time| time.0);
    let claimant = Arc::new(served.claimant.with_route(route.reference(), created));
    for listener in served.listeners.iter_mut().filter(is_wanted) {
        if !listener.allows(gateway, route, scene) {
            if why_not.0 == "NoMatchingParent" {
                why_not = ("NotAllowedByListeners", "no listener allows routes of this kind and namespace");
            }
            continue;
        }
        let mut hosts: Vec<_> =
            route.hostnames.iter().filter_map(|host| common(&listener.host, &written(host))).collect();
        if route.hostnames.is_empty() {
            hosts.push(listener.host.clone());
        }
        if hosts.is_empty() {
            why_not = ("NoMatchingListenerHostname", "no listener matches the route's hostnames");
            continue;
        }
        attached = true;
        if compiled.accepted.is_none() {
            listener.attached.insert((route.kind, route.name()));
        }
        if !listener.is_programmed() {
            continue;
        }
        for (door, host) in listener.doors.iter().flat_map(|door| hosts.iter().map(move |host| (door, host)))
        {
            plan.claims.extend(door.gateway.is_none().then(|| Claim::new(host, &claimant)));
            let table = plan.tables.at(door, namespace);
            for rule in &compiled.rules {
                table.add(&listener.host, host, rule.rank(created, route.name()), rule.clone());
            }
        }
    }
    if attached { Condition::yes("Accepted") } else { Condition::no("Accepted", why_not.0, why_not.1) }
}
