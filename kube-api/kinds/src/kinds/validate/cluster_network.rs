//! Validates IPAddresses, ServiceCIDRs and APIServices.

use std::net::IpAddr;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::FieldConstraint::{Format, Immutable, Required, Update, With};
use super::{
    ErrorList, FieldPath, FieldRule, JsonLookupExt, SPEC, formats, is_true, items, names, number, text,
};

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
    let mapped = matches!(address, IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some());
    let detail = match () {
        () if text.parse::<IpAddr>().is_err() => "must not have leading 0s".to_owned(),
        () if mapped => "must not be an IPv4-mapped IPv6 address".to_owned(),
        () if address.to_string() != text => format!("must be in canonical form ({:?})", address.to_string()),
        () => return Vec::new(),
    };
    vec![detail]
}

fn canonical_cidr_errors(text: &str) -> Vec<String> {
    let Some(range) = formats::parse_cidr(text) else { return formats::cidr(text) };
    let mapped = matches!(range.addr(), IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some());
    let detail = match () {
        () if text.split('/').next().is_some_and(|start| start.parse::<IpAddr>().is_err()) => {
            "must not have leading 0s in IP or prefix length".to_owned()
        }
        () if mapped => "must not have an IPv4-mapped IPv6 address".to_owned(),
        () if range.addr() != range.network() => "must not have bits set beyond the prefix length".to_owned(),
        () if range.to_string() != text => format!("must be in canonical form ({:?})", range.to_string()),
        () => return Vec::new(),
    };
    vec![detail]
}

/// Validates a ServiceCIDR's `cidrs`: one CIDR, or one of each IP family.
fn validate_cidrs(errors: &mut ErrorList, spec: &Value, _: &FieldPath<'_>) {
    let path = &SPEC.child("cidrs");
    let list = items(spec, "cidrs");
    if list.len() > 2 {
        return errors.add(FieldError::invalid(path, spec.clone(), "may only hold up to 2 values"));
    }
    for (at, range) in list.iter().enumerate() {
        let messages = canonical_cidr_errors(range.as_str().unwrap_or_default());
        errors.add_invalid(&path.index(at), range, messages);
    }
    let families =
        list.iter().filter_map(|range| Some(formats::parse_cidr(range.as_str()?)?.addr().is_ipv4()));
    if let [first, second] = families.collect::<Vec<_>>()[..]
        && first == second
    {
        let detail =
            "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
        errors.add(FieldError::invalid(path, list.to_vec(), detail));
    }
}

/// Validates a ServiceCIDR update: existing CIDRs are immutable, but one of the other IP family may be added.
fn validate_cidrs_update(new: &Value, old: &Value) -> Vec<FieldError> {
    const IMMUTABLE: &str = "field is immutable";
    let list = |object: &Value| -> Vec<Value> {
        object.at("/spec/cidrs").and_then(Value::as_array).cloned().unwrap_or_default()
    };
    let new_value = list(new);
    let old_value = list(old);
    if new_value.len() != old_value.len() && (old_value.len(), new_value.len()) != (1, 2) {
        return vec![FieldError::invalid("spec.cidrs", new_value, IMMUTABLE)];
    }
    let changed = new_value
        .iter()
        .zip(&old_value)
        .enumerate()
        .filter(|(_, (new_value, old_value))| new_value != old_value);
    changed
        .map(|(at, (new_value, _))| {
            FieldError::invalid(format!("spec.cidrs[{at}]"), new_value.clone(), IMMUTABLE)
        })
        .collect()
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
    for (key, max) in [("groupPriorityMinimum", 20_000), ("versionPriority", 1_000)] {
        let priority = number(spec, key).unwrap_or_default();
        if !(1..=max).contains(&priority) {
            let detail = format!("must be positive and less than {max}");
            errors.add(FieldError::invalid(format!("spec.{key}"), priority, detail));
        }
    }
    validate_service_and_tls(errors, spec);
}

fn validate_service_and_tls(errors: &mut ErrorList, spec: &Value) {
    let bundle = text(spec, "caBundle");
    let skips_tls_verify = is_true(spec, "insecureSkipTLSVerify");
    let Some(service) = spec.get("service") else {
        if !bundle.is_empty() {
            let value = format!("{} bytes", bundle.len() / 4 * 3);
            errors.add(FieldError::invalid(
                "spec.caBundle",
                value,
                "local APIServices may not have a caBundle",
            ));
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
