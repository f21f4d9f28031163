//! Extracts audit event fields from a request's URI, headers and connection.

use std::net::{IpAddr, SocketAddr};

use http::header::USER_AGENT;
use http::request::Parts;
use http::{HeaderMap, Uri};
use jiff::Timestamp;
use kube_api_http::request::RequestInfo;
use kube_api_http::user::User;

use crate::policy::audit::{Event, Level, ObjectReference, Stage};

/// The maximum recorded length of a `User-Agent`, in bytes.
const MAX_USER_AGENT_BYTES: usize = 1024;

/// Builds an event from a request's head. The caller sets the level and the user.
pub(in crate::policy::audit) fn event(id: &str, parts: &Parts, info: &RequestInfo, now: Timestamp) -> Event {
    Event {
        level: Level::Metadata,
        audit_id: id.to_owned(),
        stage: Stage::RequestReceived,
        request_uri: redacted_uri(&parts.uri),
        verb: info.verb.as_str().to_owned(),
        user: User::default(),
        impersonated_user: None,
        impersonation_constraint: None,
        source_ips: source_ips(parts),
        user_agent: user_agent(&parts.headers),
        object_ref: object_reference(info),
        response_status: None,
        request_object: None,
        response_object: None,
        request_received_timestamp: now,
        stage_timestamp: now,
        annotations: std::collections::BTreeMap::new(),
    }
}

fn object_reference(info: &RequestInfo) -> Option<ObjectReference> {
    if !info.is_resource {
        return None;
    }
    Some(ObjectReference {
        resource: info.resource.clone(),
        namespace: info.namespace.clone(),
        name: info.name.clone(),
        api_group: info.group.clone(),
        api_version: info.version.clone(),
        subresource: info.subresource.clone(),
        ..ObjectReference::default()
    })
}

/// Returns the request's path and query, with tokens redacted.
fn redacted_uri(uri: &Uri) -> String {
    let Some(query) = uri.query() else { return uri.path().to_owned() };

    // Most queries have no token, and need not be split.
    if !query.contains("token=") {
        return format!("{}?{query}", uri.path());
    }
    let parameters: Vec<String> = query.split('&').map(redact_parameter).collect();
    format!("{}?{}", uri.path(), parameters.join("&"))
}

fn redact_parameter(parameter: &str) -> String {
    match parameter.split_once('=') {
        Some((key @ ("access_token" | "token"), _)) => format!("{key}=REDACTED"),
        _ => parameter.to_owned(),
    }
}

fn user_agent(headers: &HeaderMap) -> String {
    let agent = headers.get(USER_AGENT).map(|agent| String::from_utf8_lossy(agent.as_bytes()));
    let agent = agent.unwrap_or_default();
    match agent.char_indices().find(|(at, _)| *at >= MAX_USER_AGENT_BYTES) {
        Some((end, _)) => format!("{}...TRUNCATED", &agent[..end]),
        None => agent.into_owned(),
    }
}

/// Returns the source IPs from `X-Forwarded-For` and `X-Real-Ip`, followed by the connection's peer address.
fn source_ips(parts: &Parts) -> Vec<IpAddr> {
    // Any client can set these headers, so values that are not addresses are ignored.
    let mut addresses: Vec<IpAddr> = header_text(&parts.headers, "x-forwarded-for")
        .split(',')
        .filter_map(|address| address.trim().parse().ok())
        .collect();
    if let Ok(real_ip) = header_text(&parts.headers, "x-real-ip").trim().parse::<IpAddr>()
        && !addresses.contains(&real_ip)
    {
        addresses.push(real_ip);
    }

    // The peer is always last, even if a header has listed it earlier.
    if let Some(peer) = parts.extensions.get::<SocketAddr>() {
        let peer_ip = peer.ip().to_canonical();
        if addresses.last() != Some(&peer_ip) {
            addresses.push(peer_ip);
        }
    }
    addresses
}

/// Returns a header's value, or an empty string if it is absent or not ASCII.
fn header_text<'h>(headers: &'h HeaderMap, name: &str) -> &'h str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
