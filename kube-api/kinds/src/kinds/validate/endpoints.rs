//! Validates Endpoints and EndpointSlices.

use std::net::IpAddr;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::FieldConstraint::{
    Format, Immutable, InRange, Include, MaxItems, OneOf, Required, RequiredFormat, StrictFormat, Unique,
    When, With,
};
use super::{ErrorList, FieldPath, FieldRule, PROTOCOLS, formats, items, names};

pub(super) const ENDPOINTS: &[FieldRule] = &[
    ("subsets[]", With(validate_subset_has_addresses)),
    ("subsets[].addresses[]|notReadyAddresses[]", Include(ADDRESS)),
    ("subsets[]", When(|subset| items(subset, "ports").len() > 1, &[("ports[].name", Required(""))])),
    ("subsets[].ports[].port", InRange(1, 65535)),
    ("subsets[].ports[]", Include(PORT)),
];

pub(super) const SLICE: &[FieldRule] = &[
    ("addressType", OneOf(&["FQDN", "IPv4", "IPv6"])),
    ("addressType", Immutable),
    ("ports", MaxItems(20_000)),
    ("ports[]", Include(PORT)),
    ("ports", Unique("name")),
    ("endpoints", MaxItems(1000)),
    (
        "",
        When(
            |slice| slice["addressType"] == "IPv4",
            &[("endpoints[].addresses[]", With(validate_ipv4_address))],
        ),
    ),
    (
        "",
        When(
            |slice| slice["addressType"] == "IPv6",
            &[("endpoints[].addresses[]", With(validate_ipv6_address))],
        ),
    ),
    (
        "",
        When(
            |slice| slice["addressType"] == "FQDN",
            &[("endpoints[].addresses[]", RequiredFormat(fqdn_errors))],
        ),
    ),
    ("endpoints[].addresses", Required("must contain at least 1 address")),
    ("endpoints[].addresses", MaxItems(100)),
    ("endpoints[]", Include(HOST_AND_NODE_NAMES)),
    ("endpoints[].hints.forZones|forNodes", Include(&[("", MaxItems(8)), ("", Unique("name"))])),
    ("endpoints[].hints.forZones[].name", StrictFormat(names::label_value)),
    ("endpoints[].hints.forNodes[].name", StrictFormat(names::dns1123_subdomain)),
];

const ADDRESS: &[FieldRule] = &[
    ("ip", StrictFormat(formats::ip)),
    ("", Include(HOST_AND_NODE_NAMES)),
    ("ip", With(validate_endpoint_ip)),
];
const HOST_AND_NODE_NAMES: &[FieldRule] =
    &[("hostname", StrictFormat(names::dns1123_label)), ("nodeName", StrictFormat(names::dns1123_subdomain))];
const PORT: &[FieldRule] = &[
    ("name", Format(names::dns1123_label)),
    ("protocol", OneOf(PROTOCOLS)),
    ("appProtocol", StrictFormat(names::label_key)),
];

fn validate_subset_has_addresses(errors: &mut ErrorList, subset: &Value, path: &FieldPath<'_>) {
    if items(subset, "addresses").is_empty() && items(subset, "notReadyAddresses").is_empty() {
        errors.add(FieldError::required(path, "must specify `addresses` or `notReadyAddresses`"));
    }
}

fn validate_endpoint_ip(errors: &mut ErrorList, address: &Value, path: &FieldPath<'_>) {
    match address.as_str() {
        Some(text) if formats::parse_ip(text).is_some() => validate_non_special_ip(errors, text, path),
        _ => errors.invalid(path, address, "must be a valid IP address"),
    }
}

/// Validates an address of an IPv4 EndpointSlice. An IPv4-mapped IPv6 address counts as IPv4.
fn validate_ipv4_address(errors: &mut ErrorList, address: &Value, path: &FieldPath<'_>) {
    let address = address.as_str().unwrap_or_default();
    if formats::parse_ip(address).is_some_and(|parsed| parsed.to_canonical().is_ipv6()) {
        errors.invalid(&path.without_subscript(), address, "must be an IPv4 address");
    } else {
        validate_non_special_ip(errors, address, path);
    }
}

/// Validates an address of an IPv6 EndpointSlice, which must not be IPv4-mapped.
fn validate_ipv6_address(errors: &mut ErrorList, address: &Value, path: &FieldPath<'_>) {
    let address = address.as_str().unwrap_or_default();
    if formats::parse_ip(address).is_some_and(|parsed| parsed.to_canonical().is_ipv4()) {
        errors.invalid(&path.without_subscript(), address, "must be an IPv6 address");
    } else {
        validate_non_special_ip(errors, address, path);
    }
}

fn fqdn_errors(name: &str) -> Vec<String> {
    let name = name.trim_suffix('.');
    let messages = names::dns1123_subdomain(name);
    if !messages.is_empty() {
        return vec![messages.join(",")];
    }
    formats::error_unless(
        name.contains('.'),
        "should be a domain with at least two segments separated by dots",
    )
}

/// Validates that an endpoint IP is not unspecified, loopback, link-local or link-local multicast.
pub(super) fn validate_non_special_ip(errors: &mut ErrorList, text: &str, path: &FieldPath<'_>) {
    let Some(address) = formats::parse_ip(text).map(|address| address.to_canonical()) else {
        errors.add_invalid(path, text, formats::ip(text));
        return;
    };

    if address.is_unspecified() {
        errors.invalid(path, text, &format!("may not be unspecified ({text})"));
    }
    if address.is_loopback() {
        errors.invalid(path, text, "may not be in the loopback range (127.0.0.0/8, ::1/128)");
    }
    if is_link_local_unicast(address) {
        errors.invalid(path, text, "may not be in the link-local range (169.254.0.0/16, fe80::/10)");
    }
    if is_link_local_multicast(address) {
        errors.invalid(path, text, "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)");
    }
}

fn is_link_local_unicast(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    }
}

fn is_link_local_multicast(address: IpAddr) -> bool {
    // An IPv6 multicast address has its scope in the low bits of the first segment (RFC 4291, section 2.7).
    const SCOPE_MASK: u16 = 0x000f;
    const LINK_LOCAL_SCOPE: u16 = 2;

    match address {
        IpAddr::V4(v4) => matches!(v4.octets(), [224, 0, 0, _]),
        IpAddr::V6(v6) => v6.is_multicast() && v6.segments()[0] & SCOPE_MASK == LINK_LOCAL_SCOPE,
    }
}
