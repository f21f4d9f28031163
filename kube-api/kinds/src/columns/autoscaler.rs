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

fn target(metric: &Value, current: &Value) -> String {
    let source = metric.as_object().into_iter().flatten().find(|(_, source)| source.is_object());
    let Some((kind, source)) = source else { return "<unknown type>".to_owned() };
    let target = &source["target"];
    let resource = source["name"].as_str();
    let (field, unit, note) = match (target.get("averageValue"), resource) {
        (Some(_), None) if kind != "pods" => ("averageValue", "", " (avg)"),
        (Some(_), _) => ("averageValue", "", ""),
        (None, Some(_)) => ("averageUtilization", "%", ""),
        (None, None) => ("value", "", ""),
    };
    let amount = |of: &Value| {
        of.get(field).map_or_else(|| "<unknown>".to_owned(), |it| scalar_to_string(it, "") + unit)
    };
    let name = resource.map(|name| format!("{name}: ")).unwrap_or_default();
    format!("{name}{}/{}{note}", amount(&current[kind]["current"]), amount(target))
}
