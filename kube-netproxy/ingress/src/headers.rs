//! Rewrites the headers of proxied requests and responses.

use http::header::{CONNECTION, COOKIE, FORWARDED, HOST, HeaderMap, HeaderName, HeaderValue, TE, UPGRADE};
use http::uri::{PathAndQuery, Scheme};
use http::{Request, Uri, Version, request};

use crate::client_info::ClientConnectionState;

/// Hop-by-hop headers, which a proxy must not forward.
const HOP_BY_HOP: [&str; 7] =
    ["connection", "keep-alive", "proxy-connection", "te", "transfer-encoding", "trailer", "upgrade"];

/// The forwarding headers that the proxy sets: the client's address (twice), the requested host, and the scheme.
static FORWARDING_HEADERS: [HeaderName; 4] = [
    HeaderName::from_static("x-forwarded-for"),
    HeaderName::from_static("x-real-ip"),
    HeaderName::from_static("x-forwarded-host"),
    HeaderName::from_static("x-forwarded-proto"),
];

/// Returns the host that the client requested, from the URI authority or the `Host` header; empty if
/// there is none.
pub(crate) fn request_host<B>(request: &Request<B>) -> HeaderValue {
    let authority = request.uri().authority().and_then(|authority| authority.as_str().parse().ok());
    let named = || request.headers().get(HOST).filter(|host| host.to_str().is_ok()).cloned();
    authority.or_else(named).unwrap_or(HeaderValue::from_static(""))
}

/// Returns the options listed in the `Connection` header.
fn connection_options(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(CONNECTION).iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}

/// Returns the protocol that the client asks to upgrade to, such as WebSocket. Never `h2c`, since its
/// requests would bypass all routing and access rules.
pub(crate) fn requested_upgrade<B>(request: &Request<B>) -> Option<HeaderValue> {
    let protocol = request.headers().get(UPGRADE)?;
    let is_http2 = protocol.to_str().ok()?.split(',').any(|token| token.trim().eq_ignore_ascii_case("h2c"));
    let is_requested =
        connection_options(request.headers()).any(|option| option.eq_ignore_ascii_case("upgrade"));
    (is_requested && !is_http2 && request.version() == Version::HTTP_11).then(|| protocol.clone())
}

/// Removes the hop-by-hop headers, including those listed in `Connection`.
pub(crate) fn strip_hop_by_hop(headers: &mut HeaderMap) {
    let mut to_remove: Vec<_> =
        headers.keys().filter(|name| HOP_BY_HOP.contains(&name.as_str())).cloned().collect();
    if to_remove.contains(&CONNECTION) {
        let named = connection_options(headers).filter(|name| headers.contains_key(*name));
        to_remove.extend(named.filter_map(|name| name.parse::<HeaderName>().ok()));
    }
    for name in to_remove {
        headers.remove(name);
    }
}

/// Removes hop-by-hop headers, and replaces client-supplied forwarding headers with the values that the proxy
/// observed.
pub(crate) fn set_forwarding_headers(
    headers: &mut HeaderMap,
    client_info: &ClientConnectionState,
    host: &HeaderValue,
) {
    strip_hop_by_hop(headers);
    headers.remove(FORWARDED);
    let scheme = HeaderValue::from_static(client_info.scheme());
    for (name, value) in FORWARDING_HEADERS.iter().zip([
        client_info.address.clone(),
        client_info.address.clone(),
        host.clone(),
        scheme,
    ]) {
        headers.insert(name, value);
    }
    headers.insert(HOST, host.clone());
}

/// Converts a request head to the endpoint's HTTP version. Returns `None` if its host is invalid.
pub(crate) fn convert_http_version(head: &mut request::Parts, to_http2: bool) -> Option<()> {
    let from = std::mem::replace(&mut head.version, Version::HTTP_11);
    head.extensions.clear();
    let path = |uri: &Uri| uri.path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
    if to_http2 {
        // gRPC requires `TE: trailers`, and HTTP/2 always supports trailers.
        head.headers.insert(TE, HeaderValue::from_static("trailers"));
        let uri = Uri::builder().scheme(Scheme::HTTP).authority(head.headers.remove(HOST)?.as_bytes());
        head.uri = uri.path_and_query(path(&head.uri)).build().ok()?;
    } else if head.uri.authority().is_some() {
        head.uri = path(&head.uri).into();
    }
    if from == Version::HTTP_2 && !to_http2 && head.headers.contains_key(COOKIE) {
        // HTTP/2 clients may send each cookie as a separate header, but HTTP/1.1 allows only one line (RFC
        // 9113, 8.2.3).
        let cookies: Vec<_> = head.headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
        head.headers.insert(COOKIE, HeaderValue::from_bytes(&cookies.join(&b"; "[..])).ok()?);
    }
    Some(())
}
