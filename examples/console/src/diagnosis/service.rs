//! Follows a Service to its pods: selector, target port, readiness, endpoints and NetworkPolicies.

use serde_json::Value;

use super::container::Role;
use super::kind::{DAEMON_SET, DEPLOYMENT, ENDPOINT_SLICE, POD, STATEFUL_SET};
use super::object::{
    counted, has_finished, is_deleting, is_true, name, namespace, plain, selector_string, service_selects,
};
use super::policy::{self, Backend, Client};
use super::trace::unreadable;
use super::{Container, Finding, Link, Observed, Route, Severity, TraceOptions, pod, workload};
use crate::target::{items, text};

pub(super) fn trace(service: &Value, options: &TraceOptions, observed: &Observed) -> Vec<Route> {
    let client = Client::named(&options.from).unwrap_or(Client::Any);
    let follow = |title, port| {
        Route::follow(title, |route| {
            follow_port(route, service, port, &client, observed)?;
            route.check("Load balancer", load_balancer(service)?)
        })
    };
    match items(&service["spec"]["ports"]) {
        [] => vec![follow("Any port".to_owned(), &Value::Null)],
        ports => ports
            .iter()
            .map(|port| follow(format!("Port {}/{}", port["port"], protocol(port)), port))
            .collect(),
    }
}

/// Adds the steps from one of a Service's ports to its pods. `port` is null for a Service without ports.
pub(super) fn follow_port(
    route: &mut Route,
    service: &Value,
    port: &Value,
    client: &Client<'_>,
    observed: &Observed,
) -> Option<()> {
    if let Some(host) = service["spec"]["externalName"].as_str() {
        return route
            .check("Alias", Finding::info(format!("it is a DNS alias for {host}, which is not checked")));
    }
    let selector = selector_string(&service["spec"]["selector"]);
    if selector.is_empty() {
        return route.check("Endpoints", endpoints(service, port, observed));
    }
    let Some(pods) = observed.pods_of(service) else {
        route.check("Selector", unreadable("pods"))?;
        return route.check("Endpoints", endpoints(service, port, observed));
    };
    let pods = Vec::from_iter(pods.iter().filter(|pod| !has_finished(pod)));
    let matches =
        || Finding::ok(format!("selector {selector} matches {}", counted(pods.len() as u64, "pod")));
    route
        .check("Selector", if pods.is_empty() { no_pods(service, &selector, observed) } else { matches() })?;
    if !port.is_null() {
        route.check("Target port", target_port(port, &pods))?;
    }
    route.check("Readiness", readiness(service, &pods, observed))?;
    route.check("Endpoints", endpoints(service, port, observed))?;
    let backend = |pod| Some(Backend { pod, protocol: protocol(port), port: resolve_target(port, pod)? });
    let backends = Vec::from_iter(pods.iter().copied().filter(|pod| is_ready(pod)).filter_map(backend));
    if backends.is_empty() {
        return Some(());
    }
    route.check("Policy", policy::check(namespace(service), &backends, client, observed))
}

/// Explains an empty selection by the workload that should have pods, or by the labels that come closest.
fn no_pods(service: &Value, selector: &str, observed: &Observed) -> Finding {
    let effect = format!("selector {selector} of Service {:?} matches no pod", name(service));
    let lists = [DEPLOYMENT, STATEFUL_SET, DAEMON_SET].map(|kind| observed.list(kind, namespace(service)));
    let mut workloads = lists.into_iter().flatten().flatten();
    if let Some(owner) =
        workloads.find(|it| service_selects(service, &it["spec"]["template"]["metadata"]["labels"]))
    {
        let cause = workload::diagnose_replicated(owner, observed).about(Link::to(owner));
        let text = format!("{effect}, and for {} {:?}, {}", text(&owner["kind"]), name(owner), cause.text);
        return Finding { text, severity: Severity::Error, ..cause };
    }
    let finding = match closest_pod(service, observed) {
        Some((pod, labels)) => {
            Finding::error(format!("{effect}; the closest is {:?}, with {labels}", name(pod)))
                .about(Link::to(pod))
        }
        None => Finding::error(effect),
    };
    finding.remedy("Make the selector match the labels of pods in the Service's namespace.")
}

/// Returns the pod whose labels are most like the selector, and how they differ.
fn closest_pod<'a>(service: &Value, observed: &'a Observed) -> Option<(&'a Value, String)> {
    let selector = service["spec"]["selector"].as_object()?;
    let likeness = |pod: &Value| -> usize {
        let common = |a: &str, b: &str| a.bytes().zip(b.bytes()).take_while(|(a, b)| a == b).count();
        selector.iter().map(|(key, value)| common(text(value), text(&pod["metadata"]["labels"][key]))).sum()
    };
    let pods = observed.list(POD, namespace(service))?.iter().filter(|pod| !has_finished(pod));
    let pod = pods.max_by_key(|pod| likeness(pod)).filter(|pod| likeness(pod) > 1)?;
    let labels = &pod["metadata"]["labels"];
    let differences = selector.iter().filter(|(key, value)| labels[*key] != **value).map(|(key, _)| {
        labels[key].as_str().map_or_else(|| format!("no label {key}"), |value| format!("{key}={value}"))
    });
    Some((pod, Vec::from_iter(differences).join(" and ")))
}

fn target_port(port: &Value, pods: &[&Value]) -> Finding {
    let target = port.get("targetPort").unwrap_or(&port["port"]);
    let declares = |pod: &&Value| declared_ports(pod).any(|it| is_target(it, port));
    let Some(pod) = pods.iter().copied().find(|pod| !declares(pod)) else {
        return Finding::ok(format!("the pods declare target port {}", plain(target)));
    };
    let describe = |it: &Value| {
        let name = it["name"].as_str().map(|name| format!(" ({name})")).unwrap_or_default();
        format!("{}/{}{name}", it["containerPort"], protocol(it))
    };
    let declared = Vec::from_iter(declared_ports(pod).map(describe)).join(", ");
    let wanted = format!("target port {target}/{}", protocol(port));
    let pod_name = name(pod);
    // A numeric target port works without being declared, so a mismatch is only likely to be the fault.
    let finding = match (target.is_string(), declared.is_empty()) {
        (false, true) => {
            return Finding::info(format!("the pods declare no ports, so {wanted} cannot be verified"));
        }
        (false, false) => {
            Finding::warning(format!("{wanted} is probably wrong: pod {pod_name:?} declares only {declared}"))
        }
        (true, true) => Finding::error(format!("{wanted} is a name, but pod {pod_name:?} declares no ports")),
        (true, false) => {
            Finding::error(format!("{wanted} names no port of pod {pod_name:?}, which declares {declared}"))
        }
    };
    let severity = if pods.iter().any(declares) { Severity::Warning } else { finding.severity };
    finding
        .with_severity(severity)
        .remedy("Set targetPort to the port on which the program listens.")
        .about(Link::to(pod))
}

fn readiness(service: &Value, pods: &[&Value], observed: &Observed) -> Finding {
    let ready = pods.iter().filter(|pod| is_ready(pod)).count();
    let effect = format!("{ready} of {} ready", counted(pods.len() as u64, "pod"));
    let is_published = service["spec"]["publishNotReadyAddresses"] == true;
    let severity = match ready {
        _ if ready == pods.len() => return Finding::ok(effect),
        0 if !is_published => Severity::Error,
        _ => Severity::Warning,
    };
    let cause = pod::worst_of(pods.iter().copied(), observed);
    cause.map_or_else(|| Finding::warning(&effect), |cause| cause.causing(&effect)).with_severity(severity)
}

fn endpoints(service: &Value, port: &Value, observed: &Observed) -> Finding {
    let label = format!("kubernetes.io/service-name={}", name(service));
    let Some(slices) = observed.select(ENDPOINT_SLICE, namespace(service), label) else {
        return unreadable("EndpointSlices");
    };
    let is_this_port = |it: &Value| text(&it["name"]) == text(&port["name"]);
    let slices =
        slices.iter().filter(|slice| port.is_null() || items(&slice["ports"]).iter().any(is_this_port));
    let ready =
        slices.flat_map(|slice| items(&slice["endpoints"])).filter(|it| it["conditions"]["ready"] != false);
    match (ready.count(), selector_string(&service["spec"]["selector"]).is_empty()) {
        (0, true) => Finding::error(format!(
            "Service {:?} has no selector and no ready endpoint for this port",
            name(service)
        ))
        .remedy("Add a selector, or an EndpointSlice whose port has the name of the Service's port."),
        (0, false) => {
            Finding::error(format!("Service {:?} has no ready endpoint for this port", name(service)))
                .remedy("If its pods are ready and this lasts, check the controller manager.")
        }
        (count, _) => Finding::ok(counted(count as u64, "ready endpoint")),
    }
}

fn load_balancer(service: &Value) -> Option<Finding> {
    (service["spec"]["type"] == "LoadBalancer").then(|| match addresses(service)[..] {
        [] => Finding::warning(
            "the load balancer has no address yet, so only the cluster IP and node ports answer",
        )
        .remedy("Check the Events, and that the cluster has a load balancer implementation."),
        ref all => Finding::ok(format!("the load balancer is at {}", all.join(", "))),
    })
}

/// Returns the load balancer addresses of a Service or Ingress.
pub(super) fn addresses(object: &Value) -> Vec<&str> {
    let all = items(&object["status"]["loadBalancer"]["ingress"]).iter();
    all.filter_map(|it| it["ip"].as_str().or(it["hostname"].as_str())).collect()
}

fn is_ready(pod: &Value) -> bool {
    is_true(pod, "Ready") && !is_deleting(pod)
}

fn protocol(port: &Value) -> &str {
    port["protocol"].as_str().unwrap_or("TCP")
}

pub(super) fn declared_ports(pod: &Value) -> impl Iterator<Item = &Value> {
    let containers =
        Container::all(pod).into_iter().filter(|it| matches!(it.role, Role::App | Role::Sidecar));
    containers.flat_map(|container| items(&container.spec["ports"]))
}

fn is_target(declared: &Value, port: &Value) -> bool {
    let target = port.get("targetPort").unwrap_or(&port["port"]);
    protocol(declared) == protocol(port)
        && (declared["name"] == *target || declared["containerPort"] == *target)
}

fn resolve_target(port: &Value, pod: &Value) -> Option<u16> {
    let declared = declared_ports(pod).find(|it| is_target(it, port)).map(|it| &it["containerPort"]);
    declared.or(port.get("targetPort")).or(port.get("port"))?.as_u64()?.try_into().ok()
}
