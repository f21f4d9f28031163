//! Validates `Service` objects.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::FieldConstraint::{Object, Update};
use super::endpoints::validate_non_special_ip;
use super::{
    ErrorList, FieldPath, FieldRule, JsonLookupExt, PROTOCOLS, SPEC, each, formats, has, items, names,
    number, text,
};
use crate::kinds::metadata;
use crate::kinds::service_needs::{
    is_load_balancer, needs_cluster_ip, needs_external_traffic_policy, needs_health_check_node_port,
};

const TYPES: &[&str] = &["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];
const HEALTH_CHECK: &str = "healthCheckNodePort";
const TRAFFIC_POLICIES: &[&str] = &["Cluster", "Local"];
const TRAFFIC_DISTRIBUTIONS: &[&str] = &["PreferClose", "PreferSameZone", "PreferSameNode"];
const IP_FAMILY_POLICIES: &[&str] = &["PreferDualStack", "RequireDualStack", "SingleStack"];
const MAX_AFFINITY_SECONDS: i64 = 86_400;
const ONLY_LOAD_BALANCER: &str = "may only be used when `type` is 'LoadBalancer'";

pub(super) const SERVICE: &[FieldRule] =
    &[("", Object(validate_service)), ("", Update(validate_service_update))];

fn validate_service(service: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    let spec = &service["spec"];
    let annotations = &service["metadata"]["annotations"];

    // Headless and ExternalName Services are not proxied, so they need no ports.
    if !is_headless(spec) && text(spec, "type") != "ExternalName" {
        errors.require_items(spec, SPEC, "ports", "");
    }
    validate_type_specific_fields(&mut errors, spec);
    validate_service_ports(&mut errors, spec);
    errors.0.extend(metadata::validate_labels(spec.get("selector"), "spec.selector"));

    errors.one_of(spec, SPEC, "sessionAffinity", &["ClientIP", "None"]);
    validate_affinity_timeout(&mut errors, spec);

    validate_cluster_ips(&mut errors, spec);
    for (path, address) in each(spec, SPEC, "externalIPs") {
        validate_non_special_ip(&mut errors, address.as_str().unwrap_or_default(), &path);
    }

    errors.one_of(spec, SPEC, "type", TYPES);
    validate_node_ports(&mut errors, spec);
    validate_unique_ports(&mut errors, spec);
    validate_load_balancer_fields(&mut errors, spec);

    validate_topology_annotations(&mut errors, annotations);
    validate_source_ranges_annotation(&mut errors, annotations, spec);

    validate_external_traffic_policy(&mut errors, spec);
    errors.one_of_if_set(spec, SPEC, "internalTrafficPolicy", TRAFFIC_POLICIES);
    errors.one_of_if_set(spec, SPEC, "trafficDistribution", TRAFFIC_DISTRIBUTIONS);
    errors.0
}

fn is_headless(spec: &Value) -> bool {
    text(spec, "clusterIP") == "None"
}

/// Whether a field is present and not an empty list.
fn is_set(spec: &Value, key: &str) -> bool {
    spec.get(key).is_some_and(|value| !value.as_array().is_some_and(Vec::is_empty))
}

/// Validates that the topology mode annotation agrees with the deprecated one that it replaces.
fn validate_topology_annotations(errors: &mut ErrorList, annotations: &Value) {
    const MODE: &str = "service.kubernetes.io/topology-mode";
    const HINTS: &str = "service.kubernetes.io/topology-aware-hints";
    if has(annotations, MODE) && has(annotations, HINTS) && annotations[MODE] != annotations[HINTS] {
        let path = FieldPath::new("metadata.annotations").key(MODE);
        let detail = format!("must match annotations[{HINTS}] when both are specified");
        errors.add(FieldError::invalid(path, text(annotations, MODE), detail));
    }
}

/// Validates the annotation that stands in for an empty `loadBalancerSourceRanges`.
fn validate_source_ranges_annotation(errors: &mut ErrorList, annotations: &Value, spec: &Value) {
    const RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
    if !has(annotations, RANGES) || !items(spec, "loadBalancerSourceRanges").is_empty() {
        return;
    }

    let path = FieldPath::new("metadata.annotations").key(RANGES);
    if !is_load_balancer(spec) {
        errors.add(FieldError::forbidden(path, ONLY_LOAD_BALANCER));
    }

    let ranges = text(annotations, RANGES).trim();
    if ranges.is_empty() {
        return;
    }
    for range in ranges.split(',').map(str::trim) {
        errors.add_invalid(&path, range, formats::cidr(range));
    }
}

/// Validates the fields that only a `LoadBalancer` Service may set.
fn validate_load_balancer_fields(errors: &mut ErrorList, spec: &Value) {
    // Upstream's errors capitalize the name of this field.
    let ranges_path = SPEC.child("LoadBalancerSourceRanges");

    if !is_load_balancer(spec) {
        if is_set(spec, "loadBalancerSourceRanges") {
            errors.add(FieldError::forbidden(ranges_path, ONLY_LOAD_BALANCER));
        }
        for key in ["allocateLoadBalancerNodePorts", "loadBalancerClass"] {
            if is_set(spec, key) {
                errors.add(FieldError::forbidden(SPEC.child(key), ONLY_LOAD_BALANCER));
            }
        }
    }

    for (index, range) in items(spec, "loadBalancerSourceRanges").iter().enumerate() {
        let range = range.as_str().unwrap_or_default().trim();
        errors.add_invalid(&ranges_path.index(index), range, formats::cidr(range));
    }
    if has(spec, "loadBalancerClass") && is_load_balancer(spec) {
        errors.check_format(SPEC, "loadBalancerClass", text(spec, "loadBalancerClass"), names::label_key);
    }
}

/// Validates `externalTrafficPolicy` and `healthCheckNodePort`. The port may be unset, because it is
/// allocated after validation.
fn validate_external_traffic_policy(errors: &mut ErrorList, spec: &Value) {
    let policy = text(spec, "externalTrafficPolicy");
    if needs_external_traffic_policy(spec) {
        errors.one_of(spec, SPEC, "externalTrafficPolicy", TRAFFIC_POLICIES);
    } else if !policy.is_empty() {
        let detail = "may only be set for externally-accessible services";
        errors.add(FieldError::invalid("spec.externalTrafficPolicy", policy, detail));
    }

    let Some(port) = number(spec, HEALTH_CHECK).filter(|port| *port != 0) else { return };
    if needs_health_check_node_port(spec) {
        errors.check_port(SPEC, HEALTH_CHECK, port);
    } else {
        let detail = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
        errors.invalid(&SPEC.child(HEALTH_CHECK), port, detail);
    }
}

fn validate_type_specific_fields(errors: &mut ErrorList, spec: &Value) {
    let ty = text(spec, "type");
    match ty {
        "LoadBalancer" | "NodePort" if is_headless(spec) => {
            let detail = format!("may not be set to 'None' for {ty} services");
            errors.add(FieldError::invalid("spec.clusterIPs[0]", "None", detail));
        }
        "ExternalName" => validate_external_name_service(errors, spec),
        _ => {}
    }
}

fn validate_external_name_service(errors: &mut ErrorList, spec: &Value) {
    for key in ["clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
        if is_set(spec, key) {
            errors.add(FieldError::forbidden(SPEC.child(key), "may not be set for ExternalName services"));
        }
    }

    // A trailing dot marks the name as fully qualified.
    errors
        .required_format(spec, SPEC, "externalName", |name| names::dns1123_subdomain(name.trim_suffix('.')));
}

fn validate_service_ports(errors: &mut ErrorList, spec: &Value) {
    let requires_names = items(spec, "ports").len() > 1;
    let mut seen = BTreeSet::new();
    for (path, port) in each(spec, SPEC, "ports") {
        let name = text(port, "name");
        if !name.is_empty() {
            errors.check_format(&path, "name", name, names::dns1123_label);
            if !seen.insert(name) {
                errors.add(FieldError::duplicate(path.child("name"), name));
            }
        } else if requires_names {
            errors.add(FieldError::required(path.child("name"), ""));
        }

        errors.check_port(&path, "port", number(port, "port").unwrap_or_default());
        errors.one_of(port, &path, "protocol", PROTOCOLS);
        errors.check_port_or_name(&port["targetPort"], &path.child("targetPort"));
        if has(port, "appProtocol") {
            errors.check_format(&path, "appProtocol", text(port, "appProtocol"), names::label_key);
        }
    }
}

fn validate_affinity_timeout(errors: &mut ErrorList, spec: &Value) {
    if let Some(timeout) = spec.at("/sessionAffinityConfig/clientIP/timeoutSeconds").and_then(Value::as_i64)
        && !(1..=MAX_AFFINITY_SECONDS).contains(&timeout)
    {
        let detail = format!("must be greater than 0 and less than {MAX_AFFINITY_SECONDS}");
        errors.add(FieldError::invalid(
            "spec.sessionAffinityConfig.clientIP.timeoutSeconds",
            timeout,
            detail,
        ));
    }
}

/// Validates cluster IPs: `clusterIP` must be the first of `clusterIPs`, which holds up to two IPs or only `None`.
fn validate_cluster_ips(errors: &mut ErrorList, spec: &Value) {
    if !needs_cluster_ip(spec) {
        return;
    }

    let list = items(spec, "clusterIPs");
    let list_path = &SPEC.child("clusterIPs");
    if let Some(first) = list.first().and_then(Value::as_str) {
        let primary = text(spec, "clusterIP");
        if primary.is_empty() {
            errors.invalid(list_path, list, "must be empty when `clusterIP` is not specified");
        } else if first != primary {
            errors.invalid(list_path, list, "first value must match `clusterIP`");
        }
        if first == "None" && list.len() > 1 {
            errors.invalid(list_path, list, "'None' must be the first and only value");
        }
    }
    if list.len() > 2 {
        errors.invalid(list_path, list, "may only hold up to 2 values");
    }

    validate_ip_families(errors, spec);

    for (path, address) in each(spec, SPEC, "clusterIPs") {
        if address != "None" {
            errors.add_invalid(&path, address, formats::ip(address.as_str().unwrap_or_default()));
        }
    }
}

fn validate_ip_families(errors: &mut ErrorList, spec: &Value) {
    let mut seen = BTreeSet::new();
    for (path, family) in each(spec, SPEC, "ipFamilies") {
        let family = family.as_str().unwrap_or_default();
        errors.check_supported(&path, family, &["IPv4", "IPv6"]);
        if !seen.insert(family) {
            errors.add(FieldError::duplicate(path, family));
        }
    }
    errors.one_of_if_set(spec, SPEC, "ipFamilyPolicy", IP_FAMILY_POLICIES);
}

fn validate_node_ports(errors: &mut ErrorList, spec: &Value) {
    let mut seen = BTreeSet::new();
    for (path, port) in each(spec, SPEC, "ports") {
        let node_port = number(port, "nodePort").unwrap_or_default();
        if node_port == 0 {
            continue;
        }

        let path = path.child("nodePort");
        if text(spec, "type") == "ClusterIP" {
            errors.add(FieldError::forbidden(path, "may not be used when `type` is 'ClusterIP'"));
        }
        if !seen.insert((text(port, "protocol"), node_port)) {
            errors.add(FieldError::duplicate(path, node_port));
        }
    }
}

/// Validates that no two ports have the same protocol and number.
fn validate_unique_ports(errors: &mut ErrorList, spec: &Value) {
    let mut seen = BTreeSet::new();
    for (path, port) in each(spec, SPEC, "ports") {
        let protocol = text(port, "protocol");
        let port_number = number(port, "port").unwrap_or_default();
        if !seen.insert((protocol, port_number)) {
            // Upstream shows its Go struct. That goes into the detail as text, to keep the order of the fields.
            let detail = format!(
                r#"{{"Name":"","Protocol":{protocol:?},"AppProtocol":null,"Port":{port_number},"TargetPort":0,"NodePort":0}}"#
            );
            errors.0.push(FieldError { value: None, detail, ..FieldError::duplicate(path, "") });
        }
    }
}

/// Validates a Service update. The primary cluster IP and IP family, `loadBalancerClass` and
/// `healthCheckNodePort` are immutable while the Service needs them.
fn validate_service_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    let new_spec = &new["spec"];
    let old_spec = &old["spec"];

    if needs_cluster_ip(new_spec) && needs_cluster_ip(old_spec) {
        validate_cluster_ip_update(&mut errors, new_spec, old_spec);
    }

    if is_load_balancer(new_spec)
        && is_load_balancer(old_spec)
        && new_spec.get("loadBalancerClass") != old_spec.get("loadBalancerClass")
    {
        let path = &SPEC.child("loadBalancerClass");
        errors.invalid(path, &new_spec["loadBalancerClass"], "may not change once set");
    }

    if needs_health_check_node_port(new_spec)
        && needs_health_check_node_port(old_spec)
        && let Some(old_port) = old_spec.get(HEALTH_CHECK)
        && new_spec.get(HEALTH_CHECK) != Some(old_port)
    {
        errors.add(FieldError::forbidden(SPEC.child(HEALTH_CHECK), "field is immutable"));
    }
    errors.0
}

fn validate_cluster_ip_update(errors: &mut ErrorList, new_spec: &Value, old_spec: &Value) {
    let old_ip = text(old_spec, "clusterIP");
    if !old_ip.is_empty() && text(new_spec, "clusterIP") != old_ip {
        errors.invalid(
            &SPEC.child("clusterIPs").index(0),
            &new_spec["clusterIPs"],
            "may not change once set",
        );
    }

    // A headless Service has no address that would tie it to an IP family.
    if !is_headless(old_spec)
        && let Some(new_family) = items(new_spec, "ipFamilies").first()
        && let Some(old_family) = items(old_spec, "ipFamilies").first()
        && new_family != old_family
    {
        errors.invalid(
            &SPEC.child("ipFamilies").index(0),
            &new_spec["ipFamilies"],
            "may not change once set",
        );
    }
}
