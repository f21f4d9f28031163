//! Addresses and CIDRs that programs read in different ways. Older fields took them until 1.36 (`StrictIPCIDRValidation`).
//! What is no address at all is left to the field's own check.

use std::net::IpAddr;

use serde_json::Value;

use super::Line;
use super::check::Check::{Called, Like, Text, When};
use super::formats::{address, complaint, range};

pub(super) const POD_SPEC: &[Line] = &[("hostAliases[].ip", Text(ip)), ("dnsConfig.nameservers[]", Text(ip))];

const BALANCER: &[Line] = &[("status.loadBalancer.ingress[].ip", Text(ip))];
const SERVICE: &[Line] = &[
    ("spec.clusterIPs[]|externalIPs[]", Text(ip)),
    ("spec.loadBalancerSourceRanges[]", Text(|text| cidr(text.trim()))),
];
const BLOCK: &[Line] = &[("ipBlock.cidr|except[]", Text(cidr))];

/// A kind's lines, and those for updates of its status.
pub(super) fn lines(kind: &str) -> (&'static [Line], &'static [Line]) {
    match kind {
        "Endpoints" => (&[("subsets[].addresses[]|notReadyAddresses[].ip", Text(ip))], &[]),
        "EndpointSlice" => (&[("", When(is_of_addresses, &[("endpoints[].addresses[]", Text(ip))]))], &[]),
        "Ingress" => (&[], BALANCER),
        "NetworkPolicy" => {
            (&[("spec.ingress[].from[]", Like(BLOCK)), ("spec.egress[].to[]", Like(BLOCK))], &[])
        }
        "Node" => (&[("spec.podCIDRs[]", Text(cidr))], &[]),
        "Pod" => (&[], &[("status.podIPs[]|hostIPs[].ip", Called("", &Text(ip)))]),
        "Service" => (SERVICE, BALANCER),
        _ => (&[], &[]),
    }
}

fn is_of_addresses(slice: &Value) -> bool {
    slice["addressType"] != "FQDN"
}

fn ip(text: &str) -> Vec<String> {
    match (text.parse::<IpAddr>(), address(text)) {
        (Ok(found), _) => complaint(found.to_canonical() == found, "must not be an IPv4-mapped IPv6 address"),
        (Err(_), lenient) => complaint(lenient.is_none(), "must not have leading 0s"),
    }
}

fn cidr(text: &str) -> Vec<String> {
    let Some((found, (start, length))) = range(text).zip(text.split_once('/')) else { return Vec::new() };
    if start.parse::<IpAddr>().is_err() || length != found.prefix_len().to_string() {
        return complaint(false, "must not have leading 0s in IP or prefix length");
    }
    if found.addr().to_canonical() != found.addr() {
        return complaint(false, "must not have an IPv4-mapped IPv6 address");
    }
    complaint(found == found.trunc(), "must not have bits set beyond the prefix length")
}
