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
    let shared = Map::from_iter(
        TOP_LEVEL_FIELDS.iter().filter_map(|(old, new)| Some(((*new).to_owned(), spec.remove(*old)?))),
    );
    for version in objects(spec.get_mut("versions")) {
        version.extend(shared.clone());
        for column in objects(version.get_mut("additionalPrinterColumns")) {
            let path = column.remove("JSONPath");
            column.extend(path.map(|path| ("jsonPath".to_owned(), path)));
        }
    }
    let conversion = spec.get_mut("conversion").and_then(Value::as_object_mut);
    if let Some(conversion) = conversion.filter(|it| it.contains_key("webhookClientConfig")) {
        let [client, versions] =
            ["webhookClientConfig", "conversionReviewVersions"].map(|key| conversion.remove(key));
        conversion.insert(
            "webhook".to_owned(),
            json!({"clientConfig": client, "conversionReviewVersions": versions}),
        );
    }
}

fn objects(list: Option<&mut Value>) -> impl Iterator<Item = &mut Map<String, Value>> {
    list.and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}
