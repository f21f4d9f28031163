//! Warnings about non-canonical IP addresses and CIDRs, and about the networking kinds.

use std::net::IpAddr;

use ipnet::IpNet;
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::{list, text};
use crate::kinds::validate::formats::{parse_cidr, parse_ip};
use crate::kinds::validate::is_new;
use crate::kinds::validate::path::{FieldPath, ROOT, SPEC};

pub(in crate::kinds::rules) const ENDPOINTS_DEPRECATION: &str =
    "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice";

const FUTURE_INVALID: &str = "will be considered invalid in a future Kubernetes release";

pub(in crate::kinds::rules) fn ingress(object: &Value) -> Vec<String> {
    const ANNOTATION: &str = "kubernetes.io/ingress.class";

    let has_annotation = object["metadata"]["annotations"].get(ANNOTATION).is_some();
    if !has_annotation || !is_new(object) || object.at("/spec/ingressClassName").is_some() {
        return Vec::new();
    }
    vec![format!("annotation {ANNOTATION:?} is deprecated, please use 'spec.ingressClassName' instead")]
}

pub(in crate::kinds::rules) fn node(node: &Value) -> Vec<String> {
    let mut warnings = address_warnings(node, ROOT, &["spec.podCIDRs"]);
    if node["spec"].field("externalID").is_some() {
        warnings.push("spec.externalID: this field is deprecated, and is unused by Kubernetes".to_owned());
    }
    warnings
}

pub(in crate::kinds::rules) fn network_policy(policy: &Value) -> Vec<String> {
    let fields = [
        "ingress.from.ipBlock.cidr",
        "ingress.from.ipBlock.except",
        "egress.to.ipBlock.cidr",
        "egress.to.ipBlock.except",
    ];
    address_warnings(&policy["spec"], SPEC, &fields)
}

pub(in crate::kinds::rules) fn endpoints(object: &Value) -> Vec<String> {
    address_warnings(object, ROOT, &["subsets.addresses.ip", "subsets.notReadyAddresses.ip"])
}

pub(in crate::kinds::rules) fn endpoint_slice(object: &Value) -> Vec<String> {
    if object["addressType"] != "FQDN" {
        address_warnings(object, ROOT, &["endpoints.addresses"])
    } else if is_new(object) {
        vec!["spec.addressType: FQDN endpoints are deprecated".to_owned()]
    } else {
        Vec::new()
    }
}

pub(in crate::kinds::rules) fn service(object: &Value) -> Vec<String> {
    let spec = object.field("spec").unwrap_or(&Value::Null);
    let service_type = text(spec, "/type");
    let has_external_ips = !list(spec, "/externalIPs").is_empty();
    let mut warnings = Vec::new();

    if service_type == "ClusterIP" && text(spec, "/clusterIP") == "None" {
        if !text(spec, "/loadBalancerIP").is_empty() {
            warnings.push("spec.loadBalancerIP is ignored for headless services".to_owned());
        }
        if has_external_ips {
            warnings.push("spec.externalIPs is ignored for headless services".to_owned());
        }
        if text(spec, "/sessionAffinity") != "None" {
            warnings.push("spec.SessionAffinity is ignored for headless services".to_owned());
        }
    }

    let is_external_name = service_type == "ExternalName";
    if is_external_name && has_external_ips {
        warnings.push("spec.externalIPs is ignored when spec.type is \"ExternalName\"".to_owned());
    }
    if !is_external_name && !text(spec, "/externalName").is_empty() {
        warnings.push("spec.externalName is ignored when spec.type is not \"ExternalName\"".to_owned());
    }

    for field in ["clusterIPs", "externalIPs", "loadBalancerIP", "loadBalancerSourceRanges"] {
        warn_addresses(&mut warnings, spec, SPEC, field);
    }
    warnings
}

fn address_warnings(value: &Value, path: &FieldPath<'_>, fields: &[&str]) -> Vec<String> {
    let mut warnings = Vec::new();
    for field in fields {
        warn_addresses(&mut warnings, value, path, field);
    }
    warnings
}

/// Warns about the non-canonical IP addresses and CIDRs at `field`, a dotted path that descends through lists.
pub(super) fn warn_addresses(warnings: &mut Vec<String>, value: &Value, path: &FieldPath<'_>, field: &str) {
    match value {
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                warn_addresses(warnings, item, &path.index(index), field);
            }
        }
        Value::Object(_) => {
            let (name, rest) = field.split_once('.').unwrap_or((field, ""));
            warn_addresses(warnings, &value[name], &path.child(name), rest);
        }
        Value::String(given) => {
            if let Some(message) = ip_warning(given).or_else(|| cidr_warning(given)) {
                warnings.push(format!("{path}: {message}"));
            }
        }
        _ => {}
    }
}

fn ip_warning(given: &str) -> Option<String> {
    let canonical = parse_ip(given)?.to_canonical();

    // The strict parser rejects leading zeros, and keeps an IPv4-mapped address as IPv6.
    if given.parse::<IpAddr>() != Ok(canonical) {
        return Some(format!("non-standard IP address {given:?} {FUTURE_INVALID}: use \"{canonical}\""));
    }
    if canonical.is_ipv6() && canonical.to_string() != given {
        return Some(format!(
            "IPv6 address {given:?} should be in RFC 5952 canonical format (\"{canonical}\")"
        ));
    }
    None
}

fn cidr_warning(given: &str) -> Option<String> {
    let cidr = parse_cidr(given)?;
    let network = cidr.trunc();
    if cidr != network {
        let host = IpNet::from(cidr.addr());
        return Some(format!(
            "CIDR value {given:?} is ambiguous in this context (should be \"{network}\" or \"{host}\"?)"
        ));
    }

    // The strict parser rejects leading zeros.
    let address = given.split('/').next()?;
    if address.parse::<IpAddr>().is_err() {
        return Some(format!("non-standard CIDR value {given:?} {FUTURE_INVALID}: use \"{network}\""));
    }
    None
}
