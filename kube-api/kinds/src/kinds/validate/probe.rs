//! Validates container probes and lifecycle hooks.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::{ErrorList, FieldPath, JsonLookupExt, formats, items, number, text};

const GRACE_PERIOD: &str = "terminationGracePeriodSeconds";
const NON_NEGATIVE_PROBE_FIELDS: [&str; 5] =
    ["initialDelaySeconds", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold"];

/// Validates the lifecycle hooks and probes of a long-running container. `grace` is the pod's termination
/// grace period in seconds.
pub(super) fn validate_hooks_and_probes(
    errors: &mut ErrorList,
    container: &Value,
    path: &FieldPath<'_>,
    grace: Option<i64>,
) {
    for key in ["postStart", "preStop"] {
        if let Some(hook) = container["lifecycle"].field(key) {
            validate_handler(errors, hook, &path.child("lifecycle").child(key), grace);
        }
    }

    if let Some(probe) = container.field("livenessProbe") {
        validate_liveness_or_startup_probe(errors, probe, &path.child("livenessProbe"));
    }
    if let Some(probe) = container.field("readinessProbe") {
        validate_readiness_probe(errors, probe, &path.child("readinessProbe"));
    }
    if let Some(probe) = container.field("startupProbe") {
        validate_liveness_or_startup_probe(errors, probe, &path.child("startupProbe"));
    }
}

fn validate_liveness_or_startup_probe(errors: &mut ErrorList, probe: &Value, path: &FieldPath<'_>) {
    validate_probe(errors, probe, path);
    if let Some(threshold) = number(probe, "successThreshold")
        && threshold != 1
    {
        errors.invalid(&path.child("successThreshold"), threshold, "must be 1");
    }
}

fn validate_readiness_probe(errors: &mut ErrorList, probe: &Value, path: &FieldPath<'_>) {
    validate_probe(errors, probe, path);
    // A failed readiness probe does not stop the container, so it has no use for a grace period.
    if let Some(seconds) = number(probe, GRACE_PERIOD) {
        errors.invalid(&path.child(GRACE_PERIOD), seconds, "must not be set for readinessProbes");
    }
}

/// Validates the fields that all types of probe share.
fn validate_probe(errors: &mut ErrorList, probe: &Value, path: &FieldPath<'_>) {
    validate_handler(errors, probe, path, None);
    for key in NON_NEGATIVE_PROBE_FIELDS {
        errors.nonnegative(probe, path, key);
    }
    if let Some(seconds) = number(probe, GRACE_PERIOD)
        && seconds <= 0
    {
        errors.invalid(&path.child(GRACE_PERIOD), seconds, "must be greater than 0");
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
            "exec" => errors.require_items(action, &path, "command", ""),
            "httpGet" => validate_http_get(errors, action, &path),
            "sleep" => validate_sleep_action(errors, action, &path, grace),
            _ => validate_port(errors, action, &path),
        }
    }

    if !found {
        errors.add(FieldError::required(path, "must specify a handler type"));
    }
}

fn validate_port(errors: &mut ErrorList, action: &Value, path: &FieldPath<'_>) {
    errors.check_port_or_name(action.field("port").unwrap_or(&Value::Null), &path.child("port"));
}

fn validate_http_get(errors: &mut ErrorList, action: &Value, path: &FieldPath<'_>) {
    errors.required(action, path, "path");
    validate_port(errors, action, path);
    errors.one_of(action, path, "scheme", &["HTTP", "HTTPS"]);
    for header in items(action, "httpHeaders") {
        errors.check_format(path, "httpHeaders", text(header, "name"), formats::http_header);
    }
}

fn validate_sleep_action(errors: &mut ErrorList, action: &Value, path: &FieldPath<'_>, grace: Option<i64>) {
    let Some(grace) = grace else { return };
    let seconds = number(action, "seconds").unwrap_or_default();
    if !(0..=grace).contains(&seconds) {
        let detail = format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
        errors.add(FieldError::invalid(path, seconds, detail));
    }
}
