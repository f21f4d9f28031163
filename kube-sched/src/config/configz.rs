//! Renders the configuration for `/configz`. Upstream serves its internal types there, so fields use their Go
//! names and are never omitted.

use serde_json::{Map, Value, json};

use super::document::KubeSchedulerConfiguration;
use crate::internal::{NodeAffinity, NodeResourcesFit, PodTopologySpread, VolumeBinding};

/// Fields whose Go name is not just the capitalized JSON name.
const GO_FIELD_NAMES: [(&str, &str); 6] = [
    ("qps", "QPS"),
    ("urlPrefix", "URLPrefix"),
    ("httpTimeout", "HTTPTimeout"),
    ("tlsConfig", "TLSConfig"),
    ("caFile", "CAFile"),
    ("caData", "CAData"),
];
/// Fields that hold Kubernetes API objects, whose contents keep their JSON names.
const API_OBJECT_FIELDS: [&str; 2] = ["addedAffinity", "defaultConstraints"];

/// Converts a fully defaulted configuration to JSON with upstream's internal field names.
pub(super) fn to_internal_json(document: &KubeSchedulerConfiguration) -> Result<Value, serde_json::Error> {
    let mut output = rename_fields(serde_json::to_value(document)?);
    if let Some(fields) = output.as_object_mut() {
        let version = fields.remove("ApiVersion").unwrap_or_default();
        fields.insert("apiVersion".to_owned(), version);
        fields.remove("Kind");
        fill_missing(fields, &json!({"Extenders": null, "DelayCacheUntilActive": false}));
    }
    list_items_mut(&mut output, "Profiles").for_each(fill_profile);
    list_items_mut(&mut output, "Extenders").for_each(fill_extender);
    Ok(output)
}

fn list_items_mut<'a>(value: &'a mut Value, field: &str) -> impl Iterator<Item = &'a mut Map<String, Value>> {
    let list = value.get_mut(field).and_then(Value::as_array_mut);
    list.into_iter().flatten().filter_map(Value::as_object_mut)
}

fn rename_fields(value: Value) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(rename_fields).collect(),
        Value::Object(fields) => fields.into_iter().map(|(name, value)| rename_field(&name, value)).collect(),
        // Go serializes whole numbers without a fraction, even if they are floats.
        Value::Number(number) if number.is_f64() => match number.as_f64() {
            Some(value) if value.fract() == 0.0 => Value::from(value as i64),
            _ => Value::Number(number),
        },
        other => other,
    }
}

fn rename_field(name: &str, value: Value) -> (String, Value) {
    let value = if API_OBJECT_FIELDS.contains(&name) { value } else { rename_fields(value) };
    if let Some((_, go_name)) = GO_FIELD_NAMES.iter().find(|(json_name, _)| *json_name == name) {
        return ((*go_name).to_owned(), value);
    }
    let mut letters = name.chars();
    let first = letters.next().map(|letter| letter.to_ascii_uppercase());
    (first.into_iter().chain(letters).collect(), value)
}

fn fill_missing(fields: &mut Map<String, Value>, defaults: &Value) {
    for (name, value) in defaults.as_object().into_iter().flatten() {
        fields.entry(name.clone()).or_insert_with(|| value.clone());
    }
}

fn fill_profile(profile: &mut Map<String, Value>) {
    fill_missing(profile, &json!({"PercentageOfNodesToScore": null}));
    let sets = profile.get_mut("Plugins").and_then(Value::as_object_mut);
    for set in sets.into_iter().flatten().filter_map(|(_, set)| set.as_object_mut()) {
        fill_missing(set, &json!({"Enabled": null, "Disabled": null}));
    }
    let configs = profile.get_mut("PluginConfig").and_then(Value::as_array_mut);
    configs.into_iter().flatten().for_each(fill_plugin_args);
}

fn fill_plugin_args(config: &mut Value) {
    let zero_values = match config["Name"].as_str() {
        Some(NodeAffinity::NAME) => json!({"AddedAffinity": null}),
        Some(NodeResourcesFit::NAME) => json!({"IgnoredResources": null, "IgnoredResourceGroups": null}),
        Some(PodTopologySpread::NAME) => json!({"DefaultConstraints": null}),
        Some(VolumeBinding::NAME) => json!({"Shape": null}),
        _ => json!({}),
    };
    let Some(args) = config["Args"].as_object_mut() else { return };
    args.remove("ApiVersion");
    args.remove("Kind");
    fill_missing(args, &zero_values);
    if let Some(strategy) = args.get_mut("ScoringStrategy").and_then(Value::as_object_mut) {
        fill_missing(strategy, &json!({"RequestedToCapacityRatio": null}));
    }
}

fn fill_extender(extender: &mut Map<String, Value>) {
    let zero_values = json!({"FilterVerb": "", "PreemptVerb": "", "PrioritizeVerb": "", "Weight": 0, "BindVerb": "",
        "EnableHTTPS": false, "TLSConfig": null, "NodeCacheCapable": false, "ManagedResources": null, "Ignorable": false});
    fill_missing(extender, &zero_values);
    // Omit the private key: permission to read the configuration must not allow impersonating the scheduler.
    if let Some(tls) = extender.get_mut("TLSConfig").and_then(Value::as_object_mut) {
        tls.remove("KeyData");
    }
}
