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
            let host_port = number(port, "hostPort").unwrap_or_default();
            if host_port == 0 {
                continue;
            }

            let protocol = text(port, "protocol");
            let host_ip = text(port, "hostIP");
            if !taken.insert((protocol, host_ip, host_port)) {
                let path = format!("{path}[{container_index}].ports[{port_index}].hostPort");
                errors.add(FieldError::duplicate(path, format!("{protocol}/{host_ip}/{host_port}")));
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
        validate_toleration(errors, toleration, &path);
    }
}

fn validate_toleration(errors: &mut ErrorList, toleration: &Value, path: &FieldPath<'_>) {
    let key = text(toleration, "key");
    let operator = text(toleration, "operator");
    let operator_path = &path.child("operator");
    if !key.is_empty() {
        errors.check_format(path, "key", key, names::label_key);
    } else if operator != "Exists" {
        let detail =
            "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
        errors.invalid(operator_path, operator, detail);
    }

    // An empty operator means `Equal`. As upstream, errors about the value have the operator's path.
    let value = text(toleration, "value");
    match operator {
        "" | "Equal" => errors.add_invalid(operator_path, value, names::label_value(value)),
        "Exists" => {
            let detail = "value must be empty when `operator` is 'Exists'";
            errors.ensure(operator_path, value, value.is_empty(), detail);
        }
        other => errors.add(FieldError::not_supported(operator_path, other, &["Equal", "Exists"])),
    }

    // `tolerationSeconds` delays an eviction, and only `NoExecute` evicts.
    let effect = text(toleration, "effect");
    if toleration.field("tolerationSeconds").is_some() && effect != "NoExecute" {
        let detail = "effect must be 'NoExecute' when `tolerationSeconds` is set";
        errors.invalid(&path.child("effect"), effect, detail);
    }
    errors.one_of_if_set(toleration, path, "effect", TOLERATION_EFFECTS);
}

pub(super) fn validate_dns_config(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    const MAX_NAMESERVERS: usize = 3;
    const MAX_SEARCH_PATHS: usize = 32;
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

    let nameservers = items(config, "nameservers");
    if is_policy_none && nameservers.is_empty() {
        let detail = "must provide at least one DNS nameserver when `dnsPolicy` is None";
        errors.add(FieldError::required(path.child("nameservers"), detail));
        return;
    }
    if nameservers.len() > MAX_NAMESERVERS {
        let detail = format!("must not have more than {MAX_NAMESERVERS} nameservers");
        errors.invalid(&path.child("nameservers"), nameservers, &detail);
    }

    let searches = items(config, "searches");
    if searches.len() > MAX_SEARCH_PATHS {
        let detail = format!("must not have more than {MAX_SEARCH_PATHS} search paths");
        errors.invalid(&path.child("searches"), searches, &detail);
    }
    let domain_chars: usize = searches.iter().filter_map(Value::as_str).map(str::len).sum();
    let spaces = searches.len().saturating_sub(1);
    if domain_chars + spaces > MAX_SEARCH_LIST_CHARS {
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
