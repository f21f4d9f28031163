//! Validates container probes and lifecycle hooks.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::{ErrorList, FieldPath, JsonLookupExt, each, formats, number, text};

/// Validates the lifecycle hooks and probes of a long-running container. `grace` is the pod's termination
/// grace period in seconds.
pub(super) fn validate_hooks_and_probes(
    errors: &mut ErrorList,
    container: &Value,
    path: &FieldPath<'_>,
    grace: Option<i64>,
) {
    for key in ["postStart", "preStop"] {
        if let Some(value) = container["lifecycle"].field(key) {
            validate_handler(errors, value, &path.child("lifecycle").child(key), grace);
        }
    }
    for key in ["livenessProbe", "readinessProbe", "startupProbe"] {
        if let Some(value) = container.field(key) {
            validate_probe(errors, value, &path.child(key), key == "readinessProbe");
        }
    }
}

fn validate_probe(errors: &mut ErrorList, probe: &Value, path: &FieldPath<'_>, readiness: bool) {
    validate_handler(errors, probe, path, None);
    for key in
        ["initialDelaySeconds", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold"]
    {
        errors.nonnegative(probe, path, key);
    }
    let grace = "terminationGracePeriodSeconds";
    let mut reject =
        |key: &str, n: i64, detail: &str| errors.add(FieldError::invalid(path.child(key), n, detail));
    if let Some(seconds) = number(probe, grace) {
        if seconds <= 0 {
            reject(grace, seconds, "must be greater than 0");
        }
        if readiness {
            reject(grace, seconds, "must not be set for readinessProbes");
        }
    }
    if let Some(n) = number(probe, "successThreshold").filter(|n| !readiness && *n != 1) {
        reject("successThreshold", n, "must be 1");
    }
}

/// Validates the handler of a probe or lifecycle hook, which must have exactly one action.
fn validate_handler(errors: &mut ErrorList, handler: &Value, path: &FieldPath<'_>, grace: Option<i64>) {
    let mut found = false;
    for key in ["exec", "httpGet", "tcpSocket", "grpc", "sleep"] {
        let Some(action) = handler.field(key) else { continue };
        let path = path.child(key);
        if found {
            errors.add(FieldError::forbidden(path, "may not specify more than 1 handler type"));
            continue;
        }
        found = true;
        match key {
            "exec" if action.field("command").and_then(Value::as_array).is_none_or(Vec::is_empty) => {
                errors.add(FieldError::required(path.child("command"), ""));
            }
            "exec" => {}
            "sleep" => validate_sleep_action(errors, action, &path, grace),
            _ => {
                if key == "httpGet" {
                    errors.required(action, &path, "path");
                }
                errors.check_port_or_name(action.field("port").unwrap_or(&Value::Null), &path.child("port"));
                if key == "httpGet" {
                    validate_http_get(errors, action, &path);
                }
            }
        }
    }
    if !found {
        errors.add(FieldError::required(path, "must specify a handler type"));
    }
}

fn validate_http_get(errors: &mut ErrorList, action: &Value, path: &FieldPath<'_>) {
    errors.one_of(action, path, "scheme", &["HTTP", "HTTPS"]);
    for (_, header) in each(action, path, "httpHeaders") {
        let name = text(header, "name");
        errors.add_invalid(&path.child("httpHeaders"), name, formats::http_header(name));
    }
}

fn validate_sleep_action(errors: &mut ErrorList, action: &Value, path: &FieldPath<'_>, grace: Option<i64>) {
    let seconds = number(action, "seconds").unwrap_or_default();
    if let Some(grace) = grace.filter(|grace| !(0..=*grace).contains(&seconds)) {
        let detail = format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
        errors.add(FieldError::invalid(path, seconds, detail));
    }
}
