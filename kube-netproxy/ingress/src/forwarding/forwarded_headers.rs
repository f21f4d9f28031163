//! The `X-Forwarded-*` and `X-Request-ID` headers, which tell an endpoint about the client.

use http::header::{HOST, HeaderMap, HeaderName, HeaderValue};

use super::client_info::ClientConnectionState;
use crate::protocol::headers::{REQUEST_ID, is_hop_by_hop, is_spelling_of, remove_matching};
use crate::protocol::request_target::RequestAuthority;

static FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
/// The `X-Forwarded-For` that the proxy received, which only a trusted proxy vouches for.
static ORIGINAL_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-original-forwarded-for");

/// The forwarding headers that the proxy always sets, as ingress-nginx does.
static FORWARDING_HEADERS: [HeaderName; 7] = [
    HeaderName::from_static("x-forwarded-for"),
    HeaderName::from_static("x-real-ip"),
    HeaderName::from_static("x-forwarded-host"),
    HeaderName::from_static("x-forwarded-port"),
    HeaderName::from_static("x-forwarded-proto"),
    HeaderName::from_static("x-forwarded-scheme"),
    HeaderName::from_static("x-scheme"),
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

    let address = &origin.address_header;
    let scheme = &HeaderValue::from_static(origin.scheme());
    let forwarded_host = origin.forwarded_host.as_ref().unwrap_or(host);
    let values = [address, address, forwarded_host, &origin.port_header, scheme, scheme, scheme];
    for (name, value) in FORWARDING_HEADERS.iter().zip(values) {
        headers.insert(name, value.clone());
    }
    ensure_request_id(headers, client_info);
    headers.insert(HOST, host.clone());
}

pub(crate) fn ensure_request_id(headers: &mut HeaderMap, client_info: &ClientConnectionState) {
    headers.entry(&REQUEST_ID).or_insert_with(|| client_info.next_request_id());
}

/// Whether a backend might take a client's header for one that the proxy has set. CGI turns `Proxy` into
/// `HTTP_PROXY`.
fn is_misleading(name: &str) -> bool {
    let others =
        [ORIGINAL_FORWARDED_FOR.as_str(), REQUEST_ID.as_str(), "content-length", "transfer-encoding"];
    let mut reserved = FORWARDING_HEADERS.iter().map(HeaderName::as_str).chain(others);
    matches!(name, "forwarded" | "proxy" | "x-original-forwarded-for")
        || reserved.any(|reserved| is_spelling_of(name, reserved) && name != reserved)
}
