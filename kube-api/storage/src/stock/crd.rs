//! Upstream still stores CRDs as `v1beta1`. It reads `v1` too, so nothing is converted back.

use serde_json::{Map, Value, json};

/// What `v1beta1` says once for all versions where they agree, and its name in a version.
const SHARED: [(&str, &str); 4] = [
    ("validation", "schema"),
    ("subresources", "subresources"),
    ("additionalPrinterColumns", "additionalPrinterColumns"),
    ("selectableFields", "selectableFields"),
];

/// Converts a CRD of `v1beta1`; other objects stay as they are.
pub(super) fn to_v1(object: &mut Value) {
    if object["apiVersion"] != "apiextensions.k8s.io/v1beta1" {
        return;
    }
    object["apiVersion"] = "apiextensions.k8s.io/v1".into();
    let Some(spec) = object["spec"].as_object_mut() else { return };
    spec.remove("version");
    let shared =
        Map::from_iter(SHARED.iter().filter_map(|(old, new)| Some(((*new).to_owned(), spec.remove(*old)?))));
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
