//! Converts HorizontalPodAutoscalers between `autoscaling/v1` and `v2`. `v1` has fields only for CPU
//! utilization and keeps the rest in annotations, so that a round trip through a `v1` client loses nothing.

use kube_api_schema::Level;
use kube_api_schema::decode::decode_embedded_json;
use kube_api_schema::object::{field_mut, map_mut};
use serde_json::{Value, json};

use crate::kinds::builtin_kinds::builtin_schema;

const ANNOTATION_PREFIX: &str = "autoscaling.alpha.kubernetes.io/";
const TARGET_CPU_FIELD: &str = "targetCPUUtilizationPercentage";
const CURRENT_CPU_FIELD: &str = "currentCPUUtilizationPercentage";

/// The `v2` fields that `v1` keeps in annotations: the section, the field and the annotation's name.
const ANNOTATED_FIELDS: [(&str, &str, &str); 4] = [
    ("spec", "metrics", "metrics"),
    ("spec", "behavior", "behavior"),
    ("status", "currentMetrics", "current-metrics"),
    ("status", "conditions", "conditions"),
];

/// Maps metric fields: the metric source (empty for any), the `v1` field, and the `v2` parent and field.
/// Earlier rows take precedence.
const METRIC_FIELDS: [(&str, &str, &str, &str); 11] = [
    ("", "metricName", "metric", "name"),
    ("external", "metricSelector", "metric", "selector"),
    ("", "selector", "metric", "selector"),
    ("object", "averageValue", "target", "averageValue"),
    ("object", "averageValue", "current", "averageValue"),
    ("", "targetValue", "target", "value"),
    ("", "targetAverageValue", "target", "averageValue"),
    ("", "targetAverageUtilization", "target", "averageUtilization"),
    ("", "currentValue", "current", "value"),
    ("", "currentAverageValue", "current", "averageValue"),
    ("", "currentAverageUtilization", "current", "averageUtilization"),
];

/// Defaults a `v1` HPA without metrics to a target CPU utilization of 80%.
pub(in crate::kinds) fn default(object: &mut Value) {
    if object["apiVersion"] == "autoscaling/v1"
        && object["spec"].is_object()
        && object["metadata"]["annotations"][format!("{ANNOTATION_PREFIX}metrics")].is_null()
    {
        field_mut(object, "spec").entry(TARGET_CPU_FIELD).or_insert(80.into());
    }
}

pub(super) fn to_v1(object: &mut Value) {
    for (section, field, name) in ANNOTATED_FIELDS {
        let Some(mut value) = take(object, section, field) else { continue };
        match (field, &mut value) {
            ("metrics" | "currentMetrics", Value::Array(metrics)) => {
                let (number, amount) = if section == "spec" {
                    (TARGET_CPU_FIELD, "target")
                } else {
                    (CURRENT_CPU_FIELD, "current")
                };
                let percent = metrics.iter().find_map(|metric| cpu_utilization(metric, amount));
                field_mut(object, section)
                    .extend(percent.map(|percent| (number.to_owned(), percent.clone())));
                metrics.retain(|metric| cpu_utilization(metric, "target").is_none());
                metric_sources(metrics).for_each(|(kind, source)| metric_to_v1(kind, source));
            }
            ("behavior", _) => recase_keys(&mut value, str::make_ascii_uppercase),
            _ => {}
        }
        if !value.is_null() && value != json!([]) {
            let metadata = map_mut(object).entry("metadata").or_insert(Value::Null);
            field_mut(metadata, "annotations")
                .insert(format!("{ANNOTATION_PREFIX}{name}"), value.to_string().into());
        }
    }
}

pub(in crate::kinds) fn to_v2(object: &mut Value) {
    for (section, field, name) in ANNOTATED_FIELDS {
        let annotation = object
            .get_mut("metadata")
            .and_then(|metadata| take(metadata, "annotations", &format!("{ANNOTATION_PREFIX}{name}")));
        let Some(mut value) =
            annotation.and_then(|annotation| decode_embedded_json(annotation.as_str()?.as_bytes()).ok())
        else {
            continue;
        };
        match (field, &mut value) {
            ("metrics", Value::Array(all)) => {
                metric_sources(all).for_each(|(kind, it)| metric_to_v2(kind, it, "target"))
            }
            ("currentMetrics", Value::Array(all)) => {
                metric_sources(all).for_each(|(kind, it)| metric_to_v2(kind, it, "current"))
            }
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

/// Converts the `v1` target and current CPU utilization to `v2` resource metrics.
fn cpu_utilization_to_metrics(object: &mut Value) {
    let metric =
        |field: &str, amount: Value| json!({"type": "Resource", "resource": {"name": "cpu", field: amount}});
    if let Some(percent) = take(object, "spec", TARGET_CPU_FIELD) {
        let mut all = object["spec"]["metrics"].as_array().cloned().unwrap_or_default();
        all.push(metric("target", json!({"type": "Utilization", "averageUtilization": percent})));
        field_mut(object, "spec").insert("metrics".to_owned(), all.into());
    }
    if let Some(percent) = take(object, "status", CURRENT_CPU_FIELD) {
        let only = metric("current", json!({"averageUtilization": percent}));
        field_mut(object, "status").entry("currentMetrics").or_insert(json!([only]));
    }
}

fn cpu_utilization<'v>(metric: &'v Value, amount: &str) -> Option<&'v Value> {
    metric["resource"][amount].get("averageUtilization").filter(|_| metric["resource"]["name"] == "cpu")
}

fn take(holder: &mut Value, section: &str, field: &str) -> Option<Value> {
    holder.get_mut(section)?.as_object_mut()?.remove(field)
}

fn metric_sources(metrics: &mut [Value]) -> impl Iterator<Item = (&String, &mut Value)> {
    metrics.iter_mut().filter_map(Value::as_object_mut).flatten().filter(|(_, source)| source.is_object())
}

fn metric_to_v1(kind: &str, source: &mut Value) {
    for (_, flat, section, field) in METRIC_FIELDS.into_iter().filter(|line| ["", kind].contains(&line.0)) {
        if let Some(value) = take(source, section, field) {
            map_mut(source).insert(flat.to_owned(), value);
        }
    }
    map_mut(source).retain(|key, _| !matches!(key.as_str(), "metric" | "target" | "current"));
    super::rename(map_mut(source), "describedObject", "target");
}

/// Converts a metric source from its flat `v1` form to `v2`. `amount` is `target` for a spec and `current`
/// for a status.
fn metric_to_v2(kind: &str, source: &mut Value, amount: &str) {
    super::rename(map_mut(source), "target", "describedObject");
    let lines = METRIC_FIELDS
        .into_iter()
        .filter(|line| ["", kind].contains(&line.0) && ["metric", amount].contains(&line.2));
    for (_, flat, section, field) in lines {
        if let Some(value) = map_mut(source).remove(flat) {
            field_mut(source, section).insert(field.to_owned(), value);
        }
    }
    if let Some(Value::Object(target)) = source.get_mut("target") {
        let types = [("averageUtilization", "Utilization"), ("averageValue", "AverageValue")];
        let ty = types.iter().find(|(field, _)| target.contains_key(*field)).map_or("Value", |(_, ty)| ty);
        target.insert("type".to_owned(), ty.into());
    }
}

/// Changes the case of the first letter of every key: the `behavior` annotation uses Go's capitalized field names.
fn recase_keys(value: &mut Value, case: fn(&mut str)) {
    match value {
        Value::Array(list) => list.iter_mut().for_each(|element| recase_keys(element, case)),
        Value::Object(map) => {
            for (mut key, mut inner) in std::mem::take(map) {
                key.get_mut(..1).into_iter().for_each(case);
                recase_keys(&mut inner, case);
                map.insert(key, inner);
            }
        }
        _ => {}
    }
}
