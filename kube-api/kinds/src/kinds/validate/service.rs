//! Services.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{Object, Update};
use super::endpoints::special_address;
use super::{Errors, Line, PROTOCOLS, Path, Reach, SPEC, each, formats, has, items, names, number, text};
use crate::kinds::metadata;
use crate::kinds::needs;

const TYPES: &[&str] = &["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];
const HEALTH_CHECK: &str = "healthCheckNodePort";
const POLICIES: &[&str] = &["Cluster", "Local"];

pub(super) const SERVICE: &[Line] = &[("", Object(service)), ("", Update(service_update))];

fn service(object: &Value) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let spec = object.get("spec").unwrap_or(&Value::Null);
    let headless = text(spec, "clusterIP") == "None";
    let no_ports = spec.get("ports").and_then(Value::as_array).is_none_or(Vec::is_empty);
    let ty = text(spec, "type");
    if no_ports && !headless && ty != "ExternalName" {
        errors.add(FieldError::required("spec.ports", ""));
    }
    of_type(&mut errors, spec, ty, headless);
    ports(&mut errors, spec);
    errors.0.extend(metadata::labels(spec.get("selector"), "spec.selector"));
    errors.one_of(spec, SPEC, "sessionAffinity", &["ClientIP", "None"]);
    affinity_timeout(&mut errors, spec);
    cluster_addresses(&mut errors, spec);
    for (path, address) in each(spec, SPEC, "externalIPs") {
        special_address(&mut errors, address.as_str().unwrap_or_default(), &path);
    }
    errors.one_of(spec, SPEC, "type", TYPES);
    node_ports(&mut errors, spec, ty);
    of_balancer(&mut errors, spec);
    external_policy(&mut errors, spec);
    errors.one_of_if_given(spec, SPEC, "internalTrafficPolicy", POLICIES);
    let distributions = &["PreferClose", "PreferSameZone", "PreferSameNode"];
    errors.one_of_if_given(spec, SPEC, "trafficDistribution", distributions);
    errors.0
}

/// What only load balancers have.
fn of_balancer(errors: &mut Errors, spec: &Value) {
    let ranges = "LoadBalancerSourceRanges";
    let detail = "may only be used when `type` is 'LoadBalancer'";
    for (field, named) in [
        ("loadBalancerSourceRanges", ranges),
        ("allocateLoadBalancerNodePorts", "allocateLoadBalancerNodePorts"),
        ("loadBalancerClass", "loadBalancerClass"),
    ] {
        let given = spec.get(field).is_some_and(|value| !value.as_array().is_some_and(Vec::is_empty));
        if given && !needs::balancer(spec) {
            errors.add(FieldError::forbidden(format!("spec.{named}"), detail));
        }
    }
    for (at, range) in items(spec, "loadBalancerSourceRanges").iter().enumerate() {
        let text = range.as_str().unwrap_or_default().trim();
        errors.complaints(&SPEC.to(ranges).item(at), text, formats::cidr(text));
    }
    let class = text(spec, "loadBalancerClass");
    if has(spec, "loadBalancerClass") && needs::balancer(spec) {
        errors.format(SPEC, "loadBalancerClass", class, names::label_key);
    }
}

/// How traffic from outside is spread; the port for health checks is given afterwards.
fn external_policy(errors: &mut Errors, spec: &Value) {
    let policy = text(spec, "externalTrafficPolicy");
    if needs::external_policy(spec) {
        errors.one_of(spec, SPEC, "externalTrafficPolicy", POLICIES);
    } else if !policy.is_empty() {
        let detail = "may only be set for externally-accessible services";
        errors.add(FieldError::invalid("spec.externalTrafficPolicy", policy, detail));
    }
    let Some(port) = number(spec, HEALTH_CHECK).filter(|port| *port != 0) else { return };
    if needs::health_check(spec) {
        errors.port(SPEC, HEALTH_CHECK, port);
    } else {
        let detail = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
        errors.add(FieldError::invalid(format!("spec.{HEALTH_CHECK}"), port, detail));
    }
}

fn of_type(errors: &mut Errors, spec: &Value, ty: &str, headless: bool) {
    if headless && matches!(ty, "LoadBalancer" | "NodePort") {
        let detail = format!("may not be set to 'None' for {ty} services");
        errors.add(FieldError::invalid("spec.clusterIPs[0]", "None", detail));
    }
    if ty != "ExternalName" {
        return;
    }
    for key in ["clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
        if spec.get(key).is_some_and(|v| !v.as_array().is_some_and(Vec::is_empty)) {
            let detail = "may not be set for ExternalName services";
            errors.add(FieldError::forbidden(format!("spec.{key}"), detail));
        }
    }
    let name = text(spec, "externalName");
    if errors.required(spec, SPEC, "externalName") {
        let complaints = names::dns1123_subdomain(name.strip_suffix('.').unwrap_or(name));
        errors.complaints(&Path::new("spec.externalName"), name, complaints);
    }
}

fn ports(errors: &mut Errors, spec: &Value) {
    let many = spec.get("ports").and_then(Value::as_array).is_some_and(|p| p.len() > 1);
    let mut seen = BTreeSet::new();
    for (path, port) in each(spec, SPEC, "ports") {
        let name = text(port, "name");
        if name.is_empty() {
            if many {
                errors.add(FieldError::required(path.to("name"), ""));
            }
        } else {
            errors.complaints(&path.to("name"), name, names::dns1123_label(name));
            if !seen.insert(name) {
                errors.add(FieldError::duplicate(path.to("name"), name));
            }
        }
        let n = number(port, "port").unwrap_or_default();
        errors.complaints(&path.to("port"), n, names::port_number(n));
        errors.one_of(port, &path, "protocol", PROTOCOLS);
        errors.port_or_name(port.get("targetPort").unwrap_or(&Value::Null), &path.to("targetPort"));
        let protocol = text(port, "appProtocol");
        if has(port, "appProtocol") {
            errors.complaints(&path.to("appProtocol"), protocol, names::label_key(protocol));
        }
    }
}

fn affinity_timeout(errors: &mut Errors, spec: &Value) {
    let timeout = spec.at("/sessionAffinityConfig/clientIP/timeoutSeconds").and_then(Value::as_i64);
    if let Some(timeout) = timeout.filter(|t| !(1..=86_400).contains(t)) {
        let path = "spec.sessionAffinityConfig.clientIP.timeoutSeconds";
        errors.add(FieldError::invalid(path, timeout, "must be greater than 0 and less than 86400"));
    }
}

/// `clusterIP` is the first of `clusterIPs`, which are addresses of different families or only `None`.
fn cluster_addresses(errors: &mut Errors, spec: &Value) {
    if !needs::address(spec) {
        return;
    }
    let (list, address) = (items(spec, "clusterIPs"), text(spec, "clusterIP"));
    let mut refuse = |detail: &str| {
        errors.add(FieldError::invalid("spec.clusterIPs", list.to_vec(), detail));
    };
    match list.first().and_then(Value::as_str) {
        Some(_) if address.is_empty() => refuse("must be empty when `clusterIP` is not specified"),
        Some(first) if first != address => refuse("first value must match `clusterIP`"),
        _ => {}
    }
    if list.len() > 1 && list.first().is_some_and(|first| first == "None") {
        refuse("'None' must be the first and only value");
    }
    if list.len() > 2 {
        refuse("may only hold up to 2 values");
    }
    let mut seen = BTreeSet::new();
    for (path, family) in each(spec, SPEC, "ipFamilies") {
        let family = family.as_str().unwrap_or_default();
        if !["IPv4", "IPv6"].contains(&family) {
            errors.add(FieldError::not_supported(path, family, &["IPv4", "IPv6"]));
        }
        if !seen.insert(family) {
            errors.add(FieldError::duplicate(path, family));
        }
    }
    let policies = &["PreferDualStack", "RequireDualStack", "SingleStack"];
    errors.one_of_if_given(spec, SPEC, "ipFamilyPolicy", policies);
    for (path, value) in each(spec, SPEC, "clusterIPs").filter(|(_, value)| *value != "None") {
        errors.complaints(&path, value, formats::ip(value.as_str().unwrap_or_default()));
    }
}

fn node_ports(errors: &mut Errors, spec: &Value, ty: &str) {
    let (mut nodes, mut taken) = (BTreeSet::new(), BTreeSet::new());
    let mut duplicates = Vec::new();
    for (path, port) in each(spec, SPEC, "ports") {
        let protocol = text(port, "protocol");
        if let Some(node) = number(port, "nodePort").filter(|p| *p != 0) {
            if ty == "ClusterIP" {
                let detail = "may not be used when `type` is 'ClusterIP'";
                errors.add(FieldError::forbidden(path.to("nodePort"), detail));
            }
            if !nodes.insert((protocol, node)) {
                errors.add(FieldError::duplicate(path.to("nodePort"), node));
            }
        }
        let number = number(port, "port").unwrap_or_default();
        if !taken.insert((protocol, number)) {
            let detail = format!(
                r#"{{"Name":"","Protocol":{protocol:?},"AppProtocol":null,"Port":{number},"TargetPort":0,"NodePort":0}}"#
            );
            duplicates.push(FieldError { value: None, detail, ..FieldError::duplicate(path, "") });
        }
    }
    errors.0.extend(duplicates);
}

/// Addresses stay as long as the service has any, and so does what a load balancer was made with.
fn service_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let nothing = Value::Null;
    let (now, then) = (new.get("spec").unwrap_or(&nothing), old.get("spec").unwrap_or(&nothing));
    let both = |needed: fn(&Value) -> bool| needed(now) && needed(then);
    let same = |key: &str| now.get(key) == then.get(key);
    let (before, after) = (text(then, "clusterIP"), text(now, "clusterIP"));
    if both(needs::address) {
        if !before.is_empty() && before != after {
            let value = now.get("clusterIPs").cloned().unwrap_or_default();
            errors.add(FieldError::invalid("spec.clusterIPs[0]", value, "may not change once set"));
        }
        let (families, old) = (items(now, "ipFamilies"), items(then, "ipFamilies"));
        if before != "None" && !families.is_empty() && !old.is_empty() && families.first() != old.first() {
            let value = now.get("ipFamilies").cloned().unwrap_or_default();
            errors.add(FieldError::invalid("spec.ipFamilies[0]", value, "may not change once set"));
        }
    }
    if both(needs::balancer) && !same("loadBalancerClass") {
        let value = now.get("loadBalancerClass").cloned().unwrap_or_default();
        errors.add(FieldError::invalid("spec.loadBalancerClass", value, "may not change once set"));
    }
    if both(needs::health_check) && then.get(HEALTH_CHECK).is_some() && !same(HEALTH_CHECK) {
        errors.add(FieldError::forbidden(format!("spec.{HEALTH_CHECK}"), "field is immutable"));
    }
    errors.0
}
