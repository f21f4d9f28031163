//! Proxies requests to backends other than kubelets: pods, Services and extension API servers.

use bytes::Bytes;
use http::header::{
    ACCEPT_ENCODING, CONNECTION, HOST, HeaderMap, HeaderName, HeaderValue, TE, TRAILER, TRANSFER_ENCODING,
    UPGRADE,
};
use http::{Request, Response, Uri};
use http_body_util::BodyExt;
use hyper::body::Incoming;

use super::forward::{ClientUpgrade, send, strip_identity_headers, upgrade_response};
use super::upgrade::{ProtocolUpgrade, header_tokens};
use super::{Connection, NodeAddress, NodeBody, NodeError};

/// The hop-by-hop headers, which a proxy must not forward.
const HOP_BY_HOP_HEADERS: [HeaderName; 7] = [
    CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    TE,
    TRAILER,
    TRANSFER_ENCODING,
    UPGRADE,
];
const X_FORWARDED_PREFIX: &str = "x-forwarded-";

/// Proxies a request over `connection` to `path` (path and query) at `target`, a backend other than a
/// kubelet, and returns the response. `uri` is the URI that the client requested. Redirects are returned like
/// any other response, and the caller rewrites them to point at the proxy.
pub(crate) async fn proxy_request<B>(
    connection: Box<dyn Connection>,
    target: &NodeAddress,
    path: &str,
    uri: &str,
    request: Request<B>,
) -> Result<Response<NodeBody>, NodeError>
where
    B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let prepare = |headers: &mut HeaderMap| set_proxy_headers(headers, uri);
    proxy_request_with(target, path, request, prepare, |request| send(connection, target, request)).await
}

/// Proxies a request through `send`. Strips the identity, hop-by-hop and `X-Forwarded-*` headers, then lets
/// `prepare` add the headers that the backend needs.
pub(crate) async fn proxy_request_with<B, F>(
    target: &NodeAddress,
    path: &str,
    mut request: Request<B>,
    prepare: impl FnOnce(&mut HeaderMap),
    send: impl FnOnce(Request<B>) -> F,
) -> Result<Response<NodeBody>, NodeError>
where
    B: http_body::Body,
    F: Future<Output = Result<Response<Incoming>, NodeError>>,
{
    // Only a kubelet needs SPDY unwrapped from a WebSocket. Other backends get the upgrade that the client sent.
    let upgrade = ProtocolUpgrade::from_request(&request)?.map(ProtocolUpgrade::without_tunnel);
    let client = ClientUpgrade::take(&mut request);

    let (mut parts, body) = request.into_parts();
    parts.uri = path.parse::<Uri>().map_err(|_| NodeError::Path { path: path.to_owned() })?;
    sanitize_headers(&mut parts.headers);
    prepare(&mut parts.headers);
    if let Some(upgrade) = &upgrade {
        parts.headers.insert(UPGRADE, upgrade.backend_protocol());
        upgrade.prepare(&mut parts);
    }
    parts.version = http::Version::HTTP_11;
    parts.extensions = http::Extensions::new();

    let mut response = send(Request::from_parts(parts, body)).await?;
    if let Some(upgrade) = upgrade {
        return upgrade_response(response, upgrade, client, target);
    }

    let status = response.status();
    if status.is_informational() {
        return Err(NodeError::Answer { node: target.clone(), status });
    }
    strip_hop_by_hop_headers(response.headers_mut());
    Ok(response.map(BodyExt::boxed_unsync))
}

/// Removes the standard hop-by-hop headers, and those that the `Connection` header names.
fn strip_hop_by_hop_headers(headers: &mut HeaderMap) {
    let named: Vec<HeaderName> =
        header_tokens(headers, &CONNECTION).filter_map(|name| name.parse().ok()).collect();
    for name in named.iter().chain(&HOP_BY_HOP_HEADERS) {
        headers.remove(name);
    }
}

fn sanitize_headers(headers: &mut HeaderMap) {
    strip_identity_headers(headers);
    strip_hop_by_hop_headers(headers);
    let forwarded: Vec<_> =
        headers.keys().filter(|name| name.as_str().starts_with(X_FORWARDED_PREFIX)).cloned().collect();
    for name in &forwarded {
        headers.remove(name);
    }
}

fn set_proxy_headers(headers: &mut HeaderMap, uri: &str) {
    // Request an uncompressed response, because links in HTML responses are rewritten.
    headers.remove(ACCEPT_ENCODING);
    if let Ok(uri) = HeaderValue::from_str(uri) {
        headers.insert(HeaderName::from_static("x-forwarded-uri"), uri);
    }
    if !headers.contains_key(HOST) {
        headers.insert(HOST, HeaderValue::from_static("kubernetes"));
    }
}
