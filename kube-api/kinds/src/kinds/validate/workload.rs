//! Kinds that keep replicas of a pod template.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{Immutable, Object};
use super::{Errors, Line, Path, Reach, SPEC, formats, pod, selector_of_template, text};

pub(super) const REPLICA_SET: &[Line] = &[("", Object(replica_set)), ("spec.selector", Immutable)];
pub(super) const DEPLOYMENT: &[Line] = &[("", Object(deployment)), ("spec.selector", Immutable)];
pub(super) const DAEMON_SET: &[Line] = &[("", Object(daemon_set)), ("spec.selector", Immutable)];

fn spec(object: &Value) -> &Value {
    object.get("spec").unwrap_or(&Value::Null)
}

/// A template whose pods are restarted for ever. `kind`: for the messages; `claims`: volumes that the pods get besides.
pub(super) fn always_running(errors: &mut Errors, spec: &Value, kind: &str, claims: &[Value]) {
    let template = spec.get("template").unwrap_or(&Value::Null);
    pod::template(errors, template, &Path::new("spec.template"), claims);
    let policy = template.at("/spec/restartPolicy").and_then(Value::as_str).unwrap_or_default();
    if !matches!(policy, "" | "Always") {
        errors.add(FieldError::not_supported("spec.template.spec.restartPolicy", policy, &["Always"]));
    }
    if template.at("/spec/activeDeadlineSeconds").is_some() {
        let detail = format!("activeDeadlineSeconds in {kind} is not Supported");
        errors.add(FieldError::forbidden("spec.template.spec.activeDeadlineSeconds", detail));
    }
}

fn replica_set(object: &Value) -> Vec<FieldError> {
    let (mut errors, spec) = (Errors::default(), spec(object));
    errors.nonnegative(spec, SPEC, "replicas");
    errors.nonnegative(spec, SPEC, "minReadySeconds");
    // Upstream says "deployment" here, too.
    selector_of_template(&mut errors, spec, "deployment");
    always_running(&mut errors, spec, "ReplicaSet", &[]);
    errors.0
}

fn deployment(object: &Value) -> Vec<FieldError> {
    let (mut errors, spec) = (Errors::default(), spec(object));
    errors.nonnegative(spec, SPEC, "replicas");
    selector_of_template(&mut errors, spec, "deployment");
    always_running(&mut errors, spec, "ReplicaSet", &[]);
    strategy(&mut errors, spec.get("strategy").unwrap_or(&Value::Null));
    errors.nonnegative(spec, SPEC, "minReadySeconds");
    errors.nonnegative(spec, SPEC, "revisionHistoryLimit");
    errors.nonnegative(spec, SPEC, "progressDeadlineSeconds");
    let deadline = spec.get("progressDeadlineSeconds").and_then(Value::as_i64);
    let ready = spec.get("minReadySeconds").and_then(Value::as_i64).unwrap_or_default();
    if let Some(deadline) = deadline.filter(|d| *d <= ready) {
        let detail = "must be greater than minReadySeconds";
        errors.add(FieldError::invalid("spec.progressDeadlineSeconds", deadline, detail));
    }
    errors.0
}

pub(super) const STRATEGY: [&str; 2] = ["type", "rollingUpdate"];

fn strategy(errors: &mut Errors, strategy: &Value) {
    let path = &SPEC.to("strategy");
    match (text(strategy, "type"), strategy.get("rollingUpdate")) {
        ("Recreate", Some(_)) => {
            let detail = "may not be specified when strategy `type` is 'Recreate'";
            errors.add(FieldError::forbidden(path.to("rollingUpdate"), detail));
        }
        ("RollingUpdate", Some(rolling)) => rolling_update(errors, rolling, &path.to("rollingUpdate")),
        ("Recreate", None) => {}
        ("RollingUpdate", None) => {
            let detail = "this should be defaulted and never be nil";
            errors.add(FieldError::required(path.to("rollingUpdate"), detail));
        }
        _ => {
            errors.add(FieldError::not_supported_struct(
                path,
                &STRATEGY,
                strategy,
                &["Recreate", "RollingUpdate"],
            ));
        }
    }
}

fn rolling_update(errors: &mut Errors, rolling: &Value, path: &Path<'_>) {
    let at = |key: &str| rolling.get(key).cloned().unwrap_or_else(|| 0.into());
    for key in ["maxUnavailable", "maxSurge"] {
        int_or_percent(errors, &at(key), &path.to(key));
    }
    let unavailable = at("maxUnavailable");
    let path = path.to("maxUnavailable");
    if amount(&unavailable) == 0 && amount(&at("maxSurge")) == 0 {
        let detail = "may not be 0 when `maxSurge` is 0";
        errors.add(FieldError::invalid(path, unavailable.clone(), detail));
    }
    not_above_all(errors, &unavailable, &path);
}

pub(super) fn amount(value: &Value) -> i64 {
    match value {
        Value::String(text) => text.trim_end_matches('%').parse().unwrap_or_default(),
        other => other.as_i64().unwrap_or_default(),
    }
}

/// A number that is not negative, or a percentage.
pub(super) fn int_or_percent(errors: &mut Errors, value: &Value, path: &Path<'_>) {
    match value {
        Value::String(text) => errors.complaints(path, value, formats::percent(text)),
        other if other.as_i64().is_some_and(|n| n < 0) => {
            errors.add(FieldError::invalid(path, value.clone(), "must be greater than or equal to 0"));
        }
        _ => {}
    }
}

pub(super) fn not_above_all(errors: &mut Errors, value: &Value, path: &Path<'_>) {
    if value.as_str().is_some_and(|text| formats::percent(text).is_empty()) && amount(value) > 100 {
        errors.add(FieldError::invalid(path, value.clone(), "must not be greater than 100%"));
    }
}

fn daemon_set(object: &Value) -> Vec<FieldError> {
    let (mut errors, spec) = (Errors::default(), spec(object));
    selector_of_template(&mut errors, spec, "daemonset");
    always_running(&mut errors, spec, "DaemonSet", &[]);
    errors.nonnegative(spec, SPEC, "minReadySeconds");
    let (path, strategy) = (&SPEC.to("updateStrategy"), spec.get("updateStrategy").unwrap_or(&Value::Null));
    match (text(strategy, "type"), strategy.get("rollingUpdate")) {
        ("OnDelete", _) => {}
        ("RollingUpdate", None) => errors.add(FieldError::required(path.to("rollingUpdate"), "")),
        ("RollingUpdate", Some(rolling)) => daemons_update(&mut errors, rolling, &path.to("rollingUpdate")),
        _ => {
            let known = ["RollingUpdate", "OnDelete"];
            errors.add(FieldError::not_supported_struct(path, &STRATEGY, strategy, &known));
        }
    }
    errors.nonnegative(spec, SPEC, "revisionHistoryLimit");
    errors.0
}

/// A node has its old pod or its new one, or, while they are exchanged, either none or both.
fn daemons_update(errors: &mut Errors, rolling: &Value, path: &Path<'_>) {
    let at = |key: &str| rolling.get(key).cloned().unwrap_or_else(|| 0.into());
    let both = ["maxUnavailable", "maxSurge"].map(|key| (at(key), path.to(key)));
    for check in [int_or_percent, not_above_all] {
        both.iter().for_each(|(value, path)| check(errors, value, path));
    }
    let [(unavailable, of_unavailable), (surge, of_surge)] = both;
    match (amount(&unavailable) != 0, amount(&surge) != 0) {
        (true, true) => {
            let detail = "may not be set when maxUnavailable is non-zero";
            errors.add(FieldError::invalid(of_surge, surge, detail));
        }
        (false, false) => {
            errors.add(FieldError::required(of_unavailable, "cannot be 0 when maxSurge is 0"));
        }
        _ => {}
    }
}

/// Replication controllers select by a plain map.
pub(super) fn replication_controller(object: &Value) -> Vec<FieldError> {
    let (mut errors, spec) = (Errors::default(), spec(object));
    errors.nonnegative(spec, SPEC, "minReadySeconds");
    let selector = spec.get("selector").and_then(Value::as_object).filter(|selector| !selector.is_empty());
    if selector.is_none() {
        errors.add(FieldError::required("spec.selector", ""));
    }
    errors.nonnegative(spec, SPEC, "replicas");
    if spec.get("template").is_none() {
        errors.add(FieldError::required("spec.template", ""));
        return errors.0;
    }
    let labels = spec.at("/template/metadata/labels").unwrap_or(&Value::Null);
    if selector.into_iter().flatten().any(|(key, value)| labels.get(key) != Some(value)) {
        let detail = "`selector` does not match template `labels`";
        errors.add(FieldError::invalid("spec.template.metadata.labels", labels.clone(), detail));
    }
    always_running(&mut errors, spec, "ReplicationController", &[]);
    errors.0
}
