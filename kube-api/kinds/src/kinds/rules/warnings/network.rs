//! Addresses that are not written as they should be, and the kinds that hold some.

use std::net::IpAddr;

use kube_api_schema::pointer::Reach;
use serde_json::Value;

use super::{list, text};
use crate::kinds::validate::formats::{address, range};
use crate::kinds::validate::is_new;
use crate::kinds::validate::path::{Path, ROOT, SPEC};

pub(in crate::kinds::rules) const ENDPOINTS: &str =
    "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice";

pub(in crate::kinds::rules) fn ingress(object: &Value) -> Vec<String> {
    let annotation = "kubernetes.io/ingress.class";
    let told = object.at("/metadata/annotations").is_some_and(|a| a.get(annotation).is_some());
    if !told || !is_new(object) || object.at("/spec/ingressClassName").is_some() {
        return Vec::new();
    }
    vec![format!("annotation {annotation:?} is deprecated, please use 'spec.ingressClassName' instead")]
}

/// About the addresses and ranges at the end of `way`: names joined by dots, through lists where there are some.
pub(super) fn addresses(found: &mut Vec<String>, value: &Value, path: &Path<'_>, way: &str) {
    let (name, rest) = way.split_once('.').unwrap_or((way, ""));
    match value {
        Value::Array(list) => {
            list.iter().enumerate().for_each(|(at, element)| addresses(found, element, &path.item(at), way))
        }
        Value::Object(_) => addresses(found, &value[name], &path.to(name), rest),
        Value::String(given) => {
            found.extend(odd_address(given).or_else(|| odd_range(given)).map(|why| format!("{path}: {why}")))
        }
        _ => {}
    }
}

const DOOMED: &str = "will be considered invalid in a future Kubernetes release";

fn odd_address(given: &str) -> Option<String> {
    let right = address(given)?.to_canonical();
    if given.parse::<IpAddr>() != Ok(right) {
        return Some(format!("non-standard IP address {given:?} {DOOMED}: use \"{right}\""));
    }
    (right.is_ipv6() && right.to_string() != given)
        .then(|| format!("IPv6 address {given:?} should be in RFC 5952 canonical format (\"{right}\")"))
}

fn odd_range(given: &str) -> Option<String> {
    let found = range(given)?;
    let (whole, one) = (found.trunc(), ipnet::IpNet::from(found.addr()));
    if found != whole {
        return Some(format!(
            "CIDR value {given:?} is ambiguous in this context (should be \"{whole}\" or \"{one}\"?)"
        ));
    }
    let is_padded = given.split('/').next()?.parse::<IpAddr>().is_err();
    is_padded.then(|| format!("non-standard CIDR value {given:?} {DOOMED}: use \"{whole}\""))
}

fn all(value: &Value, path: &Path<'_>, ways: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    ways.iter().for_each(|way| addresses(&mut found, value, path, way));
    found
}

pub(in crate::kinds::rules) fn node(node: &Value) -> Vec<String> {
    let mut found = all(node, ROOT, &["spec.podCIDRs"]);
    let unused = "spec.externalID: this field is deprecated, and is unused by Kubernetes";
    found.extend(node["spec"].field("externalID").map(|_| unused.to_owned()));
    found
}

pub(in crate::kinds::rules) fn network_policy(policy: &Value) -> Vec<String> {
    all(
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
    all(object, ROOT, &["subsets.addresses.ip", "subsets.notReadyAddresses.ip"])
}

pub(in crate::kinds::rules) fn endpoint_slice(object: &Value) -> Vec<String> {
    if object["addressType"] != "FQDN" {
        return all(object, ROOT, &["endpoints.addresses"]);
    }
    is_new(object).then(|| "spec.addressType: FQDN endpoints are deprecated".to_owned()).into_iter().collect()
}

pub(in crate::kinds::rules) fn service(object: &Value) -> Vec<String> {
    let spec = object.field("spec").unwrap_or(&Value::Null);
    let given = |key: &str| spec[key].as_str().is_some_and(|given| !given.is_empty());
    let outside = !list(spec, "/externalIPs").is_empty();
    let (ty, headless) = (text(spec, "/type"), text(spec, "/clusterIP") == "None");
    let headless = headless && ty == "ClusterIP";
    let named = ty == "ExternalName";
    let cases = [
        (headless && given("loadBalancerIP"), "spec.loadBalancerIP is ignored for headless services"),
        (headless && outside, "spec.externalIPs is ignored for headless services"),
        (
            headless && text(spec, "/sessionAffinity") != "None",
            "spec.SessionAffinity is ignored for headless services",
        ),
        (named && outside, "spec.externalIPs is ignored when spec.type is \"ExternalName\""),
        (
            !named && given("externalName"),
            "spec.externalName is ignored when spec.type is not \"ExternalName\"",
        ),
    ];
    let mut found: Vec<_> =
        cases.into_iter().filter(|(so, _)| *so).map(|(_, text)| text.to_owned()).collect();
    found.extend(all(
        spec,
        SPEC,
        &["clusterIPs", "externalIPs", "loadBalancerIP", "loadBalancerSourceRanges"],
    ));
    found
}
