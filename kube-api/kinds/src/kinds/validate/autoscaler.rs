//! Validates HorizontalPodAutoscalers in `autoscaling/v1` and `v2`.

use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use kube_api_schema::gates::BehaviorGate::HPAScaleToZero;
use kube_api_values::quantity::Quantity;
use serde_json::Value;

use super::check::FieldConstraint::{
    AtLeast, AtMost, Forbidden, Format, Gated, Include, NotNegative, OneOfIfSet, Required, RequiredFormat,
    Satisfies, Supported, When, With,
};
use super::{
    CompiledFieldRules, ErrorList, FieldConstraint, FieldPath, FieldRule, SPEC, formats, has, items, names,
    number, resources, text,
};
use crate::kinds::convert::autoscaler::to_v2;

pub(super) const AUTOSCALER: &[FieldRule] = &[
    (
        "spec!.minReplicas",
        Gated(HPAScaleToZero, &[], &[("", AtLeast(1, "must be greater than or equal to 1"))]),
    ),
    (
        "",
        Gated(HPAScaleToZero, &[("spec.minReplicas", NotNegative), ("", With(validate_scale_to_zero))], &[]),
    ),
    ("spec!", With(validate_max_replicas)),
    ("spec.scaleTargetRef", Include(OBJECT_REFERENCE)),
    ("spec.scaleTargetRef", With(validate_target_group)),
    ("spec", Include(V2_SPEC)),
    ("", When(|autoscaler| autoscaler["apiVersion"] == "autoscaling/v1", &[("", With(validate_as_v2))])),
];

/// The checks for the spec fields that only `autoscaling/v2` has.
const V2_SPEC: &[FieldRule] = &[
    ("metrics[].type", Required("must specify a metric source type")),
    ("metrics[].type", Supported(&["ContainerResource", "External", "Object", "Pods", "Resource"])),
    ("metrics[]", With(validate_metric)),
    ("behavior.scaleUp|scaleDown", Include(SCALING_RULES)),
];

const SCALING_RULES: &[FieldRule] = &[
    ("stabilizationWindowSeconds", AtLeast(0, "must be greater than or equal to zero")),
    ("stabilizationWindowSeconds", AtMost(3600, "must be less than or equal to 3600")),
    ("selectPolicy", OneOfIfSet(&["Disabled", "Max", "Min"])),
    ("policies", Required("must specify at least one Policy")),
    ("policies[].type", OneOfIfSet(&["Percent", "Pods"])),
    ("policies[].value|periodSeconds", AtLeast(1, "must be greater than zero")),
    ("policies[].periodSeconds", AtMost(1800, "must be less than or equal to 1800")),
    ("tolerance", NotNegative),
];

const OBJECT_REFERENCE: &[FieldRule] =
    &[("kind|name", RequiredFormat(formats::path_segment)), ("apiVersion", Format(api_version_errors))];

/// One variant of the `MetricSpec` union.
struct MetricSource {
    /// The value of `type` that selects this source.
    ty: &'static str,
    /// The field that describes the source.
    field: &'static str,
    rules: CompiledFieldRules,
}

impl MetricSource {
    fn new(ty: &'static str, field: &'static str, rules: &[FieldRule]) -> Self {
        Self { ty, field, rules: CompiledFieldRules::new(rules) }
    }
}

static METRIC_SOURCES: LazyLock<[MetricSource; 5]> = LazyLock::new(|| {
    [
        MetricSource::new("Object", "object", OBJECT_METRIC),
        MetricSource::new("External", "external", EXTERNAL_METRIC),
        MetricSource::new("Pods", "pods", PODS_METRIC),
        MetricSource::new("Resource", "resource", RESOURCE_METRIC),
        MetricSource::new("ContainerResource", "containerResource", CONTAINER_RESOURCE_METRIC),
    ]
});

const OBJECT_METRIC: &[FieldRule] = &[
    ("describedObject", Include(OBJECT_REFERENCE)),
    ("", Include(METRIC_AND_TARGET)),
    (
        "target",
        When(
            |to| !has(to, "value"),
            &[("averageValue", Required("must set either a target value or averageValue"))],
        ),
    ),
];
const EXTERNAL_METRIC: &[FieldRule] = &[
    ("", Include(METRIC_AND_TARGET)),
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
const PODS_METRIC: &[FieldRule] = &[
    ("", Include(METRIC_AND_TARGET)),
    ("target.averageValue", Required("must specify a positive target averageValue")),
];
const RESOURCE_METRIC: &[FieldRule] = &[
    ("name", Required("must specify a resource name")),
    ("", Include(METRIC_AND_TARGET)),
    ("target", When(|to| !has(to, "averageValue"), &[("averageUtilization", TARGET_REQUIRED)])),
    ("target", When(|to| has(to, "averageUtilization"), &[("averageValue", BOTH_TARGETS_FORBIDDEN)])),
];
const TARGET_REQUIRED: FieldConstraint =
    Required("must set either a target raw value or a target utilization");
const BOTH_TARGETS_FORBIDDEN: FieldConstraint =
    Forbidden("may not set both a target raw value and a target utilization");
const CONTAINER_RESOURCE_METRIC: &[FieldRule] = &[
    ("name", With(validate_resource_name)),
    ("container", Required("must specify a container")),
    ("container", Format(names::dns1123_label)),
    ("", Include(RESOURCE_METRIC)),
];

const METRIC_AND_TARGET: &[FieldRule] = &[
    ("metric.name", Required("must specify a metric name")),
    ("metric.name", Format(formats::path_segment)),
    ("target!.type", Required("must specify a metric target type")),
    ("target.type", Satisfies(is_target_type, "must be either Utilization, Value, or AverageValue")),
    ("target.value|averageValue", With(validate_positive_quantity)),
    ("target.averageUtilization", AtLeast(1, "must be greater than 0")),
];

fn validate_as_v2(errors: &mut ErrorList, v1: &Value, _: &FieldPath<'_>) {
    static CHECKS: LazyLock<CompiledFieldRules> = LazyLock::new(|| CompiledFieldRules::new(V2_SPEC));
    let mut v2 = v1.clone();
    to_v2(&mut v2);
    CHECKS.apply(errors, &v2["spec"], SPEC);
}

fn validate_metric(errors: &mut ErrorList, metric: &Value, path: &FieldPath<'_>) {
    // Only the first source that is set is validated in depth, whether or not `type` selects it.
    let mut present = METRIC_SOURCES.iter().filter(|source| has(metric, source.field));
    if let Some(source) = present.next() {
        source.rules.apply(errors, &metric[source.field], &path.child(source.field));
    }
    let has_several_sources = present.next().is_some();

    for source in METRIC_SOURCES.iter() {
        let path = path.child(source.field);
        let is_selected = metric["type"] == source.ty;
        let is_set = has(metric, source.field);
        if is_selected && !is_set {
            errors.add(FieldError::required(path, "must populate information for the given metric source"));
        } else if !is_selected && is_set && has_several_sources {
            errors.add(FieldError::forbidden(path, "must populate the given metric source only"));
        }
    }
}

/// Validates that `scaleTargetRef.apiVersion` has an API group. ReplicationController is the only scalable
/// kind in the core group.
fn validate_target_group(errors: &mut ErrorList, target: &Value, path: &FieldPath<'_>) {
    let version = text(target, "apiVersion");
    let has_group = version.split_once('/').is_some_and(|(group, _)| !group.is_empty());
    if !has_group && target["kind"] != "ReplicationController" {
        errors.invalid(&path.child("apiVersion"), version, "apiVersion must specify API group");
    }
}

fn api_version_errors(api_version: &str) -> Vec<String> {
    if api_version.matches('/').count() > 1 {
        return vec![format!("unexpected GroupVersion string: {api_version}")];
    }
    Vec::new()
}

fn is_target_type(ty: &Value) -> bool {
    matches!(ty.as_str(), Some("Utilization" | "Value" | "AverageValue"))
}

fn validate_resource_name(errors: &mut ErrorList, name: &Value, path: &FieldPath<'_>) {
    if let Some(name) = name.as_str().filter(|name| !name.is_empty()) {
        resources::validate_container_resource_name(errors, name, path);
    }
}

fn validate_max_replicas(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let path = path.child("maxReplicas");
    let max_replicas = number(spec, "maxReplicas").unwrap_or_default();
    if max_replicas < 1 {
        errors.add(FieldError::invalid(path, max_replicas, "must be greater than 0"));
    }
    if number(spec, "minReplicas").is_some_and(|min_replicas| max_replicas < min_replicas) {
        errors.add(FieldError::invalid(path, max_replicas, "must be greater than or equal to `minReplicas`"));
    }
}

fn validate_positive_quantity(errors: &mut ErrorList, amount: &Value, path: &FieldPath<'_>) {
    let parsed = amount.as_str().and_then(|amount| amount.parse::<Quantity>().ok());
    if parsed.is_some_and(|amount| amount.nanos() <= 0) {
        errors.add(FieldError::invalid(path, amount.clone(), "must be positive"));
    }
}

/// Validates that an HPA with `minReplicas: 0` has an `Object` or `External` metric, because no other metric
/// can scale up from zero pods.
fn validate_scale_to_zero(errors: &mut ErrorList, autoscaler: &Value, _: &FieldPath<'_>) {
    if number(&autoscaler["spec"], "minReplicas") != Some(0) {
        return;
    }
    let mut v2 = autoscaler.clone();
    if v2["apiVersion"] == "autoscaling/v1" {
        to_v2(&mut v2);
    }
    if !items(&v2["spec"], "metrics").iter().any(|it| matches!(text(it, "type"), "Object" | "External")) {
        let detail =
            "must specify at least one Object or External metric to support scaling to zero replicas";
        errors.add(FieldError::forbidden("spec.metrics", detail));
    }
}
