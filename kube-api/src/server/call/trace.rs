//! The spans of a request, under upstream's names.

use std::fmt;
use std::net::SocketAddr;

use http::HeaderName;
use http::header::{ACCEPT, USER_AGENT};
use http::request::Parts;
use kube_api_http::request::{RequestInfo, Verb};
use kube_api_http::user::User;
use kube_shared_telemetry::trace::{Caller, Span};

use super::{ApiRequest, ApiServerState, RequestRecord, RequestTarget};

/// The groups whose trace context is trusted. Anyone else could flood the collector, or add spans to others' traces.
const TRUSTED_GROUPS: [&str; 2] = ["system:masters", "system:monitoring"];

/// Starts the span of an authenticated request, which lasts until the response has been sent.
pub(super) fn start(
    server: &ApiServerState,
    parts: &Parts,
    target: Option<&RequestTarget>,
    user: &User,
    record: &mut RequestRecord,
) -> Span {
    if !server.tracer.is_enabled() {
        return Span::default();
    }

    let is_trusted = TRUSTED_GROUPS.iter().any(|group| user.is_in(group));
    let caller = if is_trusted { Caller::Trusted } else { Caller::Untrusted };
    let info = target.map(|target| &target.info);
    let name = fmt::from_fn(|f| match info {
        Some(info) if info.is_resource => write!(f, "{} {}", parts.method, route_template(info)),
        _ => write!(f, "{}", parts.method),
    });

    // The span is backdated, so that it covers authentication too.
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

    let verb = if info.verb == Verb::List { "LIST" } else { parts.method.as_str() };
    span.with("accept", header(parts, ACCEPT))
        .with("audit-id", audit_id)
        .with("client", client_ip(parts))
        .with("api-group", &info.group)
        .with("api-version", &info.version)
        .with("name", &info.name)
        .with("subresource", &info.subresource)
        .with("namespace", &info.namespace)
        .with("protocol", format_args!("{:?}", parts.version))
        .with("resource", &info.resource)
        .with("scope", scope(info))
        .with("url", &info.path)
        .with("user-agent", header(parts, USER_AGENT))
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
    let segments: Vec<&str> = segments.into_iter().filter(|segment| !segment.is_empty()).collect();
    segments.join("/")
}

fn header(parts: &Parts, name: HeaderName) -> &str {
    parts.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn client_ip(parts: &Parts) -> String {
    parts.extensions.get::<SocketAddr>().map_or_default(|peer| peer.ip().to_canonical().to_string())
}
