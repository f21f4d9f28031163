//! The `pods/proxy`, `services/proxy` and `nodes/proxy` subresources, which forward arbitrary HTTP requests.

use std::net::{IpAddr, SocketAddr};

use bytes::{Bytes, BytesMut};
use futures::stream::{self, StreamExt};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderValue, LOCATION};
use http::request::Parts;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::BodyStream;
use kube_api_http::body::Body;
use kube_api_http::request::RequestInfo;
use kube_api_schema::error;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::rewrite::UrlRewriter;
use super::target::{PodEndpoint, ProxyTarget, first_port, pod_endpoints, port_name};
use super::{kubelet_address, map_node_error, tunnel};
use crate::net::node::reverse::TunnelConnector;
use crate::net::node::{
    NodeAddress, NodeBody, NodeConnector, NodeError, Target, forward, is_allowed_proxy_target, proxy_request,
    resolve_proxy_target,
};
use crate::server::call::{ApiRequest, RequestBody};
use crate::server::{ApiServerState, respond};

/// The size limit for rewriting links in an HTML page, in bytes. Larger pages pass through unchanged.
const MAX_REWRITE_BYTES: usize = 4 << 20;
const CORS_HEADER_SUFFIXES: [&str; 4] = ["credentials", "headers", "methods", "origin"];

/// The backend of a proxy request: a kubelet, or an address and whether it uses TLS.
enum ProxyDestination {
    Kubelet(NodeAddress),
    TunneledKubelet(NodeAddress),
    Direct(SocketAddr, bool),
}

impl ApiServerState {
    pub(super) async fn proxy(&self, call: ApiRequest, body: RequestBody) -> Result<Response<Body>> {
        let ApiRequest { info, parts, .. } = call;
        let connector = self
            .node_connector
            .as_deref()
            .ok_or_else(|| Error::Unavailable("this server has no way to reach nodes and pods".to_owned()))?;
        let destination = match info.resource.as_str() {
            "pods" => self.pod_destination(&info).await?,
            "services" => self.service_destination(&info).await?,
            _ => self.node_destination(&info, connector).await?,
        };
        let rest = path_suffix(&info).to_owned();
        if let Some(redirect) = redirect_to_trailing_slash(&rest, &parts) {
            return Ok(redirect);
        }
        let root = if rest.is_empty() { "/" } else { "" };
        let path = match parts.uri.query() {
            Some(query) => format!("{root}{rest}?{query}"),
            None => format!("{root}{rest}"),
        };
        let uri = info.path.clone();
        let prefix = uri.trim_suffix(rest.as_str()).to_owned();
        let host = request_host(&parts);
        let (backend, response) = match destination {
            ProxyDestination::Kubelet(node) => {
                let result = forward(connector, &node, &path, Request::from_parts(parts, body)).await;
                (node, result.map_err(map_node_error)?)
            }
            ProxyDestination::TunneledKubelet(node) => {
                let tunnels = TunnelConnector { tunnels: &self.node_tunnels, tls: connector };
                let result = forward(&tunnels, &node, &path, Request::from_parts(parts, body)).await;
                (node, result.map_err(map_node_error)?)
            }
            ProxyDestination::Direct(address, tls) => {
                let backend = node_address_from(address);
                let request = Request::from_parts(parts, body);
                let connection = connector
                    .connect(Target::Address { address, tls })
                    .await
                    .map_err(|error| unreachable_error(&error))?;
                (
                    backend.clone(),
                    proxy_request(connection, &backend, &path, &uri, request)
                        .await
                        .map_err(map_proxy_error)?,
                )
            }
        };
        Ok(rewrite_response(UrlRewriter { prefix, backend: backend.to_string(), host }, response).await)
    }

    async fn get_core_object(
        &self,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Result<std::sync::Arc<Value>> {
        let found = self.registry.lookup("", plural, namespace, name).await?;
        found.ok_or_else(|| Error::NotFound(error::Target::new("", plural, name)))
    }

    async fn pod_destination(&self, info: &RequestInfo) -> Result<ProxyDestination> {
        let target = ProxyTarget::parse(&info.name, "pod")?;
        let pod = self.get_core_object("pods", &info.namespace, target.name).await?;
        let port = if target.port.is_empty() { first_port(&pod) } else { target.port.to_owned() };
        let address =
            text(&pod, "/status/podIPs/0/ip").parse::<IpAddr>().ok().filter(|a| is_allowed_proxy_target(*a));
        let address = address.ok_or_else(|| Error::bad_request("address not allowed"))?;
        Ok(ProxyDestination::Direct(SocketAddr::new(address, target.port_number(&port)?), target.tls))
    }

    /// Picks a random pod behind a Service port. Skips endpoints without a pod or whose IP is not the pod's,
    /// since they could point anywhere.
    async fn service_destination(&self, info: &RequestInfo) -> Result<ProxyDestination> {
        let target = ProxyTarget::parse(&info.name, "service")?;
        let namespace = info.namespace.as_str();
        let port = match target.port.parse::<u64>() {
            Ok(_) => port_name(
                self.get_core_object("services", namespace, target.name).await?.as_ref(),
                target.port,
            )?,
            Err(_) => target.port.to_owned(),
        };
        let endpoints_object = self.get_core_object("endpoints", namespace, target.name).await?;
        let mut candidates = pod_endpoints(&endpoints_object, &port);
        while !candidates.is_empty() {
            let at = self.registry.random_below(candidates.len() as u64);
            let PodEndpoint { pod_name: name, ip, port: number } =
                candidates.swap_remove(usize::try_from(at).unwrap_or_default());
            let pod = self.registry.lookup("", "pods", namespace, &name).await?;
            let pod_ips = pod.as_ref().and_then(|pod| pod.at("/status/podIPs")).and_then(Value::as_array);
            let is_pod_ip = pod_ips.into_iter().flatten().any(|pod_ips| pod_ips["ip"] == ip.as_str());
            if let (true, Ok(address)) = (is_pod_ip, ip.parse())
                && is_allowed_proxy_target(address)
            {
                return Ok(ProxyDestination::Direct(SocketAddr::new(address, number), target.tls));
            }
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
        let is_for_kubelet = target.port.is_empty() || target.port == kubelet.port.to_string();
        if tunnel::is_used_by(&node) {
            let refusal = || Error::bad_request("the node's tunnel reaches only its kubelet");
            return is_for_kubelet.then_some(ProxyDestination::TunneledKubelet(kubelet)).ok_or_else(refusal);
        }

        let ip = resolve_proxy_target(connector, &kubelet.host).await.map_err(Error::BadRequest)?;
        if is_for_kubelet {
            return Ok(ProxyDestination::Kubelet(NodeAddress { host: ip.to_string(), ..kubelet }));
        }
        Ok(ProxyDestination::Direct(SocketAddr::new(ip, target.port_number(target.port)?), target.tls))
    }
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

fn request_host(parts: &Parts) -> String {
    let header = parts.headers.get(HOST).and_then(|host| host.to_str().ok());
    header.or(parts.uri.authority().map(|authority| authority.as_str())).unwrap_or_default().to_owned()
}

/// Returns the raw path after the `proxy` segment.
fn path_suffix(info: &RequestInfo) -> &str {
    // A `nodes/proxy` path lacks the two segments `namespaces/NAME`.
    let before = if info.resource == "nodes" { 5 } else { 7 };
    let mut rest = info.path.as_str();
    for _ in 0..before {
        rest = rest.trim_start_matches('/');
        rest = rest.get(rest.find('/').unwrap_or(rest.len())..).unwrap_or_default();
    }
    rest
}

/// Redirects a root request without a trailing slash, since a browser would resolve relative links incorrectly.
fn redirect_to_trailing_slash(rest: &str, parts: &Parts) -> Option<Response<Body>> {
    if !rest.is_empty()
        || !matches!(parts.method, Method::GET | Method::HEAD)
        || parts.headers.contains_key("upgrade")
    {
        return None;
    }
    let query = parts.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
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
    for suffix in CORS_HEADER_SUFFIXES {
        parts.headers.remove(format!("access-control-allow-{suffix}"));
    }
    let location = parts.headers.get(LOCATION).and_then(|location| location.to_str().ok());
    let mut frames =
        BodyStream::new(body).filter_map(|frame| async move { frame.ok()?.into_data().ok() }).boxed();
    if let Some(location) = location.map(|location| rewriter.rewrite_url(location)) {
        HeaderValue::from_str(&location).ok().map(|location| parts.headers.insert(LOCATION, location));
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
    match std::str::from_utf8(&page) {
        Ok(text) if page.len() <= MAX_REWRITE_BYTES => {
            parts.headers.remove(CONTENT_LENGTH);
            Response::from_parts(parts, Body::from(rewriter.rewrite_html(text)))
        }
        _ => {
            let buffered = stream::once(async move { Bytes::from(page) });
            Response::from_parts(parts, Body::stream(buffered.chain(frames)))
        }
    }
}

fn is_uncompressed_html(headers: &HeaderMap) -> bool {
    let ty = headers.get(CONTENT_TYPE).and_then(|ty| ty.to_str().ok()).unwrap_or_default();
    let is_plain = headers.get(http::header::CONTENT_ENCODING).is_none();
    is_plain && ty.split(';').next().is_some_and(|ty| ty.trim().eq_ignore_ascii_case("text/html"))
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
