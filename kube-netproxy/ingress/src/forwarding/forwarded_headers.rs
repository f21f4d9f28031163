//! The `X-Forwarded-*` and `X-Request-ID` headers, which tell an endpoint about the client.

use http::header::{HOST, HeaderMap, HeaderName, HeaderValue};

use super::client_info::ClientConnectionState;
use crate::protocol::headers::{REQUEST_ID, is_hop_by_hop, is_spelling_of, remove_matching};
use crate::protocol::request_target::RequestAuthority;

static FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
static REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
static FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
static FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
static FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
static FORWARDED_SCHEME: HeaderName = HeaderName::from_static("x-forwarded-scheme");
static SCHEME: HeaderName = HeaderName::from_static("x-scheme");
/// The `X-Forwarded-For` that the proxy received, which only a trusted proxy vouches for.
static ORIGINAL_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-original-forwarded-for");

/// The forwarding headers that the proxy always sets, as ingress-nginx does.
static FORWARDING_HEADERS: [&HeaderName; 7] = [
    &FORWARDED_FOR,
    &REAL_IP,
    &FORWARDED_HOST,
    &FORWARDED_PORT,
    &FORWARDED_PROTO,
    &FORWARDED_SCHEME,
    &SCHEME,
];

/// Removes hop-by-hop headers, and replaces client-supplied forwarding headers with the values that the proxy
/// observed.
pub(crate) fn set_forwarding_headers(
    headers: &mut HeaderMap,
    client_info: &ClientConnectionState,
    authority: &RequestAuthority,
) {
    let host = authority.header();
    let origin = &client_info.origin;

    // This pass sees every name anyway, which saves most requests a lookup of `X-Forwarded-For`.
    let mut was_forwarded = false;
    remove_matching(headers, |name| {
        was_forwarded |= name == "x-forwarded-for";
        is_hop_by_hop(name) || is_misleading(name)
    });
    // This only saves reallocations, so a failure changes nothing.
    _ = headers.try_reserve(FORWARDING_HEADERS.len() + 1);

    if was_forwarded {
        let lines: Vec<_> = headers.get_all(&FORWARDED_FOR).iter().cloned().collect();
        for line in lines {
            headers.append(&ORIGINAL_FORWARDED_FOR, line);
        }
    }

    let scheme = HeaderValue::from_static(origin.scheme());
    headers.insert(&FORWARDED_FOR, origin.address_header.clone());
    headers.insert(&REAL_IP, origin.address_header.clone());
    headers.insert(&FORWARDED_HOST, origin.forwarded_host.as_ref().unwrap_or(host).clone());
    headers.insert(&FORWARDED_PORT, origin.port_header.clone());
    headers.insert(&FORWARDED_PROTO, scheme.clone());
    headers.insert(&FORWARDED_SCHEME, scheme.clone());
    headers.insert(&SCHEME, scheme);

    ensure_request_id(headers, client_info);
    headers.insert(HOST, host.clone());
}

pub(crate) fn ensure_request_id(headers: &mut HeaderMap, client_info: &ClientConnectionState) {
    headers.entry(&REQUEST_ID).or_insert_with(|| client_info.next_request_id());
}

/// Whether a backend might take a client's header for one that the proxy has set. CGI turns `Proxy` into
/// `HTTP_PROXY`.
fn is_misleading(name: &str) -> bool {
    if matches!(name, "forwarded" | "proxy" | "x-original-forwarded-for") {
        return true;
    }

    // The exact spellings are overwritten, kept or checked later, so only the others are removed here.
    let others =
        [ORIGINAL_FORWARDED_FOR.as_str(), REQUEST_ID.as_str(), "content-length", "transfer-encoding"];
    let mut reserved = FORWARDING_HEADERS.iter().map(|header| header.as_str()).chain(others);
    reserved.any(|reserved| is_spelling_of(name, reserved) && name != reserved)
}
