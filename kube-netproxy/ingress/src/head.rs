//! What changes in the heads of requests and answers on their way.

use http::header::{CONNECTION, COOKIE, FORWARDED, HOST, HeaderMap, HeaderName, HeaderValue, TE, UPGRADE};
use http::uri::{PathAndQuery, Scheme};
use http::{Request, Uri, Version, request};

use crate::visitor::Visitor;

/// What is between two neighbours only.
const HOP_BY_HOP: [&str; 7] =
    ["connection", "keep-alive", "proxy-connection", "te", "transfer-encoding", "trailer", "upgrade"];

/// What was seen here: the client's address twice, the server's name, and the scheme.
static SEEN: [HeaderName; 4] = [
    HeaderName::from_static("x-forwarded-for"),
    HeaderName::from_static("x-real-ip"),
    HeaderName::from_static("x-forwarded-host"),
    HeaderName::from_static("x-forwarded-proto"),
];

/// What the client calls the server; empty if it does not say.
pub(crate) fn host_of<B>(request: &Request<B>) -> HeaderValue {
    let authority = request.uri().authority().and_then(|authority| authority.as_str().parse().ok());
    let named = || request.headers().get(HOST).filter(|host| host.to_str().is_ok()).cloned();
    authority.or_else(named).unwrap_or(HeaderValue::from_static(""))
}

/// What the header `Connection` names.
fn options(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(CONNECTION).iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}

/// The protocol that a client wants to go on with, as for a WebSocket. Never HTTP/2, whose requests would pass by all rules.
pub(crate) fn wanted_upgrade<B>(request: &Request<B>) -> Option<HeaderValue> {
    let protocol = request.headers().get(UPGRADE)?;
    let is_http2 = protocol.to_str().ok()?.split(',').any(|one| one.trim().eq_ignore_ascii_case("h2c"));
    let asked = options(request.headers()).any(|option| option.eq_ignore_ascii_case("upgrade"));
    (asked && !is_http2 && request.version() == Version::HTTP_11).then(|| protocol.clone())
}

/// Takes out what is between two neighbours only, also what they name as such.
pub(crate) fn strip(headers: &mut HeaderMap) {
    let mut gone: Vec<_> =
        headers.keys().filter(|name| HOP_BY_HOP.contains(&name.as_str())).cloned().collect();
    if gone.contains(&CONNECTION) {
        let named = options(headers).filter(|name| headers.contains_key(*name));
        gone.extend(named.filter_map(|name| name.parse::<HeaderName>().ok()));
    }
    for name in gone {
        headers.remove(name);
    }
}

/// Replaces what a client says of itself and of its connection by what was seen here.
pub(crate) fn prepare(headers: &mut HeaderMap, visitor: &Visitor, host: &HeaderValue) {
    strip(headers);
    headers.remove(FORWARDED);
    let scheme = HeaderValue::from_static(visitor.scheme());
    for (name, value) in
        SEEN.iter().zip([visitor.address.clone(), visitor.address.clone(), host.clone(), scheme])
    {
        headers.insert(name, value);
    }
    headers.insert(HOST, host.clone());
}

/// Writes a head as the endpoint's version of HTTP wants it; none if its host is no host.
pub(crate) fn translate(head: &mut request::Parts, to_http2: bool) -> Option<()> {
    let from = std::mem::replace(&mut head.version, Version::HTTP_11);
    head.extensions.clear();
    let path = |uri: &Uri| uri.path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
    if to_http2 {
        // gRPC asks for it, and HTTP/2 has it in any case.
        head.headers.insert(TE, HeaderValue::from_static("trailers"));
        let uri = Uri::builder().scheme(Scheme::HTTP).authority(head.headers.remove(HOST)?.as_bytes());
        head.uri = uri.path_and_query(path(&head.uri)).build().ok()?;
    } else if head.uri.authority().is_some() {
        head.uri = path(&head.uri).into();
    }
    if from == Version::HTTP_2 && !to_http2 && head.headers.contains_key(COOKIE) {
        // Browsers send each cookie by itself, where HTTP/1.1 allows one line (RFC 9113, 8.2.3).
        let cookies: Vec<_> = head.headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
        head.headers.insert(COOKIE, HeaderValue::from_bytes(&cookies.join(&b"; "[..])).ok()?);
    }
    Some(())
}
