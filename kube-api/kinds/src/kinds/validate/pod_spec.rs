//! The parts of a pod's specification that are about its node and its network.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{Text, With};
use super::{Checks, Errors, Path, Reach, each, formats, items, names, number, text};

const TOLERATION_EFFECTS: &[&str] = &["NoSchedule", "PreferNoSchedule", "NoExecute"];

static DNS: LazyLock<Checks> = LazyLock::new(|| {
    Checks::new(&[
        ("nameservers[]", Text(formats::ip)),
        ("searches[]", Text(formats::search_domain)),
        ("options[]", With(dns_option)),
    ])
});

/// No two containers take the same port of the node.
pub(super) fn host_ports(errors: &mut Errors, containers: &[Value], path: &Path<'_>) {
    let mut taken = BTreeSet::new();
    for (at, container) in containers.iter().enumerate() {
        for (place, port) in items(container, "ports").iter().enumerate() {
            let Some(host) = number(port, "hostPort").filter(|p| *p != 0) else { continue };
            let key = (text(port, "protocol"), text(port, "hostIP"), host);
            if !taken.insert(key) {
                let key = format!("{}/{}/{host}", key.0, key.1);
                errors.add(FieldError::duplicate(format!("{path}[{at}].ports[{place}].hostPort"), key));
            }
        }
    }
}

/// In the node's network a container's port is the node's; in a template it may be left out.
pub(super) fn ports_on_host(errors: &mut Errors, spec: &Value, path: &Path<'_>, is_pod: bool) {
    if spec.field("hostNetwork") != Some(&Value::Bool(true)) {
        return;
    }
    for (path, container) in each(spec, path, "containers") {
        for (path, port) in each(container, &path, "ports") {
            let host = number(port, "hostPort").unwrap_or_default();
            if (is_pod || host != 0) && number(port, "containerPort") != Some(host) {
                let detail = "must match `containerPort` when `hostNetwork` is true";
                errors.add(FieldError::invalid(path.to("hostPort"), host, detail));
            }
        }
    }
}

pub(super) fn gates(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    for (path, gate) in each(spec, path, "readinessGates") {
        errors.format(&path, "conditionType", text(gate, "conditionType"), names::label_key);
    }
    let mut seen = BTreeSet::new();
    for (path, gate) in each(spec, path, "schedulingGates") {
        let name = text(gate, "name");
        errors.complaints(&path, name, names::label_key(name));
        if !seen.insert(name) {
            errors.add(FieldError::duplicate(path, name));
        }
    }
}

pub(super) fn tolerations(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    for (path, toleration) in each(spec, path, "tolerations") {
        let (key, operator, value) =
            (text(toleration, "key"), text(toleration, "operator"), text(toleration, "value"));
        if !key.is_empty() {
            errors.complaints(&path.to("key"), key, names::label_key(key));
        } else if operator != "Exists" {
            let detail =
                "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
            errors.add(FieldError::invalid(path.to("operator"), operator, detail));
        }
        let operators = &["Equal", "Exists"];
        match operator {
            "" | "Equal" => {
                errors.complaints(&path.to("operator"), value, names::label_value(value));
            }
            "Exists" if !value.is_empty() => {
                let detail = "value must be empty when `operator` is 'Exists'";
                errors.add(FieldError::invalid(path.to("operator"), value, detail));
            }
            "Exists" => {}
            other => errors.add(FieldError::not_supported(path.to("operator"), other, operators)),
        }
        let effect = text(toleration, "effect");
        if toleration.field("tolerationSeconds").is_some() && effect != "NoExecute" {
            let detail = "effect must be 'NoExecute' when `tolerationSeconds` is set";
            errors.add(FieldError::invalid(path.to("effect"), effect, detail));
        }
        errors.one_of_if_given(toleration, &path, "effect", TOLERATION_EFFECTS);
    }
}

pub(super) fn dns_config(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    const MOST: [(&str, usize, &str); 2] =
        [("nameservers", 3, "nameservers"), ("searches", 32, "search paths")];
    const MOST_CHARACTERS: usize = 2048;
    let none = text(spec, "dnsPolicy") == "None";
    let Some(config) = spec.field("dnsConfig") else {
        if none {
            let detail = "must provide `dnsConfig` when `dnsPolicy` is None";
            errors.add(FieldError::required(path.to("dnsConfig"), detail));
        }
        return;
    };
    let path = path.to("dnsConfig");
    if none && items(config, "nameservers").is_empty() {
        let detail = "must provide at least one DNS nameserver when `dnsPolicy` is None";
        return errors.add(FieldError::required(path.to("nameservers"), detail));
    }
    for (list, most, called) in MOST {
        if items(config, list).len() > most {
            let detail = format!("must not have more than {most} {called}");
            errors.add(FieldError::invalid(path.to(list), config[list].clone(), detail));
        }
    }
    let length: usize = items(config, "searches").iter().map(|s| s.as_str().map_or(0, str::len) + 1).sum();
    if length > MOST_CHARACTERS + 1 {
        let detail = format!(
            "must not have more than {MOST_CHARACTERS} characters (including spaces) in the search list"
        );
        errors.add(FieldError::invalid(path.to("searches"), config["searches"].clone(), detail));
    }
    DNS.apply(errors, config, &path);
}

fn dns_option(errors: &mut Errors, option: &Value, path: &Path<'_>) {
    if text(option, "name").is_empty() {
        errors.add(FieldError::required(path, "must not be empty"));
    }
}
