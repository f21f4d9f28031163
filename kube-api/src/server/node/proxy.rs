//! `pods/proxy`, `services/proxy` and `nodes/proxy`: whatever somebody asks of what runs in the cluster.

use std::net::{IpAddr, SocketAddr};

use bytes::{Bytes, BytesMut};
use futures::stream::{self, StreamExt};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderValue, LOCATION};
use http::request::Parts;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::BodyStream;
use kube_api_schema::error;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::text;
use kube_api_schema::pointer::Reach;
use kube_api_storage::body::Body;
use kube_api_storage::request::RequestInfo;
use serde_json::Value;

use super::rewrite::Place;
use super::target::{Target, endpoints, first_port, port_name};
use super::{address, refused};
use crate::net::node::{
    NodeAddress, NodeBody, NodeConnector, NodeError, forward, is_reachable, pass, reachable,
};
use crate::server::call::{Call, Incoming};
use crate::server::{Inner, answer};

/// The largest page in which links are looked at, in bytes; in a larger one they stay as they are.
const MAX_PAGE: usize = 4 << 20;
const CROSS_ORIGIN: [&str; 4] = ["credentials", "headers", "methods", "origin"];

/// Where a request goes.
enum Destination {
    Agent(NodeAddress),
    Other(SocketAddr, bool),
}

impl Inner {
    pub(super) async fn proxy(&self, call: Call, body: Incoming) -> Result<Response<Body>> {
        let Call { info, parts, .. } = call;
        let connector = self
            .nodes
            .as_deref()
            .ok_or_else(|| Error::Unavailable("this server has no way to reach nodes and pods".to_owned()))?;
        let destination = match info.resource.as_str() {
            "pods" => self.pod(&info).await?,
            "services" => self.service(&info).await?,
            _ => self.node(&info, connector).await?,
        };
        let rest = rest(&info).to_owned();
        if let Some(redirect) = to_root(&rest, &parts) {
            return Ok(redirect);
        }
        let root = if rest.is_empty() { "/" } else { "" };
        let path = match parts.uri.query() {
            Some(query) => format!("{root}{rest}?{query}"),
            None => format!("{root}{rest}"),
        };
        let uri = info.path.clone();
        let prefix = uri.strip_suffix(rest.as_str()).unwrap_or(&uri).to_owned();
        let host = host(&parts);
        let (place, passed) = match destination {
            Destination::Agent(node) => {
                let answered = forward(connector, &node, &path, Request::from_parts(parts, body)).await;
                (node, answered.map_err(refused)?)
            }
            Destination::Other(address, tls) => {
                let place = named(address);
                let request = Request::from_parts(parts, body);
                let dialled = connector.dial(address, tls).await.map_err(|error| unreachable(&error))?;
                (place.clone(), pass(dialled, &place, &path, &uri, request).await.map_err(broken)?)
            }
        };
        Ok(rewritten(Place { prefix, backend: place.to_string(), host }, passed).await)
    }

    async fn object(&self, plural: &str, namespace: &str, name: &str) -> Result<std::sync::Arc<Value>> {
        let found = self.registry.lookup("", plural, namespace, name).await?;
        found.ok_or_else(|| Error::NotFound(error::Target::new("", plural, name)))
    }

    async fn pod(&self, info: &RequestInfo) -> Result<Destination> {
        let target = Target::parse(&info.name, "pod")?;
        let pod = self.object("pods", &info.namespace, target.name).await?;
        let port = if target.port.is_empty() { first_port(&pod) } else { target.port.to_owned() };
        let address = text(&pod, "/status/podIPs/0/ip").parse::<IpAddr>().ok().filter(|a| is_reachable(*a));
        let address = address.ok_or_else(|| Error::bad_request("address not allowed"))?;
        Ok(Destination::Other(SocketAddr::new(address, target.number(&port)?), target.tls))
    }

    /// One of the pods behind a port. Endpoints that name no pod, or one with another address, may lead anywhere.
    async fn service(&self, info: &RequestInfo) -> Result<Destination> {
        let target = Target::parse(&info.name, "service")?;
        let namespace = info.namespace.as_str();
        let port = match target.port.parse::<u64>() {
            Ok(_) => port_name(self.object("services", namespace, target.name).await?.as_ref(), target.port)?,
            Err(_) => target.port.to_owned(),
        };
        let known = self.object("endpoints", namespace, target.name).await?;
        let mut candidates = endpoints(&known, &port);
        while !candidates.is_empty() {
            let at = self.registry.random_below(candidates.len() as u64);
            let (name, ip, number) = candidates.swap_remove(usize::try_from(at).unwrap_or_default());
            let pod = self.registry.lookup("", "pods", namespace, &name).await?;
            let own = pod.as_ref().and_then(|pod| pod.at("/status/podIPs")).and_then(Value::as_array);
            let is_own = own.into_iter().flatten().any(|own| own["ip"] == ip.as_str());
            if let (true, Ok(address)) = (is_own, ip.parse())
                && is_reachable(address)
            {
                return Ok(Destination::Other(SocketAddr::new(address, number), target.tls));
            }
        }
        Err(Error::Unavailable(format!("no endpoints available for service {:?}", info.name)))
    }

    async fn node(&self, info: &RequestInfo, connector: &dyn NodeConnector) -> Result<Destination> {
        let target = Target::parse(&info.name, "node")?;
        let node = self.object("nodes", "", target.name).await?;
        let agent = address(&node, target.name, &self.registry.config.node_address_types)?;
        let ip = reachable(connector, &agent.host).await.map_err(Error::BadRequest)?;
        if target.port.is_empty() || target.port == agent.port.to_string() {
            return Ok(Destination::Agent(NodeAddress { host: ip.to_string(), ..agent }));
        }
        Ok(Destination::Other(SocketAddr::new(ip, target.number(target.port)?), target.tls))
    }
}

fn named(address: SocketAddr) -> NodeAddress {
    let host = address.ip().to_string();
    NodeAddress { name: host.clone(), host, port: address.port() }
}

fn unreachable(error: &std::io::Error) -> Error {
    Error::Unavailable(format!("error trying to reach service: {error}"))
}

fn broken(error: NodeError) -> Error {
    match error {
        NodeError::Broken { source, .. } => unreachable(&std::io::Error::other(source)),
        other => refused(other),
    }
}

fn host(parts: &Parts) -> String {
    let header = parts.headers.get(HOST).and_then(|host| host.to_str().ok());
    header.or(parts.uri.authority().map(|authority| authority.as_str())).unwrap_or_default().to_owned()
}

/// What follows `proxy` in the address, as it was written.
fn rest(info: &RequestInfo) -> &str {
    // A node lies in no namespace, which takes two parts.
    let before = if info.resource == "nodes" { 5 } else { 7 };
    let mut rest = info.path.as_str();
    for _ in 0..before {
        rest = rest.trim_start_matches('/');
        rest = rest.get(rest.find('/').unwrap_or(rest.len())..).unwrap_or_default();
    }
    rest
}

/// A browser that asks for the root without a slash would look for everything else in the wrong place.
fn to_root(rest: &str, parts: &Parts) -> Option<Response<Body>> {
    if !rest.is_empty()
        || !matches!(parts.method, Method::GET | Method::HEAD)
        || parts.headers.contains_key("upgrade")
    {
        return None;
    }
    let query = parts.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let location = HeaderValue::from_str(&format!("{}/{query}", parts.uri.path())).ok()?;
    let mut response = answer::text(StatusCode::MOVED_PERMANENTLY, "");
    response.headers_mut().insert(LOCATION, location);
    Some(response)
}

/// The answer with addresses that lead back through here.
async fn rewritten(place: Place, response: Response<NodeBody>) -> Response<Body> {
    let (mut parts, body) = response.into_parts();
    if parts.status == StatusCode::SWITCHING_PROTOCOLS {
        return Response::from_parts(parts, Body::empty());
    }
    for what in CROSS_ORIGIN {
        parts.headers.remove(format!("access-control-allow-{what}"));
    }
    let location = parts.headers.get(LOCATION).and_then(|location| location.to_str().ok());
    let mut frames =
        BodyStream::new(body).filter_map(|frame| async move { frame.ok()?.into_data().ok() }).boxed();
    if let Some(location) = location.map(|location| place.url(location)) {
        HeaderValue::from_str(&location).ok().map(|location| parts.headers.insert(LOCATION, location));
        return Response::from_parts(parts, Body::stream(frames));
    }
    if !is_page(&parts.headers) {
        return Response::from_parts(parts, Body::stream(frames));
    }
    let mut page = BytesMut::new();
    while page.len() <= MAX_PAGE
        && let Some(data) = frames.next().await
    {
        page.extend_from_slice(&data);
    }
    match std::str::from_utf8(&page) {
        Ok(text) if page.len() <= MAX_PAGE => {
            parts.headers.remove(CONTENT_LENGTH);
            Response::from_parts(parts, Body::from(place.page(text)))
        }
        _ => {
            let begun = stream::once(async move { Bytes::from(page) });
            Response::from_parts(parts, Body::stream(begun.chain(frames)))
        }
    }
}

fn is_page(headers: &HeaderMap) -> bool {
    let ty = headers.get(CONTENT_TYPE).and_then(|ty| ty.to_str().ok()).unwrap_or_default();
    let is_plain = headers.get(http::header::CONTENT_ENCODING).is_none();
    is_plain && ty.split(';').next().is_some_and(|ty| ty.trim().eq_ignore_ascii_case("text/html"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_follows_is_passed_on_as_it_was_written() {
        for (path, expected) in [
            ("/api/v1/namespaces/n/pods/https:p:1/proxy", ""),
            ("/api/v1/namespaces/n/pods/p/proxy/", "/"),
            ("/api/v1/namespaces/n/services/s:web/proxy/a//b%2Fc/", "/a//b%2Fc/"),
            ("/api/v1/nodes/n/proxy/metrics", "/metrics"),
        ] {
            let info = RequestInfo::parse(&Method::GET, path, "").unwrap();
            assert_eq!((info.subresource.as_str(), rest(&info)), ("proxy", expected), "{path}");
        }
    }
}
