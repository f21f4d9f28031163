//! Endpoints and endpoint slices.

use std::net::IpAddr;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{
    Format, Immutable, Like, MaxItems, Named, OneOf, Required, Text, Unique, When, With, Within,
};
use super::{Errors, Line, PROTOCOLS, Path, formats, items, names};

pub(super) const ENDPOINTS: &[Line] = &[
    ("subsets[]", With(filled)),
    ("subsets[].addresses[]|notReadyAddresses[]", Like(ADDRESS)),
    ("subsets[]", When(|subset| items(subset, "ports").len() > 1, &[("ports[].name", Required(""))])),
    ("subsets[].ports[].port", Within(1, 65535)),
    ("subsets[].ports[]", Like(PORT)),
];

pub(super) const SLICE: &[Line] = &[
    ("addressType", OneOf(&["FQDN", "IPv4", "IPv6"])),
    ("addressType", Immutable),
    ("ports", MaxItems(20_000)),
    ("ports[]", Like(PORT)),
    ("ports", Unique("name")),
    ("endpoints", MaxItems(1000)),
    ("", When(|slice| slice["addressType"] == "IPv4", &[("endpoints[].addresses[]", With(of_family::<4>))])),
    ("", When(|slice| slice["addressType"] == "IPv6", &[("endpoints[].addresses[]", With(of_family::<6>))])),
    ("", When(|slice| slice["addressType"] == "FQDN", &[("endpoints[].addresses[]", Named(domain))])),
    ("endpoints[].addresses", Required("must contain at least 1 address")),
    ("endpoints[].addresses", MaxItems(100)),
    ("endpoints[]", Like(NAMES)),
    ("endpoints[].hints.forZones|forNodes", Like(&[("", MaxItems(8)), ("", Unique("name"))])),
    ("endpoints[].hints.forZones[].name", Text(names::label_value)),
    ("endpoints[].hints.forNodes[].name", Text(names::dns1123_subdomain)),
];

const ADDRESS: &[Line] = &[("ip", Text(formats::ip)), ("", Like(NAMES)), ("ip", With(reachable))];
const NAMES: &[Line] =
    &[("hostname", Text(names::dns1123_label)), ("nodeName", Text(names::dns1123_subdomain))];
const PORT: &[Line] = &[
    ("name", Format(names::dns1123_label)),
    ("protocol", OneOf(PROTOCOLS)),
    ("appProtocol", Text(names::label_key)),
];

fn filled(errors: &mut Errors, subset: &Value, path: &Path<'_>) {
    if items(subset, "addresses").is_empty() && items(subset, "notReadyAddresses").is_empty() {
        errors.add(FieldError::required(path, "must specify `addresses` or `notReadyAddresses`"));
    }
}

fn reachable(errors: &mut Errors, address: &Value, path: &Path<'_>) {
    match address.as_str().filter(|address| formats::address(address).is_some()) {
        Some(address) => special_address(errors, address, path),
        None => errors.must(path, address, false, "must be a valid IP address"),
    }
}

fn of_family<const VERSION: u8>(errors: &mut Errors, address: &Value, path: &Path<'_>) {
    let address = address.as_str().unwrap_or_default();
    if formats::address(address).is_some_and(|found| found.to_canonical().is_ipv4() != (VERSION == 4)) {
        return errors.add(FieldError::invalid(
            path.list(),
            address,
            format!("must be an IPv{VERSION} address"),
        ));
    }
    special_address(errors, address, path);
}

fn domain(name: &str) -> Vec<String> {
    let name = name.strip_suffix('.').unwrap_or(name);
    let complaints = names::dns1123_subdomain(name);
    if !complaints.is_empty() {
        return vec![complaints.join(",")];
    }
    formats::complaint(name.contains('.'), "should be a domain with at least two segments separated by dots")
}

/// An address that traffic may be sent to: not this machine, not the link, not a group.
pub(super) fn special_address(errors: &mut Errors, text: &str, path: &Path<'_>) {
    let Some(address) = formats::address(text).map(|address| address.to_canonical()) else {
        return errors.complaints(path, text, formats::ip(text));
    };
    let link_local = match address {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    };
    let link_multicast = match address {
        IpAddr::V4(v4) => matches!(v4.octets(), [224, 0, 0, _]),
        IpAddr::V6(v6) => v6.segments().first().is_some_and(|s| s & 0xff0f == 0xff02),
    };
    if address.is_unspecified() {
        errors.add(FieldError::invalid(path, text, format!("may not be unspecified ({text})")));
    }
    let details = [
        (address.is_loopback(), "may not be in the loopback range (127.0.0.0/8, ::1/128)"),
        (link_local, "may not be in the link-local range (169.254.0.0/16, fe80::/10)"),
        (link_multicast, "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)"),
    ];
    for (_, detail) in details.into_iter().filter(|(wrong, _)| *wrong) {
        errors.add(FieldError::invalid(path, text, detail));
    }
}
