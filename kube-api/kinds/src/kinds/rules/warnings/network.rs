//! Warnings about non-canonical IP addresses and CIDRs, and about the networking kinds.

use std::net::IpAddr;

use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::{list, text};
use crate::kinds::validate::formats::{parse_cidr, parse_ip};
use crate::kinds::validate::is_new;
use crate::kinds::validate::path::{FieldPath, ROOT, SPEC};

pub(in crate::kinds::rules) const ENDPOINTS_DEPRECATION: &str =
    "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice";

pub(in crate::kinds::rules) fn ingress(object: &Value) -> Vec<String> {
    let annotation = "kubernetes.io/ingress.class";
    let has_annotation = object.at("/metadata/annotations").is_some_and(|a| a.get(annotation).is_some());
    if !has_annotation || !is_new(object) || object.at("/spec/ingressClassName").is_some() {
        return Vec::new();
    }
    vec![format!("annotation {annotation:?} is deprecated, please use 'spec.ingressClassName' instead")]
}

/// Warns about the non-canonical IP addresses and CIDRs at `field_path`, a dotted path that descends through lists.
pub(super) fn warn_addresses(found: &mut Vec<String>, value: &Value, path: &FieldPath<'_>, field_path: &str) {
    let (name, rest) = field_path.split_once('.').unwrap_or((field_path, ""));
    match value {
        Value::Array(list) => list
            .iter()
            .enumerate()
            .for_each(|(at, element)| warn_addresses(found, element, &path.index(at), field_path)),
        Value::Object(_) => warn_addresses(found, &value[name], &path.child(name), rest),
        Value::String(given) => found
            .extend(ip_warning(given).or_else(|| cidr_warning(given)).map(|why| format!("{path}: {why}"))),
        _ => {}
    }
}

const FUTURE_INVALID: &str = "will be considered invalid in a future Kubernetes release";

fn ip_warning(given: &str) -> Option<String> {
    let canonical = parse_ip(given)?.to_canonical();
    if given.parse::<IpAddr>() != Ok(canonical) {
        return Some(format!("non-standard IP address {given:?} {FUTURE_INVALID}: use \"{canonical}\""));
    }
    (canonical.is_ipv6() && canonical.to_string() != given)
        .then(|| format!("IPv6 address {given:?} should be in RFC 5952 canonical format (\"{canonical}\")"))
}

fn cidr_warning(given: &str) -> Option<String> {
    let cidr = parse_cidr(given)?;
    let network = cidr.trunc();
    let one = ipnet::IpNet::from(cidr.addr());
    if cidr != network {
        return Some(format!(
            "CIDR value {given:?} is ambiguous in this context (should be \"{network}\" or \"{one}\"?)"
        ));
    }
    let is_padded = given.split('/').next()?.parse::<IpAddr>().is_err();
    is_padded.then(|| format!("non-standard CIDR value {given:?} {FUTURE_INVALID}: use \"{network}\""))
}

fn address_warnings(value: &Value, path: &FieldPath<'_>, field_paths: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    field_paths.iter().for_each(|field_path| warn_addresses(&mut found, value, path, field_path));
    found
}

pub(in crate::kinds::rules) fn node(node: &Value) -> Vec<String> {
    let mut found = address_warnings(node, ROOT, &["spec.podCIDRs"]);
    let unused = "spec.externalID: this field is deprecated, and is unused by Kubernetes";
    found.extend(node["spec"].field("externalID").map(|_| unused.to_owned()));
    found
}

pub(in crate::kinds::rules) fn network_policy(policy: &Value) -> Vec<String> {
    address_warnings(
        &policy["spec"],
        SPEC,
        &[
            "ingress.from.ipBlock.cidr",
            "ingress.from.ipBlock.except",
            "egress.to.ipBlock.cidr",
            "egress.to.ipBlock.except",
        ],
    )
}

pub(in crate::kinds::rules) fn endpoints(object: &Value) -> Vec<String> {
    address_warnings(object, ROOT, &["subsets.addresses.ip", "subsets.notReadyAddresses.ip"])
}

pub(in crate::kinds::rules) fn endpoint_slice(object: &Value) -> Vec<String> {
    if object["addressType"] != "FQDN" {
        return address_warnings(object, ROOT, &["endpoints.addresses"]);
    }
    is_new(object).then(|| "spec.addressType: FQDN endpoints are deprecated".to_owned()).into_iter().collect()
}

pub(in crate::kinds::rules) fn service(object: &Value) -> Vec<String> {
    let spec = object.field("spec").unwrap_or(&Value::Null);
    let given = |key: &str| spec[key].as_str().is_some_and(|given| !given.is_empty());
    let has_external_ips = !list(spec, "/externalIPs").is_empty();
    let ty = text(spec, "/type");
    let headless = text(spec, "/clusterIP") == "None";
    let headless = headless && ty == "ClusterIP";
    let is_external_name = ty == "ExternalName";
    let cases = [
        (headless && given("loadBalancerIP"), "spec.loadBalancerIP is ignored for headless services"),
        (headless && has_external_ips, "spec.externalIPs is ignored for headless services"),
        (
            headless && text(spec, "/sessionAffinity") != "None",
            "spec.SessionAffinity is ignored for headless services",
        ),
        (
            is_external_name && has_external_ips,
            "spec.externalIPs is ignored when spec.type is \"ExternalName\"",
        ),
        (
            !is_external_name && given("externalName"),
            "spec.externalName is ignored when spec.type is not \"ExternalName\"",
        ),
    ];
    let mut found: Vec<_> =
        cases.into_iter().filter(|(so, _)| *so).map(|(_, text)| text.to_owned()).collect();
    found.extend(address_warnings(
        spec,
        SPEC,
        &["clusterIPs", "externalIPs", "loadBalancerIP", "loadBalancerSourceRanges"],
    ));
    found
}
