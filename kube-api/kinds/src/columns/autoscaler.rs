//! Formats the `Targets` column of a `HorizontalPodAutoscaler`: current and target metric values.

use kube_api_schema::object::list;
use serde_json::Value;

use super::cell_format::scalar_to_string;

const MAX_METRICS_SHOWN: usize = 2;

pub(super) fn targets(object: &Value) -> Value {
    let metrics = list(object, "/spec/metrics");
    let current = &object["status"]["currentMetrics"];
    let shown: Vec<_> = metrics
        .iter()
        .take(MAX_METRICS_SHOWN)
        .enumerate()
        .map(|(at, metric)| target(metric, &current[at]))
        .collect();
    match metrics.len() {
        0 => "<none>".into(),
        1..=MAX_METRICS_SHOWN => shown.join(", ").into(),
        all => format!("{} + {} more...", shown.join(", "), all - MAX_METRICS_SHOWN).into(),
    }
}

/// Formats one metric, such as `cpu: 20%/80%`.
fn target(metric: &Value, status: &Value) -> String {
    // A metric's only object is its source, under a key such as `resource`, `pods` or `external`.
    let source = metric.as_object().and_then(|fields| fields.iter().find(|(_, source)| source.is_object()));
    let Some((kind, source)) = source else { return "<unknown type>".to_owned() };

    let current = &status[kind]["current"];
    let target = &source["target"];
    let is_average = target.get("averageValue").is_some();

    // Only the sources `resource` and `containerResource` have a name.
    match source["name"].as_str() {
        Some(name) if is_average => format!("{name}: {}", ratio(current, target, "averageValue", "")),
        Some(name) => format!("{name}: {}", ratio(current, target, "averageUtilization", "%")),
        None if !is_average => ratio(current, target, "value", ""),
        None if kind == "pods" => ratio(current, target, "averageValue", ""),
        None => format!("{} (avg)", ratio(current, target, "averageValue", "")),
    }
}

fn ratio(current: &Value, target: &Value, field: &str, unit: &str) -> String {
    format!("{}/{}", amount(current.get(field), unit), amount(target.get(field), unit))
}

fn amount(value: Option<&Value>, unit: &str) -> String {
    match value {
        Some(value) => scalar_to_string(value, "") + unit,
        None => "<unknown>".to_owned(),
    }
}
