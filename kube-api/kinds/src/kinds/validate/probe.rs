//! Probes and hooks of containers.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::{Errors, Path, Reach, each, formats, number, text};

/// What containers may have that run as long as their pod. `grace`: seconds that the pod has to end.
pub(super) fn hooks_and_probes(errors: &mut Errors, container: &Value, path: &Path<'_>, grace: Option<i64>) {
    for key in ["postStart", "preStop"] {
        if let Some(value) = container["lifecycle"].field(key) {
            handler(errors, value, &path.to("lifecycle").to(key), grace);
        }
    }
    for key in ["livenessProbe", "readinessProbe", "startupProbe"] {
        if let Some(value) = container.field(key) {
            probe(errors, value, &path.to(key), key == "readinessProbe");
        }
    }
}

fn probe(errors: &mut Errors, probe: &Value, path: &Path<'_>, readiness: bool) {
    handler(errors, probe, path, None);
    for key in
        ["initialDelaySeconds", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold"]
    {
        errors.nonnegative(probe, path, key);
    }
    let grace = "terminationGracePeriodSeconds";
    let mut refuse =
        |key: &str, n: i64, detail: &str| errors.add(FieldError::invalid(path.to(key), n, detail));
    if let Some(seconds) = number(probe, grace) {
        if seconds <= 0 {
            refuse(grace, seconds, "must be greater than 0");
        }
        if readiness {
            refuse(grace, seconds, "must not be set for readinessProbes");
        }
    }
    if let Some(n) = number(probe, "successThreshold").filter(|n| !readiness && *n != 1) {
        refuse("successThreshold", n, "must be 1");
    }
}

/// What a probe or a lifecycle hook does: exactly one thing.
fn handler(errors: &mut Errors, handler: &Value, path: &Path<'_>, grace: Option<i64>) {
    let mut found = false;
    for key in ["exec", "httpGet", "tcpSocket", "grpc", "sleep"] {
        let Some(action) = handler.field(key) else { continue };
        let path = path.to(key);
        if found {
            errors.add(FieldError::forbidden(path, "may not specify more than 1 handler type"));
            continue;
        }
        found = true;
        match key {
            "exec" if action.field("command").and_then(Value::as_array).is_none_or(Vec::is_empty) => {
                errors.add(FieldError::required(path.to("command"), ""));
            }
            "exec" => {}
            "sleep" => sleep(errors, action, &path, grace),
            _ => {
                if key == "httpGet" {
                    errors.required(action, &path, "path");
                }
                errors.port_or_name(action.field("port").unwrap_or(&Value::Null), &path.to("port"));
                if key == "httpGet" {
                    http(errors, action, &path);
                }
            }
        }
    }
    if !found {
        errors.add(FieldError::required(path, "must specify a handler type"));
    }
}

fn http(errors: &mut Errors, action: &Value, path: &Path<'_>) {
    errors.one_of(action, path, "scheme", &["HTTP", "HTTPS"]);
    for (_, header) in each(action, path, "httpHeaders") {
        let name = text(header, "name");
        errors.complaints(&path.to("httpHeaders"), name, formats::http_header(name));
    }
}

fn sleep(errors: &mut Errors, action: &Value, path: &Path<'_>, grace: Option<i64>) {
    let seconds = number(action, "seconds").unwrap_or_default();
    if let Some(grace) = grace.filter(|grace| !(0..=*grace).contains(&seconds)) {
        let detail = format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
        errors.add(FieldError::invalid(path, seconds, detail));
    }
}
