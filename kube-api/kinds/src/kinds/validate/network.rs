//! Ingresses and their classes.

use std::sync::LazyLock;

use kube_api_schema::Level::V1_36;
use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{
    Before, Format, Immutable, Like, MaxBytes, Named, Required, Since, Supported, Text, With,
};
use super::{Checks, Errors, Line, Path, Reach, formats, is_new, items, names, number, text};

pub(super) const INGRESS: &[Line] = &[
    ("spec!", With(either)),
    ("spec.defaultBackend", Like(SERVICE_NAME)),
    ("spec.defaultBackend", With(backend)),
    ("spec.rules[].host", With(host)),
    ("spec.rules[].http.paths", Required("")),
    ("spec.rules[].http.paths[]", With(path)),
    ("spec.rules[].http.paths[].backend", Like(SERVICE_NAME)),
    ("spec.tls[].hosts[]", Text(formats::host)),
    ("spec.tls[].secretName", Format(names::dns1123_subdomain)),
    ("spec.ingressClassName", Text(names::dns1123_subdomain)),
    ("", With(class)),
];

const SERVICE_NAME: &[Line] = &[
    ("", Before(V1_36, &[("service.name", Format(names::dns1035_label))])),
    ("", Since(V1_36, &[("service.name", Format(names::dns1123_label))])),
];

pub(super) const INGRESS_CLASS: &[Line] = &[
    ("spec!.controller", Required("")),
    ("spec.controller", MaxBytes(250)),
    ("spec.controller", With(domain_prefixed)),
    ("spec.controller", Immutable),
    ("spec.parameters", With(reference)),
    ("spec.parameters.namespace", Format(names::dns1123_label)),
    ("spec.parameters.scope", Supported(&["Cluster", "Namespace"])),
    ("spec.parameters", With(scoped)),
];

fn either(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    if spec.get("defaultBackend").is_none() && items(spec, "rules").is_empty() {
        let detail = "either `defaultBackend` or `rules` must be specified";
        errors.add(FieldError::invalid(path, Value::Null, detail));
    }
}

fn host(errors: &mut Errors, host: &Value, path: &Path<'_>) {
    let name = host.as_str().unwrap_or_default();
    if formats::address(name).is_some() {
        errors.add(FieldError::invalid(path, name, "must be a DNS name, not an IP address"));
    }
    if !name.is_empty() {
        errors.complaints(path, host, formats::host(name));
    }
}

/// In a new ingress the old way to name a class must not contradict the field.
fn class(errors: &mut Errors, ingress: &Value, _: &Path<'_>) {
    if !is_new(ingress) {
        return;
    }
    let annotation = "kubernetes.io/ingress.class";
    let told = ingress.at("/metadata/annotations").and_then(|a| a.get(annotation)).and_then(Value::as_str);
    let named = ingress.at("/spec/ingressClassName").and_then(Value::as_str);
    if let (Some(told), Some(named)) = (told, named)
        && told != named
    {
        let detail = "must match `ingressClassName` when both are specified";
        errors.add(FieldError::invalid(format!("annotations.{annotation}"), told, detail));
    }
}

fn path(errors: &mut Errors, rule: &Value, at: &Path<'_>) {
    const PATH_TYPES: &[&str] = &["Exact", "ImplementationSpecific", "Prefix"];
    let (path, ty) = (text(rule, "path"), rule.get("pathType").and_then(Value::as_str));
    let strict = match ty {
        None => {
            let detail = "pathType must be specified";
            return errors.add(FieldError::required(at.to("pathType"), detail));
        }
        Some("Exact" | "Prefix") => true,
        Some("ImplementationSpecific") => false,
        Some(other) => {
            errors.add(FieldError::not_supported(at.to("pathType"), other, PATH_TYPES));
            return backend(errors, rule.get("backend").unwrap_or(&Value::Null), &at.to("backend"));
        }
    };
    let mut refuse = |detail: String| errors.add(FieldError::invalid(at.to("path"), path, detail));
    if !path.starts_with('/') && (strict || !path.is_empty()) {
        refuse("must be an absolute path".to_owned());
    }
    if strict {
        let inside = ["//", "/./", "/../", "%2f", "%2F"];
        inside.iter().filter(|s| path.contains(**s)).for_each(|s| refuse(format!("must not contain '{s}'")));
        ["/..", "/."]
            .iter()
            .filter(|s| path.ends_with(**s))
            .for_each(|s| refuse(format!("cannot end with '{s}'")));
    }
    backend(errors, rule.get("backend").unwrap_or(&Value::Null), &at.to("backend"));
}

/// Where traffic goes: to a port of a service, or to something that the ingress controller knows.
fn backend(errors: &mut Errors, backend: &Value, path: &Path<'_>) {
    let (service, resource) = (backend.get("service"), backend.get("resource"));
    let mut refuse = |detail: &str| errors.add(FieldError::invalid(path, "", detail));
    let service = match (service, resource) {
        (Some(_), Some(_)) => return refuse("cannot set both resource and service backends"),
        (None, None) => return refuse("resource or service backend is required"),
        (None, Some(resource)) => return reference(errors, resource, &path.to("resource")),
        (Some(service), None) => service,
    };
    errors.required(service, &path.to("service"), "name");
    let port = service.get("port").unwrap_or(&Value::Null);
    let (name, number) = (text(port, "name"), number(port, "number").filter(|n| *n != 0));
    let of_port = path.to("service.port");
    match (name, number) {
        ("", None) => errors.add(FieldError::required(path, "port name or number is required")),
        ("", Some(number)) => errors.port(&of_port, "number", number),
        (name, None) => errors.format(&of_port, "name", name, names::port_name),
        (_, Some(_)) => errors.add(FieldError::invalid(path, "", "cannot set both port name & port number")),
    }
}

/// Something of another kind.
fn reference(errors: &mut Errors, reference: &Value, path: &Path<'_>) {
    static REFERENCE: LazyLock<Checks> = LazyLock::new(|| {
        Checks::new(&[
            ("apiGroup", Text(names::dns1123_subdomain)),
            ("kind|name", Named(formats::path_segment)),
        ])
    });
    REFERENCE.apply(errors, reference, path);
}

/// The name of a controller.
pub(super) fn domain_prefixed(errors: &mut Errors, name: &Value, path: &Path<'_>) {
    let name = name.as_str().unwrap_or_default();
    match name.split_once('/').filter(|(domain, rest)| !domain.is_empty() && !rest.is_empty()) {
        None if name.is_empty() => errors.add(FieldError::required(path, "")),
        None => errors.must(path, name, false, "must be a domain-prefixed path (such as \"acme.io/foo\")"),
        Some((domain, _)) => errors.complaints(path, domain, names::dns1123_subdomain(domain)),
    }
}

/// Parameters lie in a namespace exactly when they say so.
fn scoped(errors: &mut Errors, parameters: &Value, path: &Path<'_>) {
    let path = path.to("namespace");
    match (text(parameters, "scope"), text(parameters, "namespace")) {
        ("Namespace", "") => {
            errors.add(FieldError::required(path, "`parameters.scope` is set to 'Namespace'"));
        }
        ("Cluster", namespace) if !namespace.is_empty() => {
            errors.add(FieldError::forbidden(path, "`parameters.scope` is set to 'Cluster'"));
        }
        _ => {}
    }
}
