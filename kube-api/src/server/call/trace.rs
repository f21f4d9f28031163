//! The spans of a request, under upstream's names.

use std::net::SocketAddr;

use http::HeaderName;
use http::header::{ACCEPT, USER_AGENT};
use http::request::Parts;
use kube_api_http::request::{RequestInfo, Verb};
use kube_shared_telemetry::trace::{Caller, Span};

use super::{ApiRequest, ApiServerState, IncomingRequest};

/// The groups whose trace context is trusted. Anyone else could flood the collector, or add spans to others' traces.
const TRUSTED_GROUPS: [&str; 2] = ["system:masters", "system:monitoring"];

/// Starts the span of an authenticated request, which lasts until the response has been sent.
pub(super) fn start(server: &ApiServerState, incoming: &mut IncomingRequest<'_>) -> Span {
    let IncomingRequest { parts, info, user, record, .. } = incoming;
    let (true, Ok(user)) = (server.tracer.is_enabled(), user) else { return Span::default() };
    let is_trusted = TRUSTED_GROUPS.iter().any(|group| user.is_in(group));
    let caller = if is_trusted { Caller::Trusted } else { Caller::Untrusted };
    let name = std::fmt::from_fn(|f| match &*info {
        Ok(info) if info.is_resource => write!(f, "{} {}", parts.method, route_template(info)),
        _ => write!(f, "{}", parts.method),
    });
    let span = server.tracer.start_server(name, parts, caller).started_at(record.started);
    if span.is_recording() {
        record.span =
            span.clone().with("audit-id", &record.audit_id).with("client.address", client_ip(parts));
    }
    span
}

/// Starts the span of a request that this server handles itself.
pub(super) fn handler_span(call: &ApiRequest, audit_id: &str) -> Span {
    let ApiRequest { info, parts, .. } = call;
    let span = match info.verb {
        Verb::Get => Span::child("Get"),
        Verb::List => Span::child("List"),
        Verb::Create => Span::child("Create"),
        Verb::Update => Span::child("Update"),
        Verb::Patch => Span::child("Patch"),
        Verb::Delete | Verb::DeleteCollection => Span::child("Delete"),
        _ => return Span::current(),
    };
    if !span.is_recording() {
        return span;
    }
    let header =
        |name: HeaderName| parts.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let scope = scope(info);
    let verb = if info.verb == Verb::List { "LIST" } else { parts.method.as_str() };
    span.with("accept", header(ACCEPT))
        .with("audit-id", audit_id)
        .with("client", client_ip(parts))
        .with("api-group", &info.group)
        .with("api-version", &info.version)
        .with("name", &info.name)
        .with("subresource", &info.subresource)
        .with("namespace", &info.namespace)
        .with("protocol", format_args!("{:?}", parts.version))
        .with("resource", &info.resource)
        .with("scope", scope)
        .with("url", &info.path)
        .with("user-agent", header(USER_AGENT))
        .with("verb", verb)
}

fn scope(info: &RequestInfo) -> &'static str {
    if !info.name.is_empty() || info.verb == Verb::Create {
        "resource"
    } else if info.namespace.is_empty() {
        "cluster"
    } else {
        "namespace"
    }
}

/// Returns a resource's path with placeholders for the namespace and the name.
fn route_template(info: &RequestInfo) -> String {
    let segments = [
        if info.group.is_empty() { "/api" } else { "/apis" },
        &info.group,
        &info.version,
        if info.namespace.is_empty() { "" } else { "namespaces/{:namespace}" },
        &info.resource,
        if info.name.is_empty() { "" } else { "{:name}" },
        &info.subresource,
    ];
    Vec::from_iter(segments.into_iter().filter(|segment| !segment.is_empty())).join("/")
}

fn client_ip(parts: &Parts) -> String {
    parts.extensions.get::<SocketAddr>().map(|peer| peer.ip().to_canonical().to_string()).unwrap_or_default()
}
