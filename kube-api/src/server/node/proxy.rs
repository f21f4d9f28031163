//! The `pods/proxy`, `services/proxy` and `nodes/proxy` subresources, which forward arbitrary HTTP requests.
//!
//! The addresses come from objects that users and nodes can write, so each is checked before it is dialed.

use std::net::{IpAddr, SocketAddr};

use bytes::BytesMut;
use futures::stream::{self, StreamExt};
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderValue, LOCATION, UPGRADE};
use http::request::Parts;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use kube_api_http::body::Body;
use kube_api_http::request::RequestInfo;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{list, text};
use serde_json::Value;

use super::rewrite::UrlRewriter;
use super::target::{ProxyTarget, first_port, pod_endpoints, port_name};
use super::{data_frames, kubelet_address, map_node_error, tunnel};
use crate::net::node::reverse::TunnelConnector;
use crate::net::node::{
    NodeAddress, NodeBody, NodeConnector, NodeError, Target, forward, is_allowed_proxy_target, proxy_request,
    resolve_proxy_target,
};
use crate::server::call::{ApiRequest, RequestBody};
use crate::server::{ApiServerState, respond};

/// The size limit for rewriting links in an HTML page, in bytes. Larger pages pass through unchanged.
const MAX_REWRITE_BYTES: usize = 4 << 20;

/// The headers that are removed from a backend's response, which is served from the API server's origin.
const CORS_HEADERS: [&str; 4] = [
    "access-control-allow-credentials",
    "access-control-allow-headers",
    "access-control-allow-methods",
    "access-control-allow-origin",
];

/// The number of segments in `/api/v1/nodes/NAME/proxy`.
const NODE_PROXY_SEGMENTS: usize = 5;
/// The number of segments in `/api/v1/namespaces/NAMESPACE/pods/NAME/proxy`.
const NAMESPACED_PROXY_SEGMENTS: usize = 7;

/// The backend of a proxy request.
enum ProxyDestination {
    /// A kubelet that is dialed at its node's address.
    Kubelet(NodeAddress),
    /// A kubelet that is reached through the tunnel that its node has opened.
    TunneledKubelet(NodeAddress),
    /// A pod, or a node's port other than the kubelet's.
    Direct { address: SocketAddr, tls: bool },
}

impl ApiServerState {
    /// Forwards a request to a pod, Service or node, and makes the links in its response lead back through here.
    pub(super) async fn proxy(&self, call: ApiRequest, body: RequestBody) -> Result<Response<Body>> {
        let ApiRequest { info, parts, .. } = call;
        let Some(connector) = self.node_connector.as_deref() else {
            return Err(Error::Unavailable("this server has no way to reach nodes and pods".to_owned()));
        };
        let destination = match info.resource.as_str() {
            "pods" => self.pod_destination(&info).await?,
            "services" => self.service_destination(&info).await?,
            _ => self.node_destination(&info, connector).await?,
        };

        let suffix = path_suffix(&info);
        if suffix.is_empty()
            && let Some(redirect) = redirect_to_trailing_slash(&parts)
        {
            return Ok(redirect);
        }

        let path = backend_path(suffix, parts.uri.query());
        let host = request_host(&parts);
        let request = Request::from_parts(parts, body);
        let (backend, response) = match destination {
            ProxyDestination::Kubelet(node) => {
                let response = forward(connector, &node, &path, request).await.map_err(map_node_error)?;
                (node, response)
            }
            ProxyDestination::TunneledKubelet(node) => {
                let tunnels = TunnelConnector { tunnels: &self.node_tunnels, tls: connector };
                let response = forward(&tunnels, &node, &path, request).await.map_err(map_node_error)?;
                (node, response)
            }
            ProxyDestination::Direct { address, tls } => {
                let backend = node_address_from(address);
                let connection = connector
                    .connect(Target::Address { address, tls })
                    .await
                    .map_err(|error| unreachable_error(&error))?;
                let response = proxy_request(connection, &backend, &path, &info.path, request)
                    .await
                    .map_err(map_proxy_error)?;
                (backend, response)
            }
        };

        let prefix = info.path.trim_suffix(suffix).to_owned();
        let rewriter = UrlRewriter { prefix, backend: backend.to_string(), host };
        Ok(rewrite_response(rewriter, response).await)
    }

    async fn pod_destination(&self, info: &RequestInfo) -> Result<ProxyDestination> {
        let target = ProxyTarget::parse(&info.name, "pod")?;
        let pod = self.get_core_object("pods", &info.namespace, target.name).await?;
        let Some(ip) = parse_allowed_ip(text(&pod, "/status/podIPs/0/ip")) else {
            return Err(Error::bad_request("address not allowed"));
        };

        let address = SocketAddr::new(ip, target.port_number(first_port(&pod).as_deref())?);
        Ok(ProxyDestination::Direct { address, tls: target.tls })
    }

    /// Picks a random pod behind a Service port.
    async fn service_destination(&self, info: &RequestInfo) -> Result<ProxyDestination> {
        let target = ProxyTarget::parse(&info.name, "service")?;
        let namespace = info.namespace.as_str();

        // Endpoints know a Service's port only by its name, so a number is looked up in the Service.
        let port = match target.port {
            Some(number) if number.parse::<u64>().is_ok() => {
                let service = self.get_core_object("services", namespace, target.name).await?;
                port_name(&service, number)?
            }
            Some(name) => name.to_owned(),
            // A URL without a port selects the Service's unnamed one.
            None => String::new(),
        };

        let endpoints = self.get_core_object("endpoints", namespace, target.name).await?;
        let mut candidates = pod_endpoints(&endpoints, &port);
        while !candidates.is_empty() {
            let index = self.registry.random_below(candidates.len() as u64);
            let endpoint = candidates.swap_remove(usize::try_from(index).unwrap_or_default());

            // An endpoint without a pod, or whose IP is not the pod's, could point anywhere.
            let pod = self.registry.lookup("", "pods", namespace, &endpoint.pod_name).await?;
            if pod.is_some_and(|pod| has_pod_ip(&pod, &endpoint.ip))
                && let Some(ip) = parse_allowed_ip(&endpoint.ip)
            {
                let address = SocketAddr::new(ip, endpoint.port);
                return Ok(ProxyDestination::Direct { address, tls: target.tls });
            }
            tracing::debug!(
                namespace,
                service = target.name,
                ip = endpoint.ip,
                "skipping an endpoint whose IP is not its pod's or is not allowed"
            );
        }
        Err(Error::Unavailable(format!("no endpoints available for service {:?}", info.name)))
    }

    async fn node_destination(
        &self,
        info: &RequestInfo,
        connector: &dyn NodeConnector,
    ) -> Result<ProxyDestination> {
        let target = ProxyTarget::parse(&info.name, "node")?;
        let node = self.get_core_object("nodes", "", target.name).await?;
        let kubelet = kubelet_address(&node, target.name, &self.registry.config.node_address_types)?;
        let is_for_kubelet = target.port.is_none_or(|port| port == kubelet.port.to_string());

        if tunnel::is_used_by(&node) {
            if !is_for_kubelet {
                return Err(Error::bad_request("the node's tunnel reaches only its kubelet"));
            }
            return Ok(ProxyDestination::TunneledKubelet(kubelet));
        }

        // The checked IP replaces the host name, because a second lookup could resolve differently.
        let ip = resolve_proxy_target(connector, &kubelet.host).await.map_err(Error::bad_request)?;
        if is_for_kubelet {
            return Ok(ProxyDestination::Kubelet(NodeAddress { host: ip.to_string(), ..kubelet }));
        }
        let address = SocketAddr::new(ip, target.port_number(None)?);
        Ok(ProxyDestination::Direct { address, tls: target.tls })
    }
}

/// Parses an IP. Returns `None` if it is malformed, or if the proxy must not connect to it.
fn parse_allowed_ip(ip: &str) -> Option<IpAddr> {
    ip.parse::<IpAddr>().ok().filter(|ip| is_allowed_proxy_target(*ip))
}

fn has_pod_ip(pod: &Value, ip: &str) -> bool {
    list(pod, "/status/podIPs").iter().any(|pod_ip| pod_ip["ip"] == ip)
}

fn node_address_from(address: SocketAddr) -> NodeAddress {
    let host = address.ip().to_string();
    NodeAddress { name: host.clone(), host, port: address.port() }
}

fn unreachable_error(error: &std::io::Error) -> Error {
    Error::Unavailable(format!("error trying to reach service: {error}"))
}

fn map_proxy_error(error: NodeError) -> Error {
    match error {
        NodeError::Broken { source, .. } => unreachable_error(&std::io::Error::other(source)),
        other => map_node_error(other),
    }
}

/// Returns the host that the client sent the request to. HTTP/2 has it in the URI instead of a header.
fn request_host(parts: &Parts) -> String {
    if let Some(header) = parts.headers.get(HOST)
        && let Ok(host) = header.to_str()
    {
        return host.to_owned();
    }
    parts.uri.authority().map_or_default(|authority| authority.as_str().to_owned())
}

/// Returns the raw path after the `proxy` segment.
fn path_suffix(info: &RequestInfo) -> &str {
    let segments = if info.resource == "nodes" { NODE_PROXY_SEGMENTS } else { NAMESPACED_PROXY_SEGMENTS };
    let mut rest = info.path.as_str();
    for _ in 0..segments {
        rest = rest.trim_start_matches('/');
        let segment_end = rest.find('/').unwrap_or(rest.len());
        rest = &rest[segment_end..];
    }
    rest
}

/// Returns the path and query that the backend gets.
fn backend_path(suffix: &str, query: Option<&str>) -> String {
    let path = if suffix.is_empty() { "/" } else { suffix };
    match query {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    }
}

/// Redirects a root request without a trailing slash, since a browser would resolve relative links incorrectly.
/// Returns `None` for a request that does not fetch a page.
fn redirect_to_trailing_slash(parts: &Parts) -> Option<Response<Body>> {
    if !matches!(parts.method, Method::GET | Method::HEAD) || parts.headers.contains_key(UPGRADE) {
        return None;
    }

    let query = parts.uri.query().map_or_default(|query| format!("?{query}"));
    let location = HeaderValue::from_str(&format!("{}/{query}", parts.uri.path())).ok()?;
    let mut response = respond::text(StatusCode::MOVED_PERMANENTLY, "");
    response.headers_mut().insert(LOCATION, location);
    Some(response)
}

/// Rewrites the `Location` header and HTML links of a response to point through the proxy.
async fn rewrite_response(rewriter: UrlRewriter, response: Response<NodeBody>) -> Response<Body> {
    let (mut parts, body) = response.into_parts();
    if parts.status == StatusCode::SWITCHING_PROTOCOLS {
        return Response::from_parts(parts, Body::empty());
    }
    for name in CORS_HEADERS {
        parts.headers.remove(name);
    }

    let mut frames = data_frames(body).boxed();
    if let Some(header) = parts.headers.get(LOCATION)
        && let Ok(location) = header.to_str()
    {
        if let Ok(rewritten) = HeaderValue::from_str(&rewriter.rewrite_url(location)) {
            parts.headers.insert(LOCATION, rewritten);
        }
        return Response::from_parts(parts, Body::stream(frames));
    }
    if !is_uncompressed_html(&parts.headers) {
        return Response::from_parts(parts, Body::stream(frames));
    }

    let mut page = BytesMut::new();
    while page.len() <= MAX_REWRITE_BYTES
        && let Some(data) = frames.next().await
    {
        page.extend_from_slice(&data);
    }
    if page.len() <= MAX_REWRITE_BYTES
        && let Ok(html) = std::str::from_utf8(&page)
    {
        parts.headers.remove(CONTENT_LENGTH);
        return Response::from_parts(parts, Body::from(rewriter.rewrite_html(html)));
    }

    // The page is too large or not UTF-8, so it is passed on as it is, starting with the part that was read.
    let buffered = stream::iter([page.freeze()]);
    Response::from_parts(parts, Body::stream(buffered.chain(frames)))
}

fn is_uncompressed_html(headers: &HeaderMap) -> bool {
    if headers.contains_key(CONTENT_ENCODING) {
        return false;
    }
    let content_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let media_type = content_type.split(';').next().unwrap_or_default();
    media_type.trim().eq_ignore_ascii_case("text/html")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxy_path_suffix_is_forwarded_verbatim() {
        for (path, expected) in [
            ("/api/v1/namespaces/n/pods/https:p:1/proxy", ""),
            ("/api/v1/namespaces/n/pods/p/proxy/", "/"),
            ("/api/v1/namespaces/n/services/s:web/proxy/a//b%2Fc/", "/a//b%2Fc/"),
            ("/api/v1/nodes/n/proxy/metrics", "/metrics"),
        ] {
            let info = RequestInfo::parse(&Method::GET, path, "").unwrap();
            assert_eq!((info.subresource.as_str(), path_suffix(&info)), ("proxy", expected), "{path}");
        }
    }
}
