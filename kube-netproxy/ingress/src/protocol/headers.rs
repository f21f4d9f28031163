//! HTTP's rules for the headers of proxied messages: hop-by-hop headers, upgrades, cookies and versions.

use http::header::{
    CONNECTION, COOKIE, HOST, HeaderMap, HeaderName, HeaderValue, TE, TRANSFER_ENCODING, UPGRADE,
};
use http::uri::{PathAndQuery, Scheme};
use http::{Request, Uri, Version, request};
use hyper::upgrade::OnUpgrade;

/// Maximum number of header lines in an HTTP/1.1 request or response.
pub(crate) const MAX_HEADERS: usize = 1000;

pub(crate) static REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Whether a body has another transfer coding than `chunked`, which is all that hyper decodes.
pub(crate) fn has_unknown_transfer_coding(headers: &HeaderMap) -> bool {
    let mut lines = headers.get_all(TRANSFER_ENCODING).iter();
    lines.next().is_some_and(|line| !line.as_bytes().eq_ignore_ascii_case(b"chunked"))
        || lines.next().is_some()
}

/// Returns the options listed in the `Connection` header.
fn connection_options(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(CONNECTION).iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}

/// Whether the `Connection` header lists `upgrade`.
fn has_upgrade_option(headers: &HeaderMap) -> bool {
    connection_options(headers).any(|option| option.eq_ignore_ascii_case("upgrade"))
}

/// Leaves only `upgrade` in `Connection`, so that a client cannot have a header of the proxy dropped as hop-by-hop.
pub(crate) fn reset_connection_header(headers: &mut HeaderMap) {
    let is_upgrade = has_upgrade_option(headers);
    headers.remove(CONNECTION);
    if is_upgrade {
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    }
}

/// Returns the protocol that the client asks to upgrade to, such as WebSocket. Never `h2c`, since its
/// requests would bypass all routing and access rules.
pub(crate) fn requested_upgrade<B>(request: &Request<B>) -> Option<HeaderValue> {
    let protocol = request.headers().get(UPGRADE)?;
    let is_http2 = protocol.to_str().ok()?.split(',').any(|token| token.trim().eq_ignore_ascii_case("h2c"));
    if is_http2 || request.version() != Version::HTTP_11 || !has_upgrade_option(request.headers()) {
        return None;
    }
    Some(protocol.clone())
}

/// Returns the names and values of a request's cookies.
pub(crate) fn cookies(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    let lines = headers.get_all(COOKIE).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(';')).filter_map(|cookie| cookie.trim().split_once('='))
}

pub(crate) fn is_hop_by_hop(name: &str) -> bool {
    matches!(
        name,
        "connection" | "keep-alive" | "proxy-connection" | "te" | "transfer-encoding" | "trailer" | "upgrade"
    )
}

/// Whether two lower-case header names differ at most in punctuation. CGI and its successors turn `-` into `_`,
/// and some do so with `.` or all punctuation.
pub(crate) fn is_spelling_of(name: &str, other: &str) -> bool {
    let fold = |byte: u8| if byte.is_ascii_alphanumeric() { byte } else { b'_' };
    name.len() == other.len() && name.bytes().map(fold).eq(other.bytes().map(fold))
}

/// Removes a header in every spelling that a backend might take for it, such as `X_User` for `x-user`.
pub(crate) fn remove_spellings(headers: &mut HeaderMap, name: &str) {
    remove_matching(headers, |other| is_spelling_of(other, name));
}

/// Removes the hop-by-hop headers, including those listed in `Connection`.
pub(crate) fn strip_hop_by_hop(headers: &mut HeaderMap) {
    remove_matching(headers, is_hop_by_hop);
}

/// Removes the unwanted headers and, if `Connection` is among them, the headers that it lists.
pub(crate) fn remove_matching(headers: &mut HeaderMap, mut is_unwanted: impl FnMut(&str) -> bool) {
    let mut to_remove: Vec<_> = headers.keys().filter(|name| is_unwanted(name.as_str())).cloned().collect();
    if to_remove.contains(&CONNECTION) {
        let named = connection_options(headers).filter(|name| headers.contains_key(*name));
        to_remove.extend(named.filter_map(|name| name.parse::<HeaderName>().ok()));
    }
    for name in to_remove {
        headers.remove(name);
    }
}

/// The reason why a request head cannot be sent to an endpoint.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidHead {
    #[error("the request has no host")]
    MissingHost,
    #[error("the host and path form no valid URI: {0}")]
    Uri(#[from] http::Error),
    #[error(transparent)]
    HeaderValue(#[from] http::header::InvalidHeaderValue),
}

/// Converts a request head to the endpoint's HTTP version.
pub(crate) fn convert_http_version(head: &mut request::Parts, to_http2: bool) -> Result<(), InvalidHead> {
    let from = std::mem::replace(&mut head.version, Version::HTTP_11);
    // The other extensions stay, since one holds the original case of the header names.
    head.extensions.remove::<OnUpgrade>();
    if to_http2 {
        // gRPC requires `TE: trailers`, and HTTP/2 always supports trailers.
        head.headers.insert(TE, HeaderValue::from_static("trailers"));
        let host = head.headers.remove(HOST).ok_or(InvalidHead::MissingHost)?;
        let uri = Uri::builder().scheme(Scheme::HTTP).authority(host.as_bytes());
        head.uri = uri.path_and_query(path_and_query(&head.uri)).build()?;
    } else if head.uri.authority().is_some() {
        head.uri = path_and_query(&head.uri).into();
    }
    if from == Version::HTTP_2 && !to_http2 && head.headers.contains_key(COOKIE) {
        // HTTP/2 clients may send each cookie as a separate header, but HTTP/1.1 allows only one line (RFC
        // 9113, 8.2.3).
        let cookies: Vec<_> = head.headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
        head.headers.insert(COOKIE, HeaderValue::from_bytes(&cookies.join(&b"; "[..]))?);
    }
    Ok(())
}

fn path_and_query(uri: &Uri) -> PathAndQuery {
    uri.path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"))
}
