//! Converts HorizontalPodAutoscalers between `autoscaling/v1` and `v2`. `v1` has fields only for CPU
//! utilization and keeps the rest in annotations, so that a round trip through a `v1` client loses nothing.

use kube_api_schema::Level;
use kube_api_schema::decode::decode_embedded_json;
use kube_api_schema::object::{field_mut, map_mut};
use serde_json::{Value, json};

use self::SourcePart::{Current, Metric, Target};
use super::rename;
use crate::kinds::builtin_kinds::builtin_schema;

const ANNOTATION_PREFIX: &str = "autoscaling.alpha.kubernetes.io/";
const TARGET_CPU_FIELD: &str = "targetCPUUtilizationPercentage";
const CURRENT_CPU_FIELD: &str = "currentCPUUtilizationPercentage";
const DEFAULT_TARGET_CPU_PERCENT: u8 = 80;

/// A `v2` field that `v1` keeps in an annotation.
struct AnnotatedField {
    /// `spec` or `status`.
    section: &'static str,
    field: &'static str,
    /// The annotation's name after [`ANNOTATION_PREFIX`].
    annotation: &'static str,
}

const ANNOTATED_FIELDS: [AnnotatedField; 4] = [
    AnnotatedField { section: "spec", field: "metrics", annotation: "metrics" },
    AnnotatedField { section: "spec", field: "behavior", annotation: "behavior" },
    AnnotatedField { section: "status", field: "currentMetrics", annotation: "current-metrics" },
    AnnotatedField { section: "status", field: "conditions", annotation: "conditions" },
];

/// One of the objects into which `v2` groups the fields of a metric source.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SourcePart {
    /// The metric's name and selector.
    Metric,
    /// The desired value, in a spec.
    Target,
    /// The observed value, in a status.
    Current,
}

impl SourcePart {
    fn key(self) -> &'static str {
        match self {
            Self::Metric => "metric",
            Self::Target => "target",
            Self::Current => "current",
        }
    }
}

/// A field of a metric source, which is flat in `v1` and nested in `v2`.
struct MetricField {
    /// The only type of source that has the field, if not all do.
    only_in: Option<&'static str>,
    v1: &'static str,
    v2_parent: SourcePart,
    v2: &'static str,
}

impl MetricField {
    const fn new(v1: &'static str, v2_parent: SourcePart, v2: &'static str) -> Self {
        Self { only_in: None, v1, v2_parent, v2 }
    }

    const fn only_in(self, source_type: &'static str) -> Self {
        Self { only_in: Some(source_type), ..self }
    }

    fn applies_to(&self, source_type: &str) -> bool {
        self.only_in.is_none_or(|only| only == source_type)
    }
}

/// Earlier rows take precedence.
const METRIC_FIELDS: [MetricField; 11] = [
    MetricField::new("metricName", Metric, "name"),
    MetricField::new("metricSelector", Metric, "selector").only_in("external"),
    MetricField::new("selector", Metric, "selector"),
    MetricField::new("averageValue", Target, "averageValue").only_in("object"),
    MetricField::new("averageValue", Current, "averageValue").only_in("object"),
    MetricField::new("targetValue", Target, "value"),
    MetricField::new("targetAverageValue", Target, "averageValue"),
    MetricField::new("targetAverageUtilization", Target, "averageUtilization"),
    MetricField::new("currentValue", Current, "value"),
    MetricField::new("currentAverageValue", Current, "averageValue"),
    MetricField::new("currentAverageUtilization", Current, "averageUtilization"),
];

/// Defaults the target CPU utilization of a `v1` HPA without metrics.
pub(in crate::kinds) fn default(object: &mut Value) {
    if object["apiVersion"] == "autoscaling/v1"
        && object["spec"].is_object()
        && object["metadata"]["annotations"][format!("{ANNOTATION_PREFIX}metrics")].is_null()
    {
        field_mut(object, "spec").entry(TARGET_CPU_FIELD).or_insert(DEFAULT_TARGET_CPU_PERCENT.into());
    }
}

/// Converts a `v2` HPA to `v1`.
pub(super) fn to_v1(object: &mut Value) {
    for AnnotatedField { section, field, annotation } in ANNOTATED_FIELDS {
        let Some(mut value) = take(object, section, field) else { continue };
        match (field, &mut value) {
            ("metrics", Value::Array(metrics)) => {
                if let Some(percent) = metrics.iter().find_map(|metric| cpu_utilization(metric, Target)) {
                    field_mut(object, section).insert(TARGET_CPU_FIELD.to_owned(), percent.clone());
                }
                metrics_to_v1(metrics);
            }
            ("currentMetrics", Value::Array(metrics)) => {
                if let Some(percent) = metrics.iter().find_map(|metric| cpu_utilization(metric, Current)) {
                    field_mut(object, section).insert(CURRENT_CPU_FIELD.to_owned(), percent.clone());
                }
                metrics_to_v1(metrics);
            }
            ("behavior", _) => recase_keys(&mut value, str::make_ascii_uppercase),
            _ => {}
        }

        if !value.is_null() && value != json!([]) {
            let metadata = map_mut(object).entry("metadata").or_insert(Value::Null);
            let key = format!("{ANNOTATION_PREFIX}{annotation}");
            field_mut(metadata, "annotations").insert(key, value.to_string().into());
        }
    }
}

/// Converts a `v1` HPA to `v2`.
pub(in crate::kinds) fn to_v2(object: &mut Value) {
    for AnnotatedField { section, field, annotation } in ANNOTATED_FIELDS {
        let Some(mut value) = take_annotation(object, annotation) else { continue };
        match (field, &mut value) {
            ("metrics", Value::Array(metrics)) => metrics_to_v2(metrics, Target),
            ("currentMetrics", Value::Array(metrics)) => metrics_to_v2(metrics, Current),
            // The keys of `behavior` are capitalized. Those of `conditions` are not, and stay as they are.
            _ => recase_keys(&mut value, str::make_ascii_lowercase),
        }
        field_mut(object, section).insert(field.to_owned(), value);
    }
    cpu_utilization_to_metrics(object);

    // Annotations can hold arbitrary JSON, so normalize against the schema. They carry only the fields that
    // every supported Kubernetes version has.
    if let Some(schema) = builtin_schema(Level::V1_35, "autoscaling", "v2", "HorizontalPodAutoscaler") {
        schema.coerce(object);
    }
}

/// Removes an annotation and returns its JSON. A conversion cannot fail, so a malformed annotation is dropped.
fn take_annotation(object: &mut Value, name: &str) -> Option<Value> {
    let annotation = take(object.get_mut("metadata")?, "annotations", &format!("{ANNOTATION_PREFIX}{name}"))?;
    decode_embedded_json(annotation.as_str()?.as_bytes()).ok()
}

/// Converts the `v1` target and current CPU utilization to `v2` resource metrics.
fn cpu_utilization_to_metrics(object: &mut Value) {
    if let Some(percent) = take(object, "spec", TARGET_CPU_FIELD) {
        let target = json!({"type": "Utilization", "averageUtilization": percent});
        let mut metrics = object["spec"]["metrics"].as_array().cloned().unwrap_or_default();
        metrics.push(json!({"type": "Resource", "resource": {"name": "cpu", "target": target}}));
        field_mut(object, "spec").insert("metrics".to_owned(), metrics.into());
    }

    // The annotation of the current metrics includes the CPU utilization, so it takes precedence.
    if let Some(percent) = take(object, "status", CURRENT_CPU_FIELD) {
        let current = json!({"averageUtilization": percent});
        let metric = json!({"type": "Resource", "resource": {"name": "cpu", "current": current}});
        field_mut(object, "status").entry("currentMetrics").or_insert(json!([metric]));
    }
}

/// Returns the target or current percentage of a `v2` CPU metric.
fn cpu_utilization(metric: &Value, value_part: SourcePart) -> Option<&Value> {
    let resource = &metric["resource"];
    if resource["name"] != "cpu" {
        return None;
    }
    resource[value_part.key()].get("averageUtilization")
}

fn metrics_to_v1(metrics: &mut Vec<Value>) {
    // The target CPU utilization has a field of its own in `v1`.
    metrics.retain(|metric| cpu_utilization(metric, Target).is_none());

    for (source_type, source) in metric_sources(metrics) {
        for field in &METRIC_FIELDS {
            if field.applies_to(source_type)
                && let Some(value) = take(source, field.v2_parent.key(), field.v2)
            {
                map_mut(source).insert(field.v1.to_owned(), value);
            }
        }

        // In `v1`, `target` names the described object, so the `v2` field of that name has to go first.
        map_mut(source).retain(|key, _| !matches!(key.as_str(), "metric" | "target" | "current"));
        rename(map_mut(source), "describedObject", "target");
    }
}

/// Converts metrics from their flat `v1` form. Their values go into `value_part`.
fn metrics_to_v2(metrics: &mut [Value], value_part: SourcePart) {
    for (source_type, source) in metric_sources(metrics) {
        rename(map_mut(source), "target", "describedObject");

        for field in &METRIC_FIELDS {
            if field.applies_to(source_type)
                && (field.v2_parent == Metric || field.v2_parent == value_part)
                && let Some(value) = map_mut(source).remove(field.v1)
            {
                field_mut(source, field.v2_parent.key()).insert(field.v2.to_owned(), value);
            }
        }

        // `v1` has no type of target; it follows from the field that is set.
        if let Some(Value::Object(target)) = source.get_mut("target") {
            let target_type = if target.contains_key("averageUtilization") {
                "Utilization"
            } else if target.contains_key("averageValue") {
                "AverageValue"
            } else {
                "Value"
            };
            target.insert("type".to_owned(), target_type.into());
        }
    }
}

/// Iterates over the sources in a list of metrics, each with its field name, such as `pods` or `external`.
fn metric_sources(metrics: &mut [Value]) -> impl Iterator<Item = (&String, &mut Value)> {
    metrics.iter_mut().filter_map(Value::as_object_mut).flatten().filter(|(_, source)| source.is_object())
}

/// Removes and returns `object[parent][field]`.
fn take(object: &mut Value, parent: &str, field: &str) -> Option<Value> {
    object.get_mut(parent)?.as_object_mut()?.remove(field)
}

/// Changes the case of the first letter of every key: the `behavior` annotation uses Go's capitalized field names.
fn recase_keys(value: &mut Value, change_case: fn(&mut str)) {
    match value {
        Value::Array(items) => {
            for item in items {
                recase_keys(item, change_case);
            }
        }
        Value::Object(map) => {
            for (mut key, mut field) in std::mem::take(map) {
                if let Some(first_letter) = key.get_mut(..1) {
                    change_case(first_letter);
                }
                recase_keys(&mut field, change_case);
                map.insert(key, field);
            }
        }
        _ => {}
    }
}
