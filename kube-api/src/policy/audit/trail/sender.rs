//! What a request's head says about who sends it.

use std::net::{IpAddr, SocketAddr};

use http::header::{AUTHORIZATION, USER_AGENT};
use http::request::Parts;
use http::{HeaderMap, Uri};
use jiff::Timestamp;
use kube_api_storage::request::RequestInfo;
use kube_api_storage::user::User;

use crate::net::serve::ClientCertificate;
use crate::policy::audit::{Event, Level, ObjectReference, Stage};

/// Bytes of a client's name for itself.
const MAX_AGENT: usize = 1024;

/// An event with all that is in the head; its level and user are for others to say.
pub(in crate::policy::audit) fn event(id: &str, parts: &Parts, info: &RequestInfo, now: Timestamp) -> Event {
    let target = info.is_resource.then(|| ObjectReference {
        resource: info.resource.clone(),
        namespace: info.namespace.clone(),
        name: info.name.clone(),
        api_group: info.group.clone(),
        api_version: info.version.clone(),
        subresource: info.subresource.clone(),
        ..ObjectReference::default()
    });
    Event {
        level: Level::Metadata,
        audit_id: id.to_owned(),
        stage: Stage::RequestReceived,
        request_uri: address(&parts.uri),
        verb: info.verb.as_str().to_owned(),
        user: User::default(),
        impersonated_user: None,
        impersonation_constraint: None,
        source_ips: sources(parts),
        user_agent: agent(&parts.headers),
        object_ref: target,
        response_status: None,
        request_object: None,
        response_object: None,
        request_received_timestamp: now,
        stage_timestamp: now,
        annotations: std::collections::BTreeMap::new(),
    }
}

/// Path and parameters, but for tokens.
fn address(uri: &Uri) -> String {
    let Some(query) = uri.query() else { return uri.path().to_owned() };
    let shown = |part: &str| match part.split_once('=') {
        Some((key @ ("access_token" | "token"), _)) => format!("{key}=REDACTED"),
        _ => part.to_owned(),
    };
    let query = if query.contains("token=") {
        query.split('&').map(shown).collect::<Vec<_>>().join("&")
    } else {
        query.to_owned()
    };
    format!("{}?{query}", uri.path())
}

fn agent(headers: &HeaderMap) -> String {
    let agent = headers.get(USER_AGENT).map(|agent| String::from_utf8_lossy(agent.as_bytes()));
    let agent = agent.unwrap_or_default();
    match agent.char_indices().find(|(at, _)| *at >= MAX_AGENT) {
        Some((end, _)) => format!("{}...TRUNCATED", &agent[..end]),
        None => agent.into_owned(),
    }
}

/// What proxies say about where the request comes from, and the other end of the connection.
fn sources(parts: &Parts) -> Vec<IpAddr> {
    let said = |name: &str| parts.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let forwarded = said("x-forwarded-for").split(',').filter_map(|address| address.trim().parse().ok());
    let mut addresses: Vec<IpAddr> = forwarded.collect();
    addresses
        .extend(said("x-real-ip").trim().parse::<IpAddr>().ok().filter(|real| !addresses.contains(real)));
    let peer = parts.extensions.get::<SocketAddr>().map(|peer| peer.ip().to_canonical());
    addresses.extend(peer.filter(|peer| addresses.last() != Some(peer)));
    addresses
}

/// What somebody has tried whom nobody knows, without saying what it was.
pub(super) fn attempts(parts: &Parts) -> String {
    let header = parts.headers.get(AUTHORIZATION).map(|header| String::from_utf8_lossy(header.as_bytes()));
    let scheme =
        header.as_deref().unwrap_or_default().split(' ').next().unwrap_or_default().to_ascii_lowercase();
    let query = parts.uri.query().unwrap_or_default();
    let tried = [
        ("basic", scheme == "basic"),
        ("bearer", scheme == "bearer"),
        ("access_token", query.split('&').any(|part| part.starts_with("access_token="))),
        ("x509", parts.extensions.get::<ClientCertificate>().is_some()),
    ];
    let tried: Vec<&str> = tried.iter().filter(|(_, tried)| *tried).map(|(name, _)| *name).collect();
    if tried.is_empty() {
        return "Authentication failed, no credentials provided".to_owned();
    }
    format!("Authentication failed, attempted: {}", tried.join(", "))
}
