//! Renders the configuration for `/configz`.
//!
//! Upstream serves its internal types there, so fields use their Go names and are never omitted. The configuration is
//! therefore serialized as for a file, its fields are renamed, and the omitted ones are added with Go's zero values.

use serde_json::{Map, Value, json};

use super::document::KubeSchedulerConfiguration;
use crate::internal::{NodeAffinity, NodeResourcesFit, PodTopologySpread, VolumeBinding};

/// Fields that hold Kubernetes API objects, whose contents keep their JSON names.
const API_OBJECT_FIELDS: [&str; 2] = ["addedAffinity", "defaultConstraints"];

/// Converts a fully defaulted configuration to JSON with upstream's internal field names.
pub(super) fn to_internal_json(document: &KubeSchedulerConfiguration) -> Result<Value, serde_json::Error> {
    let mut output = rename_fields(serde_json::to_value(document)?);
    if let Value::Object(fields) = &mut output {
        fill_document(fields);
    }
    Ok(output)
}

/// Gives all fields their Go names, recursively.
fn rename_fields(value: Value) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(rename_fields).collect(),
        Value::Object(fields) => {
            let mut renamed = Map::new();
            for (name, value) in fields {
                let value =
                    if API_OBJECT_FIELDS.contains(&name.as_str()) { value } else { rename_fields(value) };
                renamed.insert(go_field_name(&name), value);
            }
            Value::Object(renamed)
        }
        // Go serializes whole numbers without a fraction, even if they are floats.
        Value::Number(number) if number.is_f64() => match number.as_f64() {
            Some(value) if value.fract() == 0.0 => Value::from(value as i64),
            _ => Value::Number(number),
        },
        other => other,
    }
}

/// Returns a field's Go name: the capitalized JSON name, with initialisms in capitals.
fn go_field_name(json_name: &str) -> String {
    let mut name = match json_name {
        "qps" => "QPS",
        "urlPrefix" => "URLPrefix",
        "httpTimeout" => "HTTPTimeout",
        "tlsConfig" => "TLSConfig",
        "caFile" => "CAFile",
        "caData" => "CAData",
        other => other,
    }
    .to_owned();

    if let Some(first_letter) = name.get_mut(..1) {
        first_letter.make_ascii_uppercase();
    }
    name
}

fn fill_document(document: &mut Map<String, Value>) {
    // Upstream's response has the version under its JSON name, and no kind.
    let version = document.remove("ApiVersion").unwrap_or_default();
    document.insert("apiVersion".to_owned(), version);
    document.remove("Kind");
    fill_missing(document, json!({"Extenders": null, "DelayCacheUntilActive": false}));

    for profile in objects_in_list(document, "Profiles") {
        fill_profile(profile);
    }
    for extender in objects_in_list(document, "Extenders") {
        fill_extender(extender);
    }
}

fn fill_profile(profile: &mut Map<String, Value>) {
    fill_missing(profile, json!({"PercentageOfNodesToScore": null}));

    if let Some(Value::Object(sets)) = profile.get_mut("Plugins") {
        for set in sets.values_mut().filter_map(Value::as_object_mut) {
            fill_missing(set, json!({"Enabled": null, "Disabled": null}));
        }
    }
    for config in objects_in_list(profile, "PluginConfig") {
        fill_plugin_config(config);
    }
}

fn fill_plugin_config(config: &mut Map<String, Value>) {
    let zero_values = match config.get("Name").and_then(Value::as_str) {
        Some(NodeAffinity::NAME) => json!({"AddedAffinity": null}),
        Some(NodeResourcesFit::NAME) => json!({"IgnoredResources": null, "IgnoredResourceGroups": null}),
        Some(PodTopologySpread::NAME) => json!({"DefaultConstraints": null}),
        Some(VolumeBinding::NAME) => json!({"Shape": null}),
        _ => json!({}),
    };
    let Some(Value::Object(args)) = config.get_mut("Args") else { return };

    args.remove("ApiVersion");
    args.remove("Kind");
    fill_missing(args, zero_values);
    if let Some(Value::Object(strategy)) = args.get_mut("ScoringStrategy") {
        fill_missing(strategy, json!({"RequestedToCapacityRatio": null}));
    }
}

fn fill_extender(extender: &mut Map<String, Value>) {
    let zero_values = json!({
        "FilterVerb": "",
        "PreemptVerb": "",
        "PrioritizeVerb": "",
        "Weight": 0,
        "BindVerb": "",
        "EnableHTTPS": false,
        "TLSConfig": null,
        "NodeCacheCapable": false,
        "ManagedResources": null,
        "Ignorable": false,
    });
    fill_missing(extender, zero_values);

    // Omit the private key: permission to read the configuration must not allow impersonating the scheduler.
    if let Some(Value::Object(tls)) = extender.get_mut("TLSConfig") {
        tls.remove("KeyData");
    }
}

/// Adds the fields of the object `zero_values` that `fields` lacks.
fn fill_missing(fields: &mut Map<String, Value>, zero_values: Value) {
    let Value::Object(zero_values) = zero_values else { return };
    for (name, value) in zero_values {
        fields.entry(name).or_insert(value);
    }
}

/// Returns the objects in a field that is a list; none if it is missing or `null`.
fn objects_in_list<'a>(fields: &'a mut Map<String, Value>, name: &str) -> Vec<&'a mut Map<String, Value>> {
    match fields.get_mut(name) {
        Some(Value::Array(items)) => items.iter_mut().filter_map(Value::as_object_mut).collect(),
        _ => Vec::new(),
    }
}
