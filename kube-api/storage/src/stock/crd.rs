//! Converts CRDs from `v1beta1`, in which upstream still stores them. Upstream also reads `v1`, so they are
//! never converted back.

use serde_json::{Map, Value, json};

/// Fields that `v1beta1` sets once at the top level if all versions agree, each with its per-version name in `v1`.
const TOP_LEVEL_FIELDS: [(&str, &str); 4] = [
    ("validation", "schema"),
    ("subresources", "subresources"),
    ("additionalPrinterColumns", "additionalPrinterColumns"),
    ("selectableFields", "selectableFields"),
];

/// Converts a `v1beta1` CRD to `v1`. Other objects are left unchanged.
pub(super) fn to_v1(object: &mut Value) {
    if object["apiVersion"] != "apiextensions.k8s.io/v1beta1" {
        return;
    }
    object["apiVersion"] = "apiextensions.k8s.io/v1".into();
    let Some(spec) = object["spec"].as_object_mut() else { return };
    spec.remove("version");

    let mut shared = Map::new();
    for (old_name, new_name) in TOP_LEVEL_FIELDS {
        if let Some(value) = spec.remove(old_name) {
            shared.insert(new_name.to_owned(), value);
        }
    }
    for version in objects(spec.get_mut("versions")) {
        version.extend(shared.clone());
        for column in objects(version.get_mut("additionalPrinterColumns")) {
            if let Some(path) = column.remove("JSONPath") {
                column.insert("jsonPath".to_owned(), path);
            }
        }
    }

    // `v1` groups the settings of the conversion webhook in one field.
    if let Some(conversion) = spec.get_mut("conversion").and_then(Value::as_object_mut)
        && let Some(client) = conversion.remove("webhookClientConfig")
    {
        let versions = conversion.remove("conversionReviewVersions");
        let webhook = json!({"clientConfig": client, "conversionReviewVersions": versions});
        conversion.insert("webhook".to_owned(), webhook);
    }
}

/// Returns the objects in an optional list.
fn objects(list: Option<&mut Value>) -> impl Iterator<Item = &mut Map<String, Value>> {
    list.and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}
