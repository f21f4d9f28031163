//! Horizontal pod autoscalers, in both of their versions.

use std::sync::LazyLock;

use kube_api_schema::Level::V1_37;
use kube_api_schema::field::FieldError;
use kube_api_values::quantity::Quantity;
use serde_json::Value;

use super::check::Check::{
    AtLeast, AtMost, Before, Forbidden, Format, Known, Like, Must, Named, NotNegative, Required, Since,
    Supported, When, With,
};
use super::{Check, Checks, Errors, Line, Path, SPEC, formats, has, items, names, number, resources, text};
use crate::kinds::convert::autoscaler::to_v2;

pub(super) const AUTOSCALER: &[Line] = &[
    ("spec!.minReplicas", Before(V1_37, &[("", AtLeast(1, "must be greater than or equal to 1"))])),
    ("", Since(V1_37, &[("spec.minReplicas", NotNegative), ("", With(wakes_up))])),
    ("spec!", With(most)),
    ("spec.scaleTargetRef", Like(REFERENCE)),
    ("spec.scaleTargetRef", With(grouped)),
    ("spec", Like(SECOND)),
    ("", When(|autoscaler| autoscaler["apiVersion"] == "autoscaling/v1", &[("", With(as_second))])),
];

/// What only the second version has fields for.
const SECOND: &[Line] = &[
    ("metrics[].type", Required("must specify a metric source type")),
    ("metrics[].type", Supported(&["ContainerResource", "External", "Object", "Pods", "Resource"])),
    ("metrics[]", With(metric)),
    ("behavior.scaleUp|scaleDown", Like(SCALING)),
];

const SCALING: &[Line] = &[
    ("stabilizationWindowSeconds", AtLeast(0, "must be greater than or equal to zero")),
    ("stabilizationWindowSeconds", AtMost(3600, "must be less than or equal to 3600")),
    ("selectPolicy", Known(&["Disabled", "Max", "Min"])),
    ("policies", Required("must specify at least one Policy")),
    ("policies[].type", Known(&["Percent", "Pods"])),
    ("policies[].value|periodSeconds", AtLeast(1, "must be greater than zero")),
    ("policies[].periodSeconds", AtMost(1800, "must be less than or equal to 1800")),
    ("tolerance", NotNegative),
];

const REFERENCE: &[Line] = &[("kind|name", Named(formats::path_segment)), ("apiVersion", Format(version))];

/// Types of metrics, where their source lies, and what it needs.
const SOURCES: [(&str, &str, &[Line]); 5] = [
    ("Object", "object", OBJECT),
    ("External", "external", EXTERNAL),
    ("Pods", "pods", PODS),
    ("Resource", "resource", RESOURCE),
    ("ContainerResource", "containerResource", CONTAINER),
];

const OBJECT: &[Line] = &[
    ("describedObject", Like(REFERENCE)),
    ("", Like(MEASURED)),
    (
        "target",
        When(
            |to| !has(to, "value"),
            &[("averageValue", Required("must set either a target value or averageValue"))],
        ),
    ),
];
const EXTERNAL: &[Line] = &[
    ("", Like(MEASURED)),
    (
        "target",
        When(
            |to| !has(to, "value"),
            &[("averageValue", Required("must set either a target value for metric or a per-pod target"))],
        ),
    ),
    (
        "target",
        When(
            |to| has(to, "averageValue"),
            &[("value", Forbidden("may not set both a target value for metric and a per-pod target"))],
        ),
    ),
];
const PODS: &[Line] =
    &[("", Like(MEASURED)), ("target.averageValue", Required("must specify a positive target averageValue"))];
const RESOURCE: &[Line] = &[
    ("name", Required("must specify a resource name")),
    ("", Like(MEASURED)),
    ("target", When(|to| !has(to, "averageValue"), &[("averageUtilization", NEITHER)])),
    ("target", When(|to| has(to, "averageUtilization"), &[("averageValue", BOTH)])),
];
const NEITHER: Check = Required("must set either a target raw value or a target utilization");
const BOTH: Check = Forbidden("may not set both a target raw value and a target utilization");
const CONTAINER: &[Line] = &[
    ("name", With(resource)),
    ("container", Required("must specify a container")),
    ("container", Format(names::dns1123_label)),
    ("", Like(RESOURCE)),
];

const MEASURED: &[Line] = &[
    ("metric.name", Required("must specify a metric name")),
    ("metric.name", Format(formats::path_segment)),
    ("target!.type", Required("must specify a metric target type")),
    ("target.type", Must(is_target, "must be either Utilization, Value, or AverageValue")),
    ("target.value|averageValue", With(positive)),
    ("target.averageUtilization", AtLeast(1, "must be greater than 0")),
];

fn as_second(errors: &mut Errors, first: &Value, _: &Path<'_>) {
    static CHECKS: LazyLock<Checks> = LazyLock::new(|| Checks::new(SECOND));
    let mut second = first.clone();
    to_v2(&mut second);
    CHECKS.apply(errors, &second["spec"], SPEC);
}

fn metric(errors: &mut Errors, metric: &Value, path: &Path<'_>) {
    static CHECKS: LazyLock<[Checks; 5]> = LazyLock::new(|| SOURCES.map(|(.., lines)| Checks::new(lines)));
    let given = || SOURCES.iter().zip(&*CHECKS).filter(|((_, field, _), _)| has(metric, field));
    if let Some(((_, field, _), checks)) = given().next() {
        checks.apply(errors, &metric[*field], &path.to(field));
    }
    for (ty, field, _) in SOURCES {
        if metric["type"] == ty && !has(metric, field) {
            errors.add(FieldError::required(
                path.to(field),
                "must populate information for the given metric source",
            ));
        } else if metric["type"] != ty && has(metric, field) && given().count() > 1 {
            errors.add(FieldError::forbidden(path.to(field), "must populate the given metric source only"));
        }
    }
}

/// Of what can be scaled only replication controllers are of the core group.
fn grouped(errors: &mut Errors, target: &Value, path: &Path<'_>) {
    let version = text(target, "apiVersion");
    let holds = target["kind"] == "ReplicationController" || version.contains('/');
    errors.must(&path.to("apiVersion"), version, holds, "apiVersion must specify API group");
}

fn version(given: &str) -> Vec<String> {
    given
        .matches('/')
        .nth(1)
        .map(|_| format!("unexpected GroupVersion string: {given}"))
        .into_iter()
        .collect()
}

fn is_target(ty: &Value) -> bool {
    matches!(ty.as_str(), Some("Utilization" | "Value" | "AverageValue"))
}

fn resource(errors: &mut Errors, name: &Value, path: &Path<'_>) {
    if let Some(name) = name.as_str().filter(|name| !name.is_empty()) {
        resources::container_resource_name(errors, name, path);
    }
}

fn most(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let path = path.to("maxReplicas");
    let most = number(spec, "maxReplicas").unwrap_or_default();
    if most < 1 {
        errors.add(FieldError::invalid(path, most, "must be greater than 0"));
    }
    if number(spec, "minReplicas").is_some_and(|least| most < least) {
        errors.add(FieldError::invalid(path, most, "must be greater than or equal to `minReplicas`"));
    }
}

fn positive(errors: &mut Errors, amount: &Value, path: &Path<'_>) {
    let parsed = amount.as_str().and_then(|amount| amount.parse::<Quantity>().ok());
    if parsed.is_some_and(|amount| amount.nanos() <= 0) {
        errors.add(FieldError::invalid(path, amount.clone(), "must be positive"));
    }
}

/// Without pods only a metric from elsewhere can ask for one.
fn wakes_up(errors: &mut Errors, autoscaler: &Value, _: &Path<'_>) {
    if number(&autoscaler["spec"], "minReplicas") != Some(0) {
        return;
    }
    let mut second = autoscaler.clone();
    if second["apiVersion"] == "autoscaling/v1" {
        to_v2(&mut second);
    }
    if !items(&second["spec"], "metrics").iter().any(|it| matches!(text(it, "type"), "Object" | "External")) {
        let why = "must specify at least one Object or External metric to support scaling to zero replicas";
        errors.add(FieldError::forbidden("spec.metrics", why));
    }
}
