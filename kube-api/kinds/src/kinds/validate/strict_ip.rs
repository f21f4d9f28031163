//! Rejects ambiguous IPs and CIDRs, which parsers interpret differently. Legacy fields accepted them before
//! 1.36 (`StrictIPCIDRValidation`). A value that is not an IP at all is left to the field's own validation.

use std::net::IpAddr;

use serde_json::Value;

use super::check::FieldConstraint::{Include, ReportAs, StrictFormat, When};
use super::formats::{error_unless, is_ipv4_mapped, parse_cidr, parse_ip};
use super::{FieldConstraint, FieldRule};

const STRICT_IP: FieldConstraint = StrictFormat(validate_strict_ip);
const STRICT_CIDR: FieldConstraint = StrictFormat(validate_strict_cidr);

pub(super) const POD_SPEC: &[FieldRule] =
    &[("hostAliases[].ip", STRICT_IP), ("dnsConfig.nameservers[]", STRICT_IP)];

const SERVICE: &[FieldRule] = &[
    ("spec.clusterIPs[]|externalIPs[]", STRICT_IP),
    ("spec.loadBalancerSourceRanges[]", StrictFormat(|text| validate_strict_cidr(text.trim()))),
];
const IP_BLOCK: &[FieldRule] = &[("ipBlock.cidr|except[]", STRICT_CIDR)];

/// Returns a kind's strict IP rules for the object.
pub(super) fn object_rules(kind: &str) -> &'static [FieldRule] {
    match kind {
        "Endpoints" => &[("subsets[].addresses[]|notReadyAddresses[].ip", STRICT_IP)],
        "EndpointSlice" => &[("", When(has_ip_address_type, &[("endpoints[].addresses[]", STRICT_IP)]))],
        "NetworkPolicy" => {
            &[("spec.ingress[].from[]", Include(IP_BLOCK)), ("spec.egress[].to[]", Include(IP_BLOCK))]
        }
        "Node" => &[("spec.podCIDRs[]", STRICT_CIDR)],
        "Service" => SERVICE,
        _ => &[],
    }
}

/// Returns a kind's strict IP rules for status updates.
pub(super) fn status_rules(kind: &str) -> &'static [FieldRule] {
    match kind {
        "Ingress" | "Service" => &[("status.loadBalancer.ingress[].ip", STRICT_IP)],
        "Pod" => &[("status.podIPs[]|hostIPs[].ip", ReportAs("", &STRICT_IP))],
        _ => &[],
    }
}

fn has_ip_address_type(slice: &Value) -> bool {
    slice["addressType"] != "FQDN"
}

fn validate_strict_ip(text: &str) -> Vec<String> {
    match text.parse::<IpAddr>() {
        Ok(address) => error_unless(!is_ipv4_mapped(address), "must not be an IPv4-mapped IPv6 address"),
        // Leading zeros are the only thing that `parse_ip` accepts and the standard parser rejects.
        Err(_) => error_unless(parse_ip(text).is_none(), "must not have leading 0s"),
    }
}

fn validate_strict_cidr(text: &str) -> Vec<String> {
    let Some(range) = parse_cidr(text) else { return Vec::new() };
    let Some((address, prefix_length)) = text.split_once('/') else { return Vec::new() };

    if address.parse::<IpAddr>().is_err() || prefix_length != range.prefix_len().to_string() {
        return vec!["must not have leading 0s in IP or prefix length".to_owned()];
    }
    if is_ipv4_mapped(range.addr()) {
        return vec!["must not have an IPv4-mapped IPv6 address".to_owned()];
    }
    error_unless(range == range.trunc(), "must not have bits set beyond the prefix length")
}
