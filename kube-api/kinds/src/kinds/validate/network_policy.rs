//! Validates NetworkPolicies.

use ipnet::IpNet;
use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::FieldConstraint::{Satisfies, Supported, With};
use super::{ErrorList, FieldPath, FieldRule, each, formats, label_selector, number, text};

pub(super) const NETWORK_POLICY: &[FieldRule] = &[
    ("spec.podSelector", With(label_selector)),
    ("spec.ingress[].ports[]", With(validate_port)),
    ("spec.ingress[].from[]", With(validate_peer)),
    ("spec.egress[].ports[]", With(validate_port)),
    ("spec.egress[].to[]", With(validate_peer)),
    ("spec.policyTypes", Satisfies(has_at_most_two_items, "may not specify more than two policyTypes")),
    ("spec.policyTypes[]", Supported(&["Ingress", "Egress"])),
];

fn has_at_most_two_items(list: &Value) -> bool {
    list.as_array().is_none_or(|items| items.len() <= 2)
}

/// Validates a port, or a range from a numeric `port` to `endPort`.
fn validate_port(errors: &mut ErrorList, port: &Value, path: &FieldPath<'_>) {
    errors.one_of_if_set(port, path, "protocol", &["TCP", "UDP", "SCTP"]);
    let start = port.get("port");
    if let Some(start) = start {
        errors.check_port_or_name(start, &path.child("port"));
    }

    let Some(end) = number(port, "endPort") else { return };
    let end_path = &path.child("endPort");
    match start {
        None => errors.invalid(end_path, end, "may not be specified when `port` is not specified"),
        Some(Value::String(_)) => {
            errors.invalid(end_path, end, "may not be specified when `port` is non-numeric")
        }
        Some(start) => {
            if start.as_i64().is_some_and(|start| end < start) {
                errors.invalid(end_path, start, "must be greater than or equal to `port`");
            }
            errors.check_port(path, "endPort", end);
        }
    }
}

/// Validates a peer, which has either selectors or an `ipBlock`.
fn validate_peer(errors: &mut ErrorList, peer: &Value, path: &FieldPath<'_>) {
    let mut has_selector = false;
    for key in ["podSelector", "namespaceSelector"] {
        if let Some(selector) = peer.get(key) {
            has_selector = true;
            label_selector(errors, selector, &path.child(key));
        }
    }

    if let Some(block) = peer.get("ipBlock") {
        validate_ip_block(errors, block, &path.child("ipBlock"));
        if has_selector {
            errors.add(FieldError::forbidden(path, "may not specify both ipBlock and another peer"));
        }
    } else if !has_selector {
        errors.add(FieldError::required(path, "must specify a peer"));
    }
}

fn validate_ip_block(errors: &mut ErrorList, block: &Value, path: &FieldPath<'_>) {
    errors.required_format(block, path, "cidr", formats::cidr);
    let Some(cidr) = formats::parse_cidr(text(block, "cidr")) else { return };

    for (path, except) in each(block, path, "except") {
        let given = except.as_str().unwrap_or_default();
        match formats::parse_cidr(given) {
            Some(range) if is_strict_subset(range, cidr) => {}
            Some(_) => errors.invalid(&path, given, "must be a strict subset of `cidr`"),
            None => errors.add_invalid(&path, except, formats::cidr(given)),
        }
    }
}

fn is_strict_subset(inner: IpNet, outer: IpNet) -> bool {
    outer.contains(&inner.addr()) && inner.prefix_len() > outer.prefix_len()
}
