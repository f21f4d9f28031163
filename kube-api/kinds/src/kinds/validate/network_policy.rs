//! Network policies.

use ipnet::IpNet;
use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{Must, Supported, With};
use super::{Errors, Line, Path, each, formats, label_selector, number, text};

pub(super) const NETWORK_POLICY: &[Line] = &[
    ("spec.podSelector", With(label_selector)),
    ("spec.ingress[].ports[]", With(policy_port)),
    ("spec.ingress[].from[]", With(peer)),
    ("spec.egress[].ports[]", With(policy_port)),
    ("spec.egress[].to[]", With(peer)),
    ("spec.policyTypes", Must(|types| types[2].is_null(), "may not specify more than two policyTypes")),
    ("spec.policyTypes[]", Supported(&["Ingress", "Egress"])),
];

fn policy_port(errors: &mut Errors, port: &Value, path: &Path<'_>) {
    errors.one_of_if_given(port, path, "protocol", &["TCP", "UDP", "SCTP"]);
    let (first, last) = (port.get("port"), number(port, "endPort"));
    let end = path.to("endPort");
    if let Some(first) = first {
        errors.port_or_name(first, &path.to("port"));
    }
    let Some(last) = last else { return };
    let detail = match first {
        None => "may not be specified when `port` is not specified",
        Some(Value::String(_)) => "may not be specified when `port` is non-numeric",
        Some(first) if first.as_i64().is_some_and(|first| last < first) => {
            errors.must(&end, first, false, "must be greater than or equal to `port`");
            return errors.port(path, "endPort", last);
        }
        Some(_) => return errors.port(path, "endPort", last),
    };
    errors.add(FieldError::invalid(end, last, detail));
}

fn peer(errors: &mut Errors, peer: &Value, path: &Path<'_>) {
    let selectors = ["podSelector", "namespaceSelector"];
    for key in selectors {
        if let Some(selector) = peer.get(key) {
            label_selector(errors, selector, &path.to(key));
        }
    }
    let selects = selectors.iter().any(|key| peer.get(*key).is_some());
    match peer.get("ipBlock") {
        Some(block) => {
            ip_block(errors, block, &path.to("ipBlock"));
            if selects {
                errors.add(FieldError::forbidden(path, "may not specify both ipBlock and another peer"));
            }
        }
        None if !selects => errors.add(FieldError::required(path, "must specify a peer")),
        None => {}
    }
}

fn ip_block(errors: &mut Errors, block: &Value, path: &Path<'_>) {
    if !errors.required(block, path, "cidr") {
        return;
    }
    let whole = text(block, "cidr");
    errors.format(path, "cidr", whole, formats::cidr);
    let Some(whole) = formats::range(whole) else { return };
    for (path, part) in each(block, path, "except") {
        let given = part.as_str().unwrap_or_default();
        errors.complaints(&path, part, formats::cidr(given));
        let smaller = |part: IpNet| whole.contains(&part.addr()) && part.prefix_len() > whole.prefix_len();
        if formats::range(given).is_some_and(|part| !smaller(part)) {
            errors.add(FieldError::invalid(path, given, "must be a strict subset of `cidr`"));
        }
    }
}
