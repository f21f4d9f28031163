//! Checks that the programs behind a Service accept connections, and speak the expected protocol.

use http::StatusCode;
use k8s_openapi::api::core::v1::{Pod, Probe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube_ctrl_informer::Field;

use super::finding::worst;
use super::object::{Metadata, SpecAndStatus};
use super::policy::{self, Backend, Source};
use super::probe::{Outcome, Scheme};
use super::text::counted;
use super::trace::TracedRequest;
use super::{Container, Finding, Observed, Severity, ports};

const MAX_PROBED_PODS: usize = 16;
/// The number of other ports that are probed when the target port refuses connections.
const MAX_OTHER_PORTS: usize = 4;

/// The status with which many servers answer a request in the wrong scheme.
const BAD_REQUEST: u16 = 400;
const FIRST_SERVER_ERROR: u16 = 500;
/// The statuses that do not show that the pod answers, since a proxy in front of the API server may send them too.
const REFUSALS: [StatusCode; 4] = [
    StatusCode::UNAUTHORIZED,
    StatusCode::FORBIDDEN,
    StatusCode::PROXY_AUTHENTICATION_REQUIRED,
    StatusCode::TOO_MANY_REQUESTS,
];

/// Probes the backends if the user has asked for that, and else reads their readiness probes. Returns `None` without
/// backends.
pub(super) fn check(
    backends: &[Backend<'_>],
    request: &TracedRequest<'_>,
    observed: &Observed,
) -> Option<Finding> {
    let first = backends.first()?;
    if first.protocol != "TCP" {
        return Some(Finding::info(format!("port {}/{} cannot be probed", first.port, first.protocol)));
    }
    if !request.probe {
        return worst(backends.iter().map(|backend| from_readiness_probe(backend, request.scheme)));
    }

    let findings: Vec<Finding> = backends
        .iter()
        .take(MAX_PROBED_PODS)
        .map(|backend| probe(backend, request.scheme, observed))
        .collect();
    let some_answer = findings.iter().any(|finding| finding.severity == Severity::Ok);
    let finding = worst(findings)?;
    let pods = counted(backends.len(), "pod");

    Some(match finding.severity {
        Severity::Ok if backends.len() > MAX_PROBED_PODS => {
            Finding::info(format!("only {MAX_PROBED_PODS} of {pods} were probed"))
        }
        Severity::Ok if backends.len() > 1 => {
            Finding::ok(format!("{pods} accept connections, and {}", finding.text))
        }
        Severity::Error if some_answer => {
            finding.causing("some connections fail").with_severity(Severity::Warning)
        }
        _ => finding,
    })
}

/// Whether a probe got an HTTP response, with any status.
pub(super) fn responds(backend: &Backend<'_>, request: &TracedRequest<'_>, observed: &Observed) -> bool {
    let scheme = request.scheme.unwrap_or(Scheme::Http);
    request.probe
        && backend.protocol == "TCP"
        && matches!(observed.probe(backend.pod, backend.port, scheme), Some(Outcome::Answered(_)))
}

/// Judges a ready pod by its readiness probe. The kubelet connects to the pod's address too, so the pod listens on the
/// port of that probe.
fn from_readiness_probe(backend: &Backend<'_>, expected: Option<Scheme>) -> Finding {
    let port = backend.port;
    let probed_scheme = readiness_scheme(backend);

    // This is only a guess, since one port can serve both schemes.
    if let Some(expected) = expected
        && let Some(probed) = probed_scheme
        && expected != probed
    {
        let target = backend.describe();
        return Finding::info(format!("{expected} is sent to {target}, whose readiness probe uses {probed}"))
            .remedy("Probe the pods, to see whether the port speaks both.")
            .about(backend.pod.link());
    }

    // A TCP or gRPC probe shows that the port is open, but not that it speaks the expected scheme.
    if probed_scheme.is_some() || (expected.is_none() && has_tcp_or_grpc_probe(backend)) {
        return Finding::ok(format!("the pods pass a readiness probe on port {port}"));
    }

    Finding::info(format!("it is not verified that the pods answer on port {port}"))
        .remedy("Probe the pods, or give them a readiness probe on this port.")
}

/// Returns the scheme of an HTTP readiness probe on the backend's port.
fn readiness_scheme(backend: &Backend<'_>) -> Option<Scheme> {
    let action = readiness_probes(backend.pod)
        .filter_map(|probe| probe.http_get.as_ref())
        .find(|action| connects_to(backend, action.host.as_deref(), &action.port))?;
    Some(if action.scheme.as_deref() == Some("HTTPS") { Scheme::Https } else { Scheme::Http })
}

fn has_tcp_or_grpc_probe(backend: &Backend<'_>) -> bool {
    readiness_probes(backend.pod).any(|probe| {
        probe
            .tcp_socket
            .as_ref()
            .is_some_and(|action| connects_to(backend, action.host.as_deref(), &action.port))
            || probe.grpc.as_ref().is_some_and(|action| action.port == i32::from(backend.port))
    })
}

fn readiness_probes(pod: &Pod) -> impl Iterator<Item = &Probe> {
    let containers = pod.spec().init_containers.items().iter().chain(&pod.spec().containers);
    containers.filter_map(|container| container.readiness_probe.as_ref())
}

/// Whether a probe with this host and port connects to the backend's address and port.
fn connects_to(backend: &Backend<'_>, host: Option<&str>, port: &IntOrString) -> bool {
    host.is_none_or(str::is_empty) && ports::resolve(port, backend.pod) == Some(backend.port)
}

/// Judges a backend by its response to `GET /`.
fn probe(backend: &Backend<'_>, expected: Option<Scheme>, observed: &Observed) -> Finding {
    let target = backend.describe();
    let scheme = expected.unwrap_or(Scheme::Http);
    let Some(outcome) = observed.probe(backend.pod, backend.port, scheme) else {
        return Finding::info(format!("{target} was not probed: there are too many ports"));
    };

    // Servers reject the wrong scheme in many ways, so the evidence is that the other one works.
    let is_rejected =
        matches!(outcome, Outcome::Answered(BAD_REQUEST) | Outcome::Connected | Outcome::TimedOut);
    if is_rejected && expected.is_some() {
        let other = observed.probe(backend.pod, backend.port, scheme.other());
        if matches!(other, Some(Outcome::Answered(status)) if *status != BAD_REQUEST) {
            return wrong_scheme(backend, scheme);
        }
    }

    let finding = match outcome {
        Outcome::Refused => refused(backend, observed),
        Outcome::Answered(status @ FIRST_SERVER_ERROR..) => {
            Finding::warning(format!("GET / on {target} fails with status {status}"))
        }
        Outcome::Answered(status) if REFUSALS.iter().any(|refusal| refusal.as_u16() == *status) => {
            Finding::info(format!("GET / on {target} is refused with status {status}"))
        }
        Outcome::Answered(BAD_REQUEST) if expected.is_some() => {
            Finding::info(format!("{target} answers with status 400, so it may not speak {scheme}"))
        }
        Outcome::Answered(status) => Finding::ok(format!("{target} answers GET / with status {status}")),
        Outcome::Connected if expected.is_none() => Finding::ok(format!("{target} accepts connections")),
        Outcome::Connected => {
            Finding::warning(format!("{target} accepts connections, but does not answer {scheme}"))
        }
        Outcome::TimedOut => timed_out(backend, expected),
        Outcome::Failed(cause) => Finding::warning(format!("{target} cannot be probed")).detail(cause),
    };
    finding.about(backend.pod.link())
}

fn timed_out(backend: &Backend<'_>, expected: Option<Scheme>) -> Finding {
    // A program that speaks another protocol may rightly stay silent.
    let speaks_http = expected.is_some() || readiness_scheme(backend).is_some();
    let severity = if speaks_http { Severity::Warning } else { Severity::Info };

    Finding::new(severity, format!("{} did not answer the probe in time", backend.describe()))
        .remedy("The program may hang or speak another protocol, or the API server may not reach pods.")
}

fn wrong_scheme(backend: &Backend<'_>, sent: Scheme) -> Finding {
    let remedy = "Correct the target port, or the protocol: \
        an Ingress's backend-protocol annotation, or the Service's port.";
    Finding::error(format!("{sent} is sent to {}, which speaks {}", backend.describe(), sent.other()))
        .remedy(remedy)
        .about(backend.pod.link())
}

/// Explains a refused connection.
fn refused(backend: &Backend<'_>, observed: &Observed) -> Finding {
    let mut running = Container::all(backend.pod);
    running.retain(Container::is_running);
    let server = running.iter().find(|container| declares_port(container, backend.port)).or(running.first());

    let cause = if let Some(address) = server.and_then(|server| loopback_argument(server, backend.port)) {
        Finding::error(format!("its program listens only on loopback ({address})"))
            .remedy("Make the program listen on 0.0.0.0 or [::].")
    } else if let Some(port) = other_open_port(backend, observed) {
        Finding::error(format!("its program listens on port {port}"))
            .remedy("Set targetPort to that port, or make the program listen on 0.0.0.0 at the target port.")
    } else {
        Finding::error("its program listens only on loopback, on another port, or not at all").remedy(
            "Make the program listen on 0.0.0.0 at the target port. A containerPort alone opens nothing.",
        )
    };
    let mut finding = cause.causing(&format!("{} refuses connections", backend.describe()));

    // Some network plugins reject what a policy denies, instead of dropping it.
    let policies =
        policy::check(backend.pod.namespace(), std::slice::from_ref(backend), &Source::Any, observed);
    if policies.severity != Severity::Ok {
        finding.text += &format!(", unless a NetworkPolicy keeps the probe from {:?}", backend.pod.name());
        finding.severity = Severity::Warning;
    }

    match server {
        Some(server) => server.with_log(finding),
        None => finding,
    }
}

fn declares_port(container: &Container<'_>, port: u16) -> bool {
    container.spec.ports.items().iter().any(|declared| declared.container_port == i32::from(port))
}

/// Finds an argument that is a loopback address with this port, such as `127.0.0.1:8080`.
fn loopback_argument(container: &Container<'_>, port: u16) -> Option<String> {
    let words: Vec<&str> =
        container.arguments().flat_map(|argument| argument.split([' ', '=', ';'])).collect();

    ["127.0.0.1", "localhost", "[::1]"]
        .into_iter()
        .map(|host| format!("{host}:{port}"))
        .find(|address| words.contains(&address.as_str()))
}

/// Finds another TCP port that accepts connections. Only the ports that the pod declares are probed.
fn other_open_port(backend: &Backend<'_>, observed: &Observed) -> Option<u16> {
    let candidates = ports::declared(backend.pod)
        .filter(|declared| ports::protocol(declared.protocol.as_deref()) == "TCP")
        .filter_map(|declared| u16::try_from(declared.container_port).ok())
        .filter(|port| *port != backend.port);

    for port in candidates.take(MAX_OTHER_PORTS) {
        let outcome = observed.probe(backend.pod, port, Scheme::Http);
        if matches!(outcome, Some(Outcome::Answered(_) | Outcome::Connected)) {
            return Some(port);
        }
    }
    None
}
