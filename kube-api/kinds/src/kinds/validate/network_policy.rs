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
    ("spec.policyTypes", Satisfies(|types| types[2].is_null(), "may not specify more than two policyTypes")),
    ("spec.policyTypes[]", Supported(&["Ingress", "Egress"])),
];

fn validate_port(errors: &mut ErrorList, port: &Value, path: &FieldPath<'_>) {
    errors.one_of_if_set(port, path, "protocol", &["TCP", "UDP", "SCTP"]);
    let first = port.get("port");
    let last = number(port, "endPort");
    let end = path.child("endPort");
    if let Some(first) = first {
        errors.check_port_or_name(first, &path.child("port"));
    }
    let Some(last) = last else { return };
    let detail = match first {
        None => "may not be specified when `port` is not specified",
        Some(Value::String(_)) => "may not be specified when `port` is non-numeric",
        Some(first) if first.as_i64().is_some_and(|first| last < first) => {
            errors.ensure(&end, first, false, "must be greater than or equal to `port`");
            return errors.check_port(path, "endPort", last);
        }
        Some(_) => return errors.check_port(path, "endPort", last),
    };
    errors.add(FieldError::invalid(end, last, detail));
}

fn validate_peer(errors: &mut ErrorList, peer: &Value, path: &FieldPath<'_>) {
    let selectors = ["podSelector", "namespaceSelector"];
    for key in selectors {
        if let Some(selector) = peer.get(key) {
            label_selector(errors, selector, &path.child(key));
        }
    }
    let selects = selectors.iter().any(|key| peer.get(*key).is_some());
    match peer.get("ipBlock") {
        Some(block) => {
            validate_ip_block(errors, block, &path.child("ipBlock"));
            if selects {
                errors.add(FieldError::forbidden(path, "may not specify both ipBlock and another peer"));
            }
        }
        None if !selects => errors.add(FieldError::required(path, "must specify a peer")),
        None => {}
    }
}

fn validate_ip_block(errors: &mut ErrorList, block: &Value, path: &FieldPath<'_>) {
    if !errors.required(block, path, "cidr") {
        return;
    }
    let cidr = text(block, "cidr");
    errors.check_format(path, "cidr", cidr, formats::cidr);
    let Some(cidr) = formats::parse_cidr(cidr) else { return };
    for (path, except) in each(block, path, "except") {
        let given = except.as_str().unwrap_or_default();
        errors.add_invalid(&path, except, formats::cidr(given));
        let smaller =
            |except: IpNet| cidr.contains(&except.addr()) && except.prefix_len() > cidr.prefix_len();
        if formats::parse_cidr(given).is_some_and(|except| !smaller(except)) {
            errors.add(FieldError::invalid(path, given, "must be a strict subset of `cidr`"));
        }
    }
}
