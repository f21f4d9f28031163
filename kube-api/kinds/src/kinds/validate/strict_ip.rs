//! Rejects ambiguous IPs and CIDRs, which parsers interpret differently. Legacy fields accepted them before
//! 1.36 (`StrictIPCIDRValidation`). A value that is not an IP at all is left to the field's own validation.

use std::net::IpAddr;

use serde_json::Value;

use super::FieldRule;
use super::check::FieldConstraint::{Include, ReportAs, StrictFormat, When};
use super::formats::{error_unless, parse_cidr, parse_ip};

pub(super) const POD_SPEC: &[FieldRule] = &[
    ("hostAliases[].ip", StrictFormat(validate_strict_ip)),
    ("dnsConfig.nameservers[]", StrictFormat(validate_strict_ip)),
];

const LOAD_BALANCER_STATUS: &[FieldRule] =
    &[("status.loadBalancer.ingress[].ip", StrictFormat(validate_strict_ip))];
const SERVICE: &[FieldRule] = &[
    ("spec.clusterIPs[]|externalIPs[]", StrictFormat(validate_strict_ip)),
    ("spec.loadBalancerSourceRanges[]", StrictFormat(|text| validate_strict_cidr(text.trim()))),
];
const IP_BLOCK: &[FieldRule] = &[("ipBlock.cidr|except[]", StrictFormat(validate_strict_cidr))];

/// Returns a kind's strict IP rules: first for the object, then for status updates.
pub(super) fn rules_for_kind(kind: &str) -> (&'static [FieldRule], &'static [FieldRule]) {
    match kind {
        "Endpoints" => {
            (&[("subsets[].addresses[]|notReadyAddresses[].ip", StrictFormat(validate_strict_ip))], &[])
        }
        "EndpointSlice" => (
            &[(
                "",
                When(has_ip_address_type, &[("endpoints[].addresses[]", StrictFormat(validate_strict_ip))]),
            )],
            &[],
        ),
        "Ingress" => (&[], LOAD_BALANCER_STATUS),
        "NetworkPolicy" => {
            (&[("spec.ingress[].from[]", Include(IP_BLOCK)), ("spec.egress[].to[]", Include(IP_BLOCK))], &[])
        }
        "Node" => (&[("spec.podCIDRs[]", StrictFormat(validate_strict_cidr))], &[]),
        "Pod" => (&[], &[("status.podIPs[]|hostIPs[].ip", ReportAs("", &StrictFormat(validate_strict_ip)))]),
        "Service" => (SERVICE, LOAD_BALANCER_STATUS),
        _ => (&[], &[]),
    }
}

fn has_ip_address_type(slice: &Value) -> bool {
    slice["addressType"] != "FQDN"
}

fn validate_strict_ip(text: &str) -> Vec<String> {
    match (text.parse::<IpAddr>(), parse_ip(text)) {
        (Ok(found), _) => {
            error_unless(found.to_canonical() == found, "must not be an IPv4-mapped IPv6 address")
        }
        (Err(_), lenient) => error_unless(lenient.is_none(), "must not have leading 0s"),
    }
}

fn validate_strict_cidr(text: &str) -> Vec<String> {
    let Some((found, (start, length))) = parse_cidr(text).zip(text.split_once('/')) else {
        return Vec::new();
    };
    if start.parse::<IpAddr>().is_err() || length != found.prefix_len().to_string() {
        return error_unless(false, "must not have leading 0s in IP or prefix length");
    }
    if found.addr().to_canonical() != found.addr() {
        return error_unless(false, "must not have an IPv4-mapped IPv6 address");
    }
    error_unless(found == found.trunc(), "must not have bits set beyond the prefix length")
}
