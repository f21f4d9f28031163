//! Addresses of services, and servers behind this one.

use std::net::IpAddr;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{Format, Immutable, Required, Update, With};
use super::{Errors, Line, Path, Reach, SPEC, formats, is_true, items, names, number, text};

pub(super) const ADDRESS: &[Line] = &[
    ("metadata.name", Format(strict_address)),
    ("spec!.parentRef", Required("")),
    ("spec!.parentRef.group", Format(names::dns1123_subdomain)),
    ("spec!.parentRef.resource", Required("")),
    ("spec!.parentRef.resource", Format(formats::path_segment)),
    ("spec!.parentRef.name", Required("")),
    ("spec!.parentRef.name", Format(formats::path_segment)),
    ("spec!.parentRef.namespace", Format(formats::path_segment)),
    ("spec.parentRef", Immutable),
];

pub(super) const RANGES: &[Line] = &[
    ("spec!.cidrs", Required("at least one CIDR required")),
    ("spec!", With(ranges)),
    ("", Update(ranges_update)),
];

pub(super) const API_SERVICE: &[Line] = &[("", With(api_service))];

/// An address in the one form that it is written in.
fn strict_address(text: &str) -> Vec<String> {
    let Some(address) = formats::address(text) else { return formats::ip(text) };
    let mapped = matches!(address, IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some());
    let detail = match () {
        () if text.parse::<IpAddr>().is_err() => "must not have leading 0s".to_owned(),
        () if mapped => "must not be an IPv4-mapped IPv6 address".to_owned(),
        () if address.to_string() != text => format!("must be in canonical form ({:?})", address.to_string()),
        () => return Vec::new(),
    };
    vec![detail]
}

fn strict_range(text: &str) -> Vec<String> {
    let Some(range) = formats::range(text) else { return formats::cidr(text) };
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

/// One range, or one of each family.
fn ranges(errors: &mut Errors, spec: &Value, _: &Path<'_>) {
    let (path, list) = (&SPEC.to("cidrs"), items(spec, "cidrs"));
    if list.len() > 2 {
        return errors.add(FieldError::invalid(path, spec.clone(), "may only hold up to 2 values"));
    }
    for (at, range) in list.iter().enumerate() {
        let complaints = strict_range(range.as_str().unwrap_or_default());
        errors.complaints(&path.item(at), range, complaints);
    }
    let families = list.iter().filter_map(|range| Some(formats::range(range.as_str()?)?.addr().is_ipv4()));
    if let [first, second] = families.collect::<Vec<_>>()[..]
        && first == second
    {
        let detail =
            "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
        errors.add(FieldError::invalid(path, list.to_vec(), detail));
    }
}

/// Ranges stay; one of the other family may come.
fn ranges_update(new: &Value, old: &Value) -> Vec<FieldError> {
    const IMMUTABLE: &str = "field is immutable";
    let list = |object: &Value| -> Vec<Value> {
        object.at("/spec/cidrs").and_then(Value::as_array).cloned().unwrap_or_default()
    };
    let (now, then) = (list(new), list(old));
    if now.len() != then.len() && (then.len(), now.len()) != (1, 2) {
        return vec![FieldError::invalid("spec.cidrs", now, IMMUTABLE)];
    }
    let changed = now.iter().zip(&then).enumerate().filter(|(_, (now, then))| now != then);
    changed
        .map(|(at, (now, _))| FieldError::invalid(format!("spec.cidrs[{at}]"), now.clone(), IMMUTABLE))
        .collect()
}

/// A version of a group, served here or by a service.
fn api_service(errors: &mut Errors, object: &Value, _: &Path<'_>) {
    let name = object.at("/metadata/name").and_then(Value::as_str).unwrap_or_default();
    let spec = object.get("spec").unwrap_or(&Value::Null);
    let (group, version) = (text(spec, "group"), text(spec, "version"));
    let wanted = format!("{version}.{group}");
    if name != wanted {
        let detail = format!("must be `spec.version+\".\"+spec.group`: {wanted:?}");
        errors.add(FieldError::invalid("metadata.name", name, detail));
    }
    if group.is_empty() && version != "v1" {
        let detail = "only v1 may have an empty group and it better be legacy kube";
        errors.add(FieldError::required("spec.group", detail));
    } else if !group.is_empty() {
        errors.format(SPEC, "group", group, names::dns1123_subdomain);
    }
    errors.format(SPEC, "version", version, names::dns1035_label);
    for (key, most) in [("groupPriorityMinimum", 20_000), ("versionPriority", 1_000)] {
        let priority = number(spec, key).unwrap_or_default();
        if !(1..=most).contains(&priority) {
            let detail = format!("must be positive and less than {most}");
            errors.add(FieldError::invalid(format!("spec.{key}"), priority, detail));
        }
    }
    connection(errors, spec);
}

fn connection(errors: &mut Errors, spec: &Value) {
    let (bundle, trusting) = (text(spec, "caBundle"), is_true(spec, "insecureSkipTLSVerify"));
    let Some(service) = spec.get("service") else {
        if !bundle.is_empty() {
            let value = format!("{} bytes", bundle.len() / 4 * 3);
            errors.add(FieldError::invalid(
                "spec.caBundle",
                value,
                "local APIServices may not have a caBundle",
            ));
        }
        if trusting {
            let detail = "local APIServices may not have insecureSkipTLSVerify";
            errors.add(FieldError::invalid("spec.insecureSkipTLSVerify", true, detail));
        }
        return;
    };
    errors.required(service, &Path::new("spec.service"), "namespace");
    errors.required(service, &Path::new("spec.service"), "name");
    let port = number(service, "port").unwrap_or_default();
    let complaints = names::port_number(port);
    if !complaints.is_empty() {
        let detail = format!("port is not valid: {}", complaints.join(", "));
        errors.add(FieldError::invalid("spec.service.port", port, detail));
    }
    if trusting && !bundle.is_empty() {
        let detail = "may not be true if caBundle is present";
        errors.add(FieldError::invalid("spec.insecureSkipTLSVerify", true, detail));
    }
}
