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

fn validate_http_path(errors: &mut ErrorList, rule: &Value, at: &FieldPath<'_>) {
    const PATH_TYPES: &[&str] = &["Exact", "ImplementationSpecific", "Prefix"];
    let path = text(rule, "path");
    let ty = rule.get("pathType").and_then(Value::as_str);
    let strict = match ty {
        None => {
            let detail = "pathType must be specified";
            return errors.add(FieldError::required(at.child("pathType"), detail));
        }
        Some("Exact" | "Prefix") => true,
        Some("ImplementationSpecific") => false,
        Some(other) => {
            errors.add(FieldError::not_supported(at.child("pathType"), other, PATH_TYPES));
            return validate_backend(
                errors,
                rule.get("backend").unwrap_or(&Value::Null),
                &at.child("backend"),
            );
        }
    };
    let mut reject = |detail: String| errors.add(FieldError::invalid(at.child("path"), path, detail));
    if !path.starts_with('/') && (strict || !path.is_empty()) {
        reject("must be an absolute path".to_owned());
    }
    if strict {
        let inside = ["//", "/./", "/../", "%2f", "%2F"];
        inside.iter().filter(|s| path.contains(**s)).for_each(|s| reject(format!("must not contain '{s}'")));
        ["/..", "/."]
            .iter()
            .filter(|s| path.ends_with(**s))
            .for_each(|s| reject(format!("cannot end with '{s}'")));
    }
    validate_backend(errors, rule.get("backend").unwrap_or(&Value::Null), &at.child("backend"));
}

/// Validates an Ingress backend: a Service port, or a resource that the ingress controller understands.
fn validate_backend(errors: &mut ErrorList, backend: &Value, path: &FieldPath<'_>) {
    let service = backend.get("service");
    let resource = backend.get("resource");
    let mut reject = |detail: &str| errors.add(FieldError::invalid(path, "", detail));
    let service = match (service, resource) {
        (Some(_), Some(_)) => return reject("cannot set both resource and service backends"),
        (None, None) => return reject("resource or service backend is required"),
        (None, Some(resource)) => return validate_typed_reference(errors, resource, &path.child("resource")),
        (Some(service), None) => service,
    };
    errors.required(service, &path.child("service"), "name");
    let port = service.get("port").unwrap_or(&Value::Null);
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
    match name.split_once('/').filter(|(domain, rest)| !domain.is_empty() && !rest.is_empty()) {
        None if name.is_empty() => errors.add(FieldError::required(path, "")),
        None => errors.ensure(path, name, false, "must be a domain-prefixed path (such as \"acme.io/foo\")"),
        Some((domain, _)) => errors.add_invalid(path, domain, names::dns1123_subdomain(domain)),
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
