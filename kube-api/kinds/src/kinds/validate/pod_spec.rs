//! Validates the node and network fields of a `PodSpec`: host ports, gates, tolerations and DNS.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::FieldConstraint::{StrictFormat, With};
use super::{
    CompiledFieldRules, ErrorList, FieldPath, JsonLookupExt, each, formats, items, names, number, text,
};

const TOLERATION_EFFECTS: &[&str] = &["NoSchedule", "PreferNoSchedule", "NoExecute"];

static DNS: LazyLock<CompiledFieldRules> = LazyLock::new(|| {
    CompiledFieldRules::new(&[
        ("nameservers[]", StrictFormat(formats::ip)),
        ("searches[]", StrictFormat(formats::search_domain)),
        ("options[]", With(validate_dns_option)),
    ])
});

/// Rejects a `hostPort` that is used twice with the same protocol and `hostIP`.
pub(super) fn validate_host_ports(errors: &mut ErrorList, containers: &[Value], path: &FieldPath<'_>) {
    let mut taken = BTreeSet::new();
    for (container_index, container) in containers.iter().enumerate() {
        for (port_index, port) in items(container, "ports").iter().enumerate() {
            let Some(host) = number(port, "hostPort").filter(|p| *p != 0) else { continue };
            let key = (text(port, "protocol"), text(port, "hostIP"), host);
            if !taken.insert(key) {
                let key = format!("{}/{}/{host}", key.0, key.1);
                errors.add(FieldError::duplicate(
                    format!("{path}[{container_index}].ports[{port_index}].hostPort"),
                    key,
                ));
            }
        }
    }
}

/// With `hostNetwork`, `hostPort` must equal `containerPort`. A pod template may omit `hostPort`.
pub(super) fn validate_host_network_ports(
    errors: &mut ErrorList,
    spec: &Value,
    path: &FieldPath<'_>,
    is_pod: bool,
) {
    if spec.field("hostNetwork") != Some(&Value::Bool(true)) {
        return;
    }
    for (path, container) in each(spec, path, "containers") {
        for (path, port) in each(container, &path, "ports") {
            let host = number(port, "hostPort").unwrap_or_default();
            if (is_pod || host != 0) && number(port, "containerPort") != Some(host) {
                let detail = "must match `containerPort` when `hostNetwork` is true";
                errors.add(FieldError::invalid(path.child("hostPort"), host, detail));
            }
        }
    }
}

pub(super) fn validate_pod_gates(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    for (path, gate) in each(spec, path, "readinessGates") {
        errors.check_format(&path, "conditionType", text(gate, "conditionType"), names::label_key);
    }
    let mut seen = BTreeSet::new();
    for (path, gate) in each(spec, path, "schedulingGates") {
        let name = text(gate, "name");
        errors.add_invalid(&path, name, names::label_key(name));
        if !seen.insert(name) {
            errors.add(FieldError::duplicate(path, name));
        }
    }
}

pub(super) fn validate_tolerations(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    for (path, toleration) in each(spec, path, "tolerations") {
        let key = text(toleration, "key");
        let operator = text(toleration, "operator");
        let value = text(toleration, "value");
        if !key.is_empty() {
            errors.add_invalid(&path.child("key"), key, names::label_key(key));
        } else if operator != "Exists" {
            let detail =
                "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
            errors.add(FieldError::invalid(path.child("operator"), operator, detail));
        }
        let operators = &["Equal", "Exists"];
        match operator {
            "" | "Equal" => {
                errors.add_invalid(&path.child("operator"), value, names::label_value(value));
            }
            "Exists" if !value.is_empty() => {
                let detail = "value must be empty when `operator` is 'Exists'";
                errors.add(FieldError::invalid(path.child("operator"), value, detail));
            }
            "Exists" => {}
            other => errors.add(FieldError::not_supported(path.child("operator"), other, operators)),
        }
        let effect = text(toleration, "effect");
        if toleration.field("tolerationSeconds").is_some() && effect != "NoExecute" {
            let detail = "effect must be 'NoExecute' when `tolerationSeconds` is set";
            errors.add(FieldError::invalid(path.child("effect"), effect, detail));
        }
        errors.one_of_if_set(toleration, &path, "effect", TOLERATION_EFFECTS);
    }
}

pub(super) fn validate_dns_config(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    const LIST_LIMITS: [(&str, usize, &str); 2] =
        [("nameservers", 3, "nameservers"), ("searches", 32, "search paths")];
    const MAX_SEARCH_LIST_CHARS: usize = 2048;
    let is_policy_none = text(spec, "dnsPolicy") == "None";
    let Some(config) = spec.field("dnsConfig") else {
        if is_policy_none {
            let detail = "must provide `dnsConfig` when `dnsPolicy` is None";
            errors.add(FieldError::required(path.child("dnsConfig"), detail));
        }
        return;
    };
    let path = path.child("dnsConfig");
    if is_policy_none && items(config, "nameservers").is_empty() {
        let detail = "must provide at least one DNS nameserver when `dnsPolicy` is None";
        return errors.add(FieldError::required(path.child("nameservers"), detail));
    }
    for (list, max, description) in LIST_LIMITS {
        if items(config, list).len() > max {
            let detail = format!("must not have more than {max} {description}");
            errors.add(FieldError::invalid(path.child(list), config[list].clone(), detail));
        }
    }
    let length: usize = items(config, "searches").iter().map(|s| s.as_str().map_or(0, str::len) + 1).sum();
    if length > MAX_SEARCH_LIST_CHARS + 1 {
        let detail = format!(
            "must not have more than {MAX_SEARCH_LIST_CHARS} characters (including spaces) in the search list"
        );
        errors.add(FieldError::invalid(path.child("searches"), config["searches"].clone(), detail));
    }
    DNS.apply(errors, config, &path);
}

fn validate_dns_option(errors: &mut ErrorList, option: &Value, path: &FieldPath<'_>) {
    if text(option, "name").is_empty() {
        errors.add(FieldError::required(path, "must not be empty"));
    }
}
