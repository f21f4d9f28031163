//! The two versions of autoscalers. The first has fields for the processor's utilization only, and carries the rest in
//! annotations, so that a client of it that reads and writes an object loses nothing.

use kube_api_schema::Level;
use kube_api_schema::object::{field_mut, map_mut};
use serde_json::{Value, json};

use crate::kinds::rows::definition;

const PREFIX: &str = "autoscaling.alpha.kubernetes.io/";
const TARGET: &str = "targetCPUUtilizationPercentage";
const CURRENT: &str = "currentCPUUtilizationPercentage";

/// The part and the field in the second version, and the annotation in the first.
const CARRIED: [(&str, &str, &str); 4] = [
    ("spec", "metrics", "metrics"),
    ("spec", "behavior", "behavior"),
    ("status", "currentMetrics", "current-metrics"),
    ("status", "conditions", "conditions"),
];

/// The source of a metric (empty: any), a field of it in the first version, and where that lies in the second.
/// Earlier lines take a field away from later ones.
const FIELDS: [(&str, &str, &str, &str); 11] = [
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

/// Who names no metric means the processor.
pub(in crate::kinds) fn default(object: &mut Value) {
    if object["apiVersion"] == "autoscaling/v1"
        && object["spec"].is_object()
        && object["metadata"]["annotations"][format!("{PREFIX}metrics")].is_null()
    {
        field_mut(object, "spec").entry(TARGET).or_insert(80.into());
    }
}

pub(super) fn to_v1(object: &mut Value) {
    for (part, field, name) in CARRIED {
        let Some(mut value) = take(object, part, field) else { continue };
        match (field, &mut value) {
            ("metrics" | "currentMetrics", Value::Array(metrics)) => {
                let (number, amount) = if part == "spec" { (TARGET, "target") } else { (CURRENT, "current") };
                let percent = metrics.iter().find_map(|metric| of_processor(metric, amount));
                field_mut(object, part).extend(percent.map(|percent| (number.to_owned(), percent.clone())));
                metrics.retain(|metric| of_processor(metric, "target").is_none());
                sources(metrics).for_each(|(kind, source)| flatten(kind, source));
            }
            ("behavior", _) => recase(&mut value, str::make_ascii_uppercase),
            _ => {}
        }
        if !value.is_null() && value != json!([]) {
            let metadata = map_mut(object).entry("metadata").or_insert(Value::Null);
            field_mut(metadata, "annotations").insert(format!("{PREFIX}{name}"), value.to_string().into());
        }
    }
}

pub(in crate::kinds) fn to_v2(object: &mut Value) {
    for (part, field, name) in CARRIED {
        let told = object
            .get_mut("metadata")
            .and_then(|metadata| take(metadata, "annotations", &format!("{PREFIX}{name}")));
        let Some(mut value) = told.and_then(|told| serde_json::from_str::<Value>(told.as_str()?).ok()) else {
            continue;
        };
        match (field, &mut value) {
            ("metrics", Value::Array(all)) => sources(all).for_each(|(kind, it)| nest(kind, it, "target")),
            ("currentMetrics", Value::Array(all)) => {
                sources(all).for_each(|(kind, it)| nest(kind, it, "current"))
            }
            _ => recase(&mut value, str::make_ascii_lowercase),
        }
        field_mut(object, part).insert(field.to_owned(), value);
    }
    processor(object);
    // Annotations can say anything. They carry only what every level has.
    if let Some(schema) = definition(Level::V1_35, "autoscaling", "v2", "HorizontalPodAutoscaler") {
        schema.mend(object);
    }
}

/// Makes metrics of the two numbers that the first version has.
fn processor(object: &mut Value) {
    let metric =
        |field: &str, amount: Value| json!({"type": "Resource", "resource": {"name": "cpu", field: amount}});
    if let Some(percent) = take(object, "spec", TARGET) {
        let mut all = object["spec"]["metrics"].as_array().cloned().unwrap_or_default();
        all.push(metric("target", json!({"type": "Utilization", "averageUtilization": percent})));
        field_mut(object, "spec").insert("metrics".to_owned(), all.into());
    }
    if let Some(percent) = take(object, "status", CURRENT) {
        let only = metric("current", json!({"averageUtilization": percent}));
        field_mut(object, "status").entry("currentMetrics").or_insert(json!([only]));
    }
}

fn of_processor<'v>(metric: &'v Value, amount: &str) -> Option<&'v Value> {
    metric["resource"][amount].get("averageUtilization").filter(|_| metric["resource"]["name"] == "cpu")
}

fn take(holder: &mut Value, part: &str, field: &str) -> Option<Value> {
    holder.get_mut(part)?.as_object_mut()?.remove(field)
}

fn sources(metrics: &mut [Value]) -> impl Iterator<Item = (&String, &mut Value)> {
    metrics.iter_mut().filter_map(Value::as_object_mut).flatten().filter(|(_, source)| source.is_object())
}

fn flatten(kind: &str, source: &mut Value) {
    for (_, flat, part, field) in FIELDS.into_iter().filter(|line| ["", kind].contains(&line.0)) {
        if let Some(value) = take(source, part, field) {
            map_mut(source).insert(flat.to_owned(), value);
        }
    }
    map_mut(source).retain(|key, _| !matches!(key.as_str(), "metric" | "target" | "current"));
    super::rename(map_mut(source), "describedObject", "target");
}

/// `amount`: whether the metric has a `target` or something `current`.
fn nest(kind: &str, source: &mut Value, amount: &str) {
    super::rename(map_mut(source), "target", "describedObject");
    let lines = FIELDS
        .into_iter()
        .filter(|line| ["", kind].contains(&line.0) && ["metric", amount].contains(&line.2));
    for (_, flat, part, field) in lines {
        if let Some(value) = map_mut(source).remove(flat) {
            field_mut(source, part).insert(field.to_owned(), value);
        }
    }
    if let Some(Value::Object(target)) = source.get_mut("target") {
        let types = [("averageUtilization", "Utilization"), ("averageValue", "AverageValue")];
        let ty = types.iter().find(|(field, _)| target.contains_key(*field)).map_or("Value", |(_, ty)| ty);
        target.insert("type".to_owned(), ty.into());
    }
}

/// The behaviour is carried with the capitals of Go's names.
fn recase(value: &mut Value, case: fn(&mut str)) {
    match value {
        Value::Array(list) => list.iter_mut().for_each(|element| recase(element, case)),
        Value::Object(map) => {
            for (mut key, mut inner) in std::mem::take(map) {
                key.get_mut(..1).into_iter().for_each(case);
                recase(&mut inner, case);
                map.insert(key, inner);
            }
        }
        _ => {}
    }
}
