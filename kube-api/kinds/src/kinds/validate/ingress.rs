//! Validates Ingresses and IngressClasses.

use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use kube_api_schema::gates::BehaviorGate::RelaxedServiceNameValidation;
use serde_json::Value;

use super::check::FieldConstraint::{
    Format, Gated, Immutable, Include, MaxBytes, Required, RequiredFormat, StrictFormat, Supported, With,
};
use super::{
    CompiledFieldRules, ErrorList, FieldPath, FieldRule, JsonLookupExt, formats, is_new, items, names,
    number, text,
};

pub(super) const INGRESS: &[FieldRule] = &[
    ("spec!", With(validate_has_backend_or_rules)),
    ("spec.defaultBackend", Include(SERVICE_NAME)),
    ("spec.defaultBackend", With(validate_backend)),
    ("spec.rules[].host", With(validate_host)),
    ("spec.rules[].http.paths", Required("")),
    ("spec.rules[].http.paths[]", With(validate_http_path)),
    ("spec.rules[].http.paths[].backend", Include(SERVICE_NAME)),
    ("spec.tls[].hosts[]", StrictFormat(formats::wildcard_host)),
    ("spec.tls[].secretName", Format(names::dns1123_subdomain)),
    ("spec.ingressClassName", StrictFormat(names::dns1123_subdomain)),
    ("", With(validate_class_annotation)),
];

const SERVICE_NAME: &[FieldRule] = &[(
    "service.name",
    Gated(
        RelaxedServiceNameValidation,
        &[("", Format(names::dns1123_label))],
        &[("", Format(names::dns1035_label))],
    ),
)];

pub(super) const INGRESS_CLASS: &[FieldRule] = &[
    ("spec!.controller", Required("")),
    ("spec.controller", MaxBytes(250)),
    ("spec.controller", With(validate_domain_prefixed_path)),
    ("spec.controller", Immutable),
    ("spec.parameters", With(validate_typed_reference)),
    ("spec.parameters.namespace", Format(names::dns1123_label)),
    ("spec.parameters.scope", Supported(&["Cluster", "Namespace"])),
    ("spec.parameters", With(validate_parameters_scope)),
];

fn validate_has_backend_or_rules(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    if spec.get("defaultBackend").is_none() && items(spec, "rules").is_empty() {
        let detail = "either `defaultBackend` or `rules` must be specified";
        errors.add(FieldError::invalid(path, Value::Null, detail));
    }
}

fn validate_host(errors: &mut ErrorList, host: &Value, path: &FieldPath<'_>) {
    let name = host.as_str().unwrap_or_default();
    if formats::parse_ip(name).is_some() {
        errors.add(FieldError::invalid(path, name, "must be a DNS name, not an IP address"));
    }
    if !name.is_empty() {
        errors.add_invalid(path, host, formats::wildcard_host(name));
    }
}

/// Validates that a new Ingress's `kubernetes.io/ingress.class` annotation matches its `ingressClassName`.
fn validate_class_annotation(errors: &mut ErrorList, ingress: &Value, _: &FieldPath<'_>) {
    if !is_new(ingress) {
        return;
    }
    let annotation = "kubernetes.io/ingress.class";
    let annotated_class =
        ingress.at("/metadata/annotations").and_then(|a| a.get(annotation)).and_then(Value::as_str);
    let class_name = ingress.at("/spec/ingressClassName").and_then(Value::as_str);
    if let (Some(annotated_class), Some(class_name)) = (annotated_class, class_name)
        && annotated_class != class_name
    {
        let detail = "must match `ingressClassName` when both are specified";
        errors.add(FieldError::invalid(format!("annotations.{annotation}"), annotated_class, detail));
    }
}

fn validate_http_path(errors: &mut ErrorList, rule: &Value, path: &FieldPath<'_>) {
    const PATH_TYPES: &[&str] = &["Exact", "ImplementationSpecific", "Prefix"];

    let Some(path_type) = rule["pathType"].as_str() else {
        errors.add(FieldError::required(path.child("pathType"), "pathType must be specified"));
        return;
    };

    let url_path = text(rule, "path");
    match path_type {
        "Exact" | "Prefix" => errors.check_format(path, "path", url_path, normalized_path_errors),
        "ImplementationSpecific" if url_path.is_empty() => {}
        "ImplementationSpecific" => errors.check_format(path, "path", url_path, formats::absolute_path),
        other => errors.add(FieldError::not_supported(path.child("pathType"), other, PATH_TYPES)),
    }
    validate_backend(errors, &rule["backend"], &path.child("backend"));
}

/// Validates an absolute URL path without empty segments, dot segments or encoded slashes.
fn normalized_path_errors(url_path: &str) -> Vec<String> {
    let mut messages = formats::absolute_path(url_path);
    for sequence in ["//", "/./", "/../", "%2f", "%2F"] {
        if url_path.contains(sequence) {
            messages.push(format!("must not contain '{sequence}'"));
        }
    }
    for suffix in ["/..", "/."] {
        if url_path.ends_with(suffix) {
            messages.push(format!("cannot end with '{suffix}'"));
        }
    }
    messages
}

/// Validates an Ingress backend: a Service port, or a resource that the ingress controller understands.
fn validate_backend(errors: &mut ErrorList, backend: &Value, path: &FieldPath<'_>) {
    match (backend.get("service"), backend.get("resource")) {
        (Some(service), None) => validate_service_backend(errors, service, path),
        (None, Some(resource)) => validate_typed_reference(errors, resource, &path.child("resource")),
        (Some(_), Some(_)) => errors.invalid(path, "", "cannot set both resource and service backends"),
        (None, None) => errors.invalid(path, "", "resource or service backend is required"),
    }
}

/// Validates the `service` of the backend at `path`.
fn validate_service_backend(errors: &mut ErrorList, service: &Value, path: &FieldPath<'_>) {
    errors.required(service, &path.child("service"), "name");

    let port = &service["port"];
    let name = text(port, "name");
    let number = number(port, "number").filter(|n| *n != 0);
    let port_path = path.child("service.port");
    match (name, number) {
        ("", None) => errors.add(FieldError::required(path, "port name or number is required")),
        ("", Some(number)) => errors.check_port(&port_path, "number", number),
        (name, None) => errors.check_format(&port_path, "name", name, names::port_name),
        (_, Some(_)) => errors.add(FieldError::invalid(path, "", "cannot set both port name & port number")),
    }
}

/// Validates a typed reference to another object: `apiGroup`, `kind` and `name`.
fn validate_typed_reference(errors: &mut ErrorList, reference: &Value, path: &FieldPath<'_>) {
    static REFERENCE: LazyLock<CompiledFieldRules> = LazyLock::new(|| {
        CompiledFieldRules::new(&[
            ("apiGroup", StrictFormat(names::dns1123_subdomain)),
            ("kind|name", RequiredFormat(formats::path_segment)),
        ])
    });
    REFERENCE.apply(errors, reference, path);
}

/// Validates a domain-prefixed path, such as the controller name `acme.io/foo`.
pub(super) fn validate_domain_prefixed_path(errors: &mut ErrorList, name: &Value, path: &FieldPath<'_>) {
    let name = name.as_str().unwrap_or_default();
    if name.is_empty() {
        errors.add(FieldError::required(path, ""));
    } else if let Some((domain, rest)) = name.split_once('/')
        && !domain.is_empty()
        && !rest.is_empty()
    {
        errors.add_invalid(path, domain, names::dns1123_subdomain(domain));
    } else {
        errors.invalid(path, name, "must be a domain-prefixed path (such as \"acme.io/foo\")");
    }
}

/// Validates that IngressClass parameters have a `namespace` if and only if their `scope` is `Namespace`.
fn validate_parameters_scope(errors: &mut ErrorList, parameters: &Value, path: &FieldPath<'_>) {
    let path = path.child("namespace");
    match (text(parameters, "scope"), text(parameters, "namespace")) {
        ("Namespace", "") => {
            errors.add(FieldError::required(path, "`parameters.scope` is set to 'Namespace'"));
        }
        ("Cluster", _) if parameters.get("namespace").is_some() => {
            errors.add(FieldError::forbidden(path, "`parameters.scope` is set to 'Cluster'"));
        }
        _ => {}
    }
}
