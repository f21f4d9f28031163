//! Validates `Deployment`, `ReplicaSet`, `DaemonSet` and `ReplicationController` objects.

use kube_api_schema::field::{FieldError, not_supported_struct};
use serde_json::Value;

use super::check::FieldConstraint::{Immutable, Object};
use super::selector::report_label_mismatch;
use super::{
    ErrorList, FieldPath, FieldRule, JsonLookupExt, SPEC, WorkloadKind, entries, formats, number, pod, text,
    validate_workload_selector,
};

pub(super) const REPLICA_SET: &[FieldRule] =
    &[("", Object(validate_replica_set)), ("spec.selector", Immutable)];
pub(super) const DEPLOYMENT: &[FieldRule] =
    &[("", Object(validate_deployment)), ("spec.selector", Immutable)];
pub(super) const DAEMON_SET: &[FieldRule] =
    &[("", Object(validate_daemon_set)), ("spec.selector", Immutable)];

/// The fields of an update strategy, in the order in which error messages show them.
pub(super) const STRATEGY_FIELDS: [&str; 2] = ["type", "rollingUpdate"];

fn spec(object: &Value) -> &Value {
    object.get("spec").unwrap_or(&Value::Null)
}

/// Validates a pod template whose `restartPolicy` must be `Always`. `kind` appears in error messages, and
/// `claims` are extra volumes that the pods receive.
pub(super) fn validate_long_running_template(
    errors: &mut ErrorList,
    spec: &Value,
    kind: &str,
    claims: &[Value],
) {
    let template = spec.get("template").unwrap_or(&Value::Null);
    pod::validate_pod_template(errors, template, &FieldPath::new("spec.template"), claims);
    let policy = template.at("/spec/restartPolicy").and_then(Value::as_str).unwrap_or_default();
    if !matches!(policy, "" | "Always") {
        errors.add(FieldError::not_supported("spec.template.spec.restartPolicy", policy, &["Always"]));
    }
    if template.at("/spec/activeDeadlineSeconds").is_some() {
        let detail = format!("activeDeadlineSeconds in {kind} is not Supported");
        errors.add(FieldError::forbidden("spec.template.spec.activeDeadlineSeconds", detail));
    }
}

fn validate_replica_set(object: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    let spec = spec(object);
    errors.nonnegative(spec, SPEC, "replicas");
    errors.nonnegative(spec, SPEC, "minReadySeconds");
    // Upstream's error message says "deployment" for a `ReplicaSet` too.
    validate_workload_selector(&mut errors, spec, WorkloadKind::Deployment);
    validate_long_running_template(&mut errors, spec, "ReplicaSet", &[]);
    errors.0
}

fn validate_deployment(object: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    let spec = spec(object);
    errors.nonnegative(spec, SPEC, "replicas");
    validate_workload_selector(&mut errors, spec, WorkloadKind::Deployment);
    validate_long_running_template(&mut errors, spec, "ReplicaSet", &[]);
    validate_deployment_strategy(&mut errors, &spec["strategy"]);

    errors.nonnegative(spec, SPEC, "minReadySeconds");
    errors.nonnegative(spec, SPEC, "revisionHistoryLimit");
    errors.nonnegative(spec, SPEC, "progressDeadlineSeconds");
    if let Some(deadline) = number(spec, "progressDeadlineSeconds")
        && deadline <= number(spec, "minReadySeconds").unwrap_or_default()
    {
        let detail = "must be greater than minReadySeconds";
        errors.add(FieldError::invalid("spec.progressDeadlineSeconds", deadline, detail));
    }
    errors.0
}

fn validate_deployment_strategy(errors: &mut ErrorList, strategy: &Value) {
    let path = &SPEC.child("strategy");
    match (text(strategy, "type"), strategy.get("rollingUpdate")) {
        ("Recreate", Some(_)) => {
            let detail = "may not be specified when strategy `type` is 'Recreate'";
            errors.add(FieldError::forbidden(path.child("rollingUpdate"), detail));
        }
        ("RollingUpdate", Some(rolling)) => {
            validate_rolling_update(errors, rolling, &path.child("rollingUpdate"))
        }
        ("Recreate", None) => {}
        ("RollingUpdate", None) => {
            let detail = "this should be defaulted and never be nil";
            errors.add(FieldError::required(path.child("rollingUpdate"), detail));
        }
        _ => {
            errors.add(not_supported_struct(
                path,
                &STRATEGY_FIELDS,
                strategy,
                &["Recreate", "RollingUpdate"],
            ));
        }
    }
}

fn validate_rolling_update(errors: &mut ErrorList, rolling: &Value, path: &FieldPath<'_>) {
    let unavailable = field_or_zero(rolling, "maxUnavailable");
    let unavailable_path = &path.child("maxUnavailable");
    let surge = field_or_zero(rolling, "maxSurge");
    validate_int_or_percent(errors, &unavailable, unavailable_path);
    validate_int_or_percent(errors, &surge, &path.child("maxSurge"));

    // With both at zero, a rollout could neither add nor remove a pod.
    if int_or_percent_value(&unavailable) == 0 && int_or_percent_value(&surge) == 0 {
        errors.invalid(unavailable_path, &unavailable, "may not be 0 when `maxSurge` is 0");
    }
    validate_at_most_100_percent(errors, &unavailable, unavailable_path);
}

fn field_or_zero(object: &Value, key: &str) -> Value {
    object.get(key).cloned().unwrap_or_else(|| 0.into())
}

/// Returns the number in an integer or a percentage, or 0 if it is malformed.
pub(super) fn int_or_percent_value(value: &Value) -> i64 {
    match value {
        Value::String(text) => text.trim_end_matches('%').parse().unwrap_or_default(),
        other => other.as_i64().unwrap_or_default(),
    }
}

/// Validates an `IntOrString` that must be a non-negative integer or a percentage.
pub(super) fn validate_int_or_percent(errors: &mut ErrorList, value: &Value, path: &FieldPath<'_>) {
    match value {
        Value::String(text) => errors.add_invalid(path, value, formats::percent(text)),
        other if other.as_i64().is_some_and(|n| n < 0) => {
            errors.add(FieldError::invalid(path, value.clone(), "must be greater than or equal to 0"));
        }
        _ => {}
    }
}

pub(super) fn validate_at_most_100_percent(errors: &mut ErrorList, value: &Value, path: &FieldPath<'_>) {
    if value.as_str().is_some_and(|text| formats::percent(text).is_empty())
        && int_or_percent_value(value) > 100
    {
        errors.add(FieldError::invalid(path, value.clone(), "must not be greater than 100%"));
    }
}

fn validate_daemon_set(object: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    let spec = spec(object);
    validate_workload_selector(&mut errors, spec, WorkloadKind::DaemonSet);
    validate_long_running_template(&mut errors, spec, "DaemonSet", &[]);
    errors.nonnegative(spec, SPEC, "minReadySeconds");
    let path = &SPEC.child("updateStrategy");
    let strategy = spec.get("updateStrategy").unwrap_or(&Value::Null);
    match (text(strategy, "type"), strategy.get("rollingUpdate")) {
        ("OnDelete", _) => {}
        ("RollingUpdate", None) => errors.add(FieldError::required(path.child("rollingUpdate"), "")),
        ("RollingUpdate", Some(rolling)) => {
            validate_daemon_set_rolling_update(&mut errors, rolling, &path.child("rollingUpdate"))
        }
        _ => {
            let known = ["RollingUpdate", "OnDelete"];
            errors.add(not_supported_struct(path, &STRATEGY_FIELDS, strategy, &known));
        }
    }
    errors.nonnegative(spec, SPEC, "revisionHistoryLimit");
    errors.0
}

/// Validates a `DaemonSet` rolling update: exactly one of `maxUnavailable` and `maxSurge` must be non-zero.
fn validate_daemon_set_rolling_update(errors: &mut ErrorList, rolling: &Value, path: &FieldPath<'_>) {
    let unavailable = field_or_zero(rolling, "maxUnavailable");
    let unavailable_path = &path.child("maxUnavailable");
    let surge = field_or_zero(rolling, "maxSurge");
    let surge_path = &path.child("maxSurge");

    validate_int_or_percent(errors, &unavailable, unavailable_path);
    validate_int_or_percent(errors, &surge, surge_path);
    validate_at_most_100_percent(errors, &unavailable, unavailable_path);
    validate_at_most_100_percent(errors, &surge, surge_path);

    let has_unavailable = int_or_percent_value(&unavailable) != 0;
    let has_surge = int_or_percent_value(&surge) != 0;
    if has_unavailable && has_surge {
        errors.invalid(surge_path, &surge, "may not be set when maxUnavailable is non-zero");
    } else if !has_unavailable && !has_surge {
        errors.add(FieldError::required(unavailable_path, "cannot be 0 when maxSurge is 0"));
    }
}

/// Validates a `ReplicationController`, whose selector is a plain label map.
pub(super) fn validate_replication_controller(object: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    let spec = spec(object);
    errors.nonnegative(spec, SPEC, "minReadySeconds");
    if entries(spec, "selector").next().is_none() {
        errors.add(FieldError::required("spec.selector", ""));
    }
    errors.nonnegative(spec, SPEC, "replicas");

    let Some(template) = spec.get("template") else {
        errors.add(FieldError::required("spec.template", ""));
        return errors.0;
    };
    let labels = &template["metadata"]["labels"];
    if entries(spec, "selector").any(|(key, value)| labels.get(key) != Some(value)) {
        report_label_mismatch(&mut errors, labels);
    }
    validate_long_running_template(&mut errors, spec, "ReplicationController", &[]);
    errors.0
}
