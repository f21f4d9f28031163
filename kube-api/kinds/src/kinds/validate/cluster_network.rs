//! Validates IPAddresses, ServiceCIDRs and APIServices.

use std::net::IpAddr;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::FieldConstraint::{Format, Immutable, Required, Update, With};
use super::{
    ErrorList, FieldPath, FieldRule, JsonLookupExt, SPEC, formats, is_true, items, names, number, text,
};

/// The limits of an APIService's `groupPriorityMinimum` and `versionPriority`.
const MAX_GROUP_PRIORITY: i64 = 20_000;
const MAX_VERSION_PRIORITY: i64 = 1_000;

pub(super) const IP_ADDRESS: &[FieldRule] = &[
    ("metadata.name", Format(canonical_ip_errors)),
    ("spec!.parentRef", Required("")),
    ("spec!.parentRef.group", Format(names::dns1123_subdomain)),
    ("spec!.parentRef.resource", Required("")),
    ("spec!.parentRef.resource", Format(formats::path_segment)),
    ("spec!.parentRef.name", Required("")),
    ("spec!.parentRef.name", Format(formats::path_segment)),
    ("spec!.parentRef.namespace", Format(formats::path_segment)),
    ("spec.parentRef", Immutable),
];

pub(super) const SERVICE_CIDR: &[FieldRule] = &[
    ("spec!.cidrs", Required("at least one CIDR required")),
    ("spec!", With(validate_cidrs)),
    ("", Update(validate_cidrs_update)),
];

pub(super) const API_SERVICE: &[FieldRule] = &[("", With(validate_api_service))];

/// Validates that `text` is an IP address in canonical form.
fn canonical_ip_errors(text: &str) -> Vec<String> {
    let Some(address) = formats::parse_ip(text) else { return formats::ip(text) };

    // Leading zeros are the only thing that `parse_ip` accepts and the standard parser rejects.
    if text.parse::<IpAddr>().is_err() {
        return vec!["must not have leading 0s".to_owned()];
    }
    if formats::is_ipv4_mapped(address) {
        return vec!["must not be an IPv4-mapped IPv6 address".to_owned()];
    }
    canonical_form_errors(text, &address.to_string())
}

/// Validates that `text` is a network in canonical CIDR form.
fn canonical_cidr_errors(text: &str) -> Vec<String> {
    let Some(range) = formats::parse_cidr(text) else { return formats::cidr(text) };

    if text.split_once('/').is_some_and(|(address, _)| address.parse::<IpAddr>().is_err()) {
        return vec!["must not have leading 0s in IP or prefix length".to_owned()];
    }
    if formats::is_ipv4_mapped(range.addr()) {
        return vec!["must not have an IPv4-mapped IPv6 address".to_owned()];
    }
    if range.addr() != range.network() {
        return vec!["must not have bits set beyond the prefix length".to_owned()];
    }
    canonical_form_errors(text, &range.to_string())
}

fn canonical_form_errors(text: &str, canonical: &str) -> Vec<String> {
    if text == canonical { Vec::new() } else { vec![format!("must be in canonical form ({canonical:?})")] }
}

/// Validates a ServiceCIDR's `cidrs`: one CIDR, or one of each IP family.
fn validate_cidrs(errors: &mut ErrorList, spec: &Value, _: &FieldPath<'_>) {
    let path = &SPEC.child("cidrs");
    let list = items(spec, "cidrs");
    if list.len() > 2 {
        errors.invalid(path, spec, "may only hold up to 2 values");
        return;
    }

    for (index, range) in list.iter().enumerate() {
        let messages = canonical_cidr_errors(range.as_str().unwrap_or_default());
        errors.add_invalid(&path.index(index), range, messages);
    }

    let ranges: Vec<_> = list.iter().filter_map(Value::as_str).filter_map(formats::parse_cidr).collect();
    if let [first, second] = ranges.as_slice()
        && first.addr().is_ipv4() == second.addr().is_ipv4()
    {
        let detail =
            "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
        errors.add(FieldError::invalid(path, list.to_vec(), detail));
    }
}

/// Validates a ServiceCIDR update: existing CIDRs are immutable, but one of the other IP family may be added.
fn validate_cidrs_update(new: &Value, old: &Value) -> Vec<FieldError> {
    const IMMUTABLE: &str = "field is immutable";
    let new_cidrs = items(&new["spec"], "cidrs");
    let old_cidrs = items(&old["spec"], "cidrs");

    let becomes_dual_stack = old_cidrs.len() == 1 && new_cidrs.len() == 2;
    if new_cidrs.len() != old_cidrs.len() && !becomes_dual_stack {
        return vec![FieldError::invalid("spec.cidrs", new_cidrs.to_vec(), IMMUTABLE)];
    }

    let mut errors = Vec::new();
    for (index, (new_cidr, old_cidr)) in new_cidrs.iter().zip(old_cidrs).enumerate() {
        if new_cidr != old_cidr {
            errors.push(FieldError::invalid(format!("spec.cidrs[{index}]"), new_cidr.clone(), IMMUTABLE));
        }
    }
    errors
}

/// Validates an APIService, which is either local or backed by a Service.
fn validate_api_service(errors: &mut ErrorList, object: &Value, _: &FieldPath<'_>) {
    let name = object.at("/metadata/name").and_then(Value::as_str).unwrap_or_default();
    let spec = object.get("spec").unwrap_or(&Value::Null);
    let group = text(spec, "group");
    let version = text(spec, "version");
    let expected = format!("{version}.{group}");
    if name != expected {
        let detail = format!("must be `spec.version+\".\"+spec.group`: {expected:?}");
        errors.add(FieldError::invalid("metadata.name", name, detail));
    }
    if group.is_empty() && version != "v1" {
        let detail = "only v1 may have an empty group and it better be legacy kube";
        errors.add(FieldError::required("spec.group", detail));
    } else if !group.is_empty() {
        errors.check_format(SPEC, "group", group, names::dns1123_subdomain);
    }
    errors.check_format(SPEC, "version", version, names::dns1035_label);

    validate_priority(errors, spec, "groupPriorityMinimum", MAX_GROUP_PRIORITY);
    validate_priority(errors, spec, "versionPriority", MAX_VERSION_PRIORITY);
    validate_service_and_tls(errors, spec);
}

fn validate_priority(errors: &mut ErrorList, spec: &Value, key: &str, max: i64) {
    let priority = number(spec, key).unwrap_or_default();
    if !(1..=max).contains(&priority) {
        errors.invalid(&SPEC.child(key), priority, &format!("must be positive and less than {max}"));
    }
}

fn validate_service_and_tls(errors: &mut ErrorList, spec: &Value) {
    let bundle = text(spec, "caBundle");
    let skips_tls_verify = is_true(spec, "insecureSkipTLSVerify");

    let Some(service) = spec.get("service") else {
        if !bundle.is_empty() {
            // The error shows the size of the bundle, and base64 encodes three bytes as four characters.
            let size = format!("{} bytes", bundle.len() / 4 * 3);
            errors.invalid(&SPEC.child("caBundle"), size, "local APIServices may not have a caBundle");
        }
        if skips_tls_verify {
            let detail = "local APIServices may not have insecureSkipTLSVerify";
            errors.add(FieldError::invalid("spec.insecureSkipTLSVerify", true, detail));
        }
        return;
    };
    errors.required(service, &FieldPath::new("spec.service"), "namespace");
    errors.required(service, &FieldPath::new("spec.service"), "name");
    let port = number(service, "port").unwrap_or_default();
    let messages = names::port_number(port);
    if !messages.is_empty() {
        let detail = format!("port is not valid: {}", messages.join(", "));
        errors.add(FieldError::invalid("spec.service.port", port, detail));
    }
    if skips_tls_verify && !bundle.is_empty() {
        let detail = "may not be true if caBundle is present";
        errors.add(FieldError::invalid("spec.insecureSkipTLSVerify", true, detail));
    }
}
