//! Follows a Service to its pods: selector, target port, readiness, endpoints, NetworkPolicies and listeners.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Node, Pod, Service, ServicePort};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube_ctrl_informer::Field;

use super::object::{Conditions, Metadata, PodExt, SelectsPods, ServiceExt, SpecAndStatus};
use super::policy::{self, Backend, Source};
use super::probe::Scheme;
use super::text::counted;
use super::trace::{BrokenLink, TracedRequest};
use super::{
    Finding, Link, Lookup, Observed, Route, Severity, TraceOptions, dns, listener, pod, ports, selector,
    target_port,
};

/// Returns a route for each port of the Service, or one route if it has no ports.
pub(super) fn trace(service: &Service, options: &TraceOptions, observed: &Observed) -> Vec<Route> {
    let request = TracedRequest::new(options, Source::Any);
    let service_ports = service.spec().ports.items();
    if service_ports.is_empty() {
        return vec![trace_port(service, None, &request, observed)];
    }
    service_ports.iter().map(|port| trace_port(service, Some(port), &request, observed)).collect()
}

/// Adds the steps from the backend of an Ingress or Gateway API route, which is a port of a Service, to its pods.
pub(super) fn follow_backend(
    route: &mut Route,
    link: &Link,
    port: &IntOrString,
    request: &TracedRequest<'_>,
    observed: &Observed,
) -> Result<(), BrokenLink> {
    let title = format!("Service {:?}", link.name);
    let service = match observed.get::<Service>(&link.namespace, &link.name) {
        Lookup::Found(service) => service,
        Lookup::Unknown => return route.check("Service", Finding::unreadable(&title)),
        Lookup::Missing => {
            let finding = Finding::error(format!("{title} does not exist in namespace {:?}", link.namespace))
                .remedy("Create the Service, or correct the backend's name.");
            return route.check("Service", finding);
        }
    };

    let service_ports = service.spec().ports.items();
    let service_port = service_ports.iter().find(|candidate| match port {
        IntOrString::Int(number) => candidate.port == *number,
        IntOrString::String(name) => candidate.name.as_ref() == Some(name),
    });

    // An ExternalName Service need not list its ports.
    let finding = if service_port.is_some() || service.spec().external_name.is_some() {
        Finding::ok(format!("{title} has port {}", ports::unquoted(port)))
    } else {
        let numbers = ports::list_numbers(service_ports);
        Finding::error(format!("{title} has no port {}, only [{numbers}]", ports::quoted(port)))
            .remedy("A backend names the Service's port, not its target port.")
    };
    route.check("Service", finding.about(link.clone()))?;

    follow_port(route, service, service_port, request, observed)
}

pub(super) fn unchecked_backend() -> Finding {
    Finding::info("a backend that is not a Service is not checked")
}

/// Returns the ready pods that have the port's target.
pub(super) fn backends<'a>(pods: &[&'a Pod], port: &'a ServicePort) -> Vec<Backend<'a>> {
    let protocol = ports::protocol(port.protocol.as_deref());

    let mut backends = Vec::new();
    for &pod in pods {
        if is_ready(pod)
            && let Some(target) = ports::resolve_target(port, pod)
        {
            backends.push(Backend { pod, protocol, port: target });
        }
    }
    backends
}

/// Checks that the Service has a ready endpoint for `port`, or for any port if that is `None`.
pub(super) fn check_endpoints(service: &Service, port: Option<&ServicePort>, observed: &Observed) -> Finding {
    let name = service.name();
    let label = format!("kubernetes.io/service-name={name}");
    let Some(slices) = observed.select::<EndpointSlice>(service.namespace(), label) else {
        return Finding::unreadable("EndpointSlices");
    };

    let ready = slices
        .into_iter()
        .filter(|slice| port.is_none_or(|port| has_port(slice, port)))
        .flat_map(|slice| slice.endpoints.items())
        .filter(|endpoint| is_endpoint_ready(endpoint))
        .count();

    if ready > 0 {
        Finding::ok(counted(ready, "ready endpoint"))
    } else if service.pod_selector().is_empty() {
        Finding::error(format!("Service {name:?} has no selector and no ready endpoint for this port"))
            .remedy("Add a selector, or an EndpointSlice whose port has the name of the Service's port.")
    } else {
        Finding::error(format!("Service {name:?} has no ready endpoint for this port"))
            .remedy("If its pods are ready and this lasts, check the controller manager.")
    }
}

fn trace_port(
    service: &Service,
    port: Option<&ServicePort>,
    request: &TracedRequest<'_>,
    observed: &Observed,
) -> Route {
    let title = match port {
        Some(port) => format!("Port {}/{}", port.port, ports::protocol(port.protocol.as_deref())),
        None => "Any port".to_owned(),
    };

    Route::follow(title, |route| {
        follow_port(route, service, port, request, observed)?;
        if service.is_load_balancer() {
            route.check("Load balancer", check_load_balancer(service))?;
        }
        Ok(())
    })
}

/// Adds the steps from one of a Service's ports to its pods. `port` is `None` for a Service without ports.
fn follow_port(
    route: &mut Route,
    service: &Service,
    port: Option<&ServicePort>,
    request: &TracedRequest<'_>,
    observed: &Observed,
) -> Result<(), BrokenLink> {
    if let Some(host) = &service.spec().external_name {
        return route.check("Alias", check_alias(host));
    }
    if service.pod_selector().is_empty() {
        route.check("Endpoints", check_endpoints(service, port, observed))?;
        let finding = Finding::info("the endpoints of a Service without a selector are not probed");
        return route.check("Listener", finding);
    }
    let Some(mut pods) = observed.pods_of(service) else {
        route.check("Selector", Finding::unreadable("pods"))?;
        return route.check("Endpoints", check_endpoints(service, port, observed));
    };

    // Pods that terminate after a rollout are no fault.
    pods.retain(|pod| !pod.has_finished());
    if pods.iter().any(|pod| !pod.is_deleting()) {
        pods.retain(|pod| !pod.is_deleting());
    }

    // Without pods the route ends here, but that need not be an error unless the Service has a client.
    let selection = selector::check(service, &pods, observed);
    if pods.is_empty() {
        let severity = if request.has_client { Severity::Error } else { selection.severity };
        route.check("Selector", selection.with_severity(severity))?;
        return Err(BrokenLink);
    }
    route.check("Selector", selection)?;

    if let Some(port) = port {
        return follow_pods(route, service, port, &pods, request, observed);
    }
    route.check("Readiness", check_readiness(service, &pods, observed))?;
    route.check("Endpoints", check_endpoints(service, None, observed))?;
    follow_client_dns(route, service, request, observed)?;
    route.check("Listener", Finding::info("without a port, policies and listeners are not checked"))
}

fn follow_pods(
    route: &mut Route,
    service: &Service,
    port: &ServicePort,
    pods: &[&Pod],
    request: &TracedRequest<'_>,
    observed: &Observed,
) -> Result<(), BrokenLink> {
    let backends = backends(pods, port);
    let request = TracedRequest { scheme: expected_scheme(service, port, request), ..request.clone() };

    // The listener is the last step, but is checked first: a numeric port that answers need not be declared.
    let listener = listener::check(&backends, &request, observed);
    let answers = listener.as_ref().is_some_and(|finding| finding.severity == Severity::Ok)
        || backends.first().is_some_and(|backend| listener::responds(backend, &request, observed));
    let is_named = matches!(port.target_port, Some(IntOrString::String(_)));
    if (is_named || !answers)
        && let Some(finding) = target_port::check(port, pods, observed)
    {
        route.check("Target port", finding)?;
    }

    route.check("Readiness", check_readiness(service, pods, observed))?;
    route.check("Endpoints", check_endpoints(service, Some(port), observed))?;
    if let Some(finding) = check_forwarding(service, port, &backends, observed) {
        route.check("Forwarding", finding)?;
    }

    if !backends.is_empty() {
        route.check("Policy", policy::check(service.namespace(), &backends, &request.client, observed))?;
    }
    follow_client_dns(route, service, &request, observed)?;

    // Without a backend, there is no listener that a request could reach.
    let Some(listener) = listener else { return Err(BrokenLink) };
    route.check("Listener", listener)
}

/// Adds a step if the client is a pod that may be unable to resolve the Service's name.
fn follow_client_dns(
    route: &mut Route,
    service: &Service,
    request: &TracedRequest<'_>,
    observed: &Observed,
) -> Result<(), BrokenLink> {
    if let Some(client) = request.client.pod(service.namespace(), observed)
        && let Some(finding) = dns::check(client, observed)
    {
        route.check("DNS", finding)?;
    }
    Ok(())
}

fn check_alias(host: &str) -> Finding {
    if host.parse::<IpAddr>().is_ok() {
        return Finding::warning(format!(
            "externalName {host} is taken as a DNS name, which does not resolve"
        ))
        .remedy("For an IP address, use a Service without a selector, and an EndpointSlice.");
    }
    Finding::info(format!("it is a DNS alias for {host}, which is not checked"))
}

/// Finds a setting with which some connections to the port do not reach a backend.
fn check_forwarding(
    service: &Service,
    port: &ServicePort,
    backends: &[Backend<'_>],
    observed: &Observed,
) -> Option<Finding> {
    if service.is_headless() {
        let target = backends.iter().find(|backend| i32::from(backend.port) != port.port)?.port;
        let text = format!("a headless Service does not map port {} to {target}", port.port);
        return Some(Finding::info(text).remedy("Clients must connect to the target port."));
    }

    // A load balancer checks which nodes have a pod, and avoids the others.
    let spec = service.spec();
    let field = if spec.internal_traffic_policy.as_deref() == Some("Local") {
        "internalTrafficPolicy"
    } else if spec.external_traffic_policy.as_deref() == Some("Local") && !service.is_load_balancer() {
        "externalTrafficPolicy"
    } else {
        return None;
    };

    let nodes = observed.list::<Node>("")?;
    let node =
        nodes.iter().find(|node| !backends.iter().any(|backend| backend.pod.node_name() == node.name()))?;
    let text =
        format!("{field} is Local, so node {:?}, which has no ready pod, drops connections", node.name());
    let remedy = "Run a pod on every node that gets connections, or use the policy Cluster.";
    Some(Finding::info(text).remedy(remedy))
}

/// Returns the protocol in which requests reach the pods, if the route or the Service's port states one.
fn expected_scheme(service: &Service, port: &ServicePort, request: &TracedRequest<'_>) -> Option<Scheme> {
    match (request.scheme, port.app_protocol.as_deref()) {
        (Some(_), Some("kubernetes.io/h2c" | "grpc")) => None,
        (Some(scheme), _) => Some(scheme),
        // A cloud load balancer may terminate TLS.
        (None, _) if service.is_load_balancer() => None,
        (None, Some(app_protocol)) => Scheme::parse(app_protocol),
        (None, None) if port.name.as_deref() == Some("https") => Some(Scheme::Https),
        (None, None) => None,
    }
}

fn check_readiness(service: &Service, pods: &[&Pod], observed: &Observed) -> Finding {
    let ready = pods.iter().filter(|pod| is_ready(pod)).count();
    let state = pod::describe_ready(ready, pods.len());
    if ready == pods.len() {
        return Finding::ok(state);
    }

    let has_endpoints = ready > 0 || service.spec().publish_not_ready_addresses == Some(true);
    let severity = if has_endpoints { Severity::Warning } else { Severity::Error };
    match pod::worst_of(pods, observed) {
        Some(cause) => cause.causing(&state).with_severity(severity),
        None => Finding::new(severity, state),
    }
}

fn check_load_balancer(service: &Service) -> Finding {
    let points = service.status().load_balancer.as_ref().map_or_default(|status| status.ingress.items());
    let addresses: Vec<&str> =
        points.iter().filter_map(|point| point.ip.as_deref().or(point.hostname.as_deref())).collect();

    if addresses.is_empty() {
        let text = "the load balancer has no address yet, so only the cluster IP and node ports answer";
        return Finding::warning(text)
            .remedy("Check the Events, and that the cluster has a load balancer implementation.");
    }
    Finding::ok(format!("the load balancer is at {}", addresses.join(", ")))
}

fn is_ready(pod: &Pod) -> bool {
    pod.is_true("Ready") && !pod.is_deleting()
}

/// Whether a slice has the Service's port. They are matched by name, which is empty for a Service's only port.
fn has_port(slice: &EndpointSlice, port: &ServicePort) -> bool {
    let name = port.name.as_deref().unwrap_or_default();
    slice.ports.items().iter().any(|listed| listed.name.as_deref().unwrap_or_default() == name)
}

/// The API defines an endpoint whose readiness is unknown as ready.
fn is_endpoint_ready(endpoint: &Endpoint) -> bool {
    endpoint.conditions.as_ref().and_then(|conditions| conditions.ready).unwrap_or(true)
}
