//! A configuration that nobody owns, as admission policies apply them.

use kube_api_schema::schema::SchemaRef;
use serde_json::Value;

use super::merge::merge;
use super::shape::Shape;

/// The object with all that the configuration says. What can only be replaced as a whole is refused: whoever names a part of it would
/// delete the rest.
pub fn overlay(object: &Value, config: &Value, schema: &SchemaRef) -> Result<Value, String> {
    let shape = Shape::Struct(schema.get());
    let wholes = wholes(config, shape, "").join(", ");
    if !wholes.is_empty() {
        return Err(format!(
            "invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {wholes}"
        ));
    }
    let mut object = object.clone();
    merge(&mut object, config, shape);
    Ok(object)
}

fn wholes(value: &Value, shape: Shape<'_>, path: &str) -> Vec<String> {
    match (value, shape) {
        (Value::Object(_) | Value::Array(_), Shape::Atomic) | (Value::Array(_), Shape::Deduced) => {
            vec![path.to_owned()]
        }
        (Value::Object(map), _) => map
            .iter()
            .flat_map(|(name, part)| wholes(part, shape.field(name), &format!("{path}.{name}")))
            .collect(),
        (Value::Array(items), _) => items
            .iter()
            .enumerate()
            .flat_map(|(at, item)| wholes(item, shape.items(), &format!("{path}[{at}]")))
            .collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn parts_are_merged_and_wholes_refused() {
        let schema = kube_api_schema::schema::builtin("io.k8s.api.core.v1.Container").unwrap();
        let [tcp, udp] = ["TCP", "UDP"].map(|protocol| json!({"containerPort": 53, "protocol": protocol}));
        let apply = |config| super::overlay(&json!({"ports": [tcp], "args": ["a"]}), &config, &schema);
        assert_eq!(apply(json!({"ports": [udp]})).unwrap()["ports"], json!([tcp, udp]));
        assert!(
            apply(json!({"args": ["b"]})).unwrap_err().ends_with("atomic arrays, maps or structs: .args")
        );
    }
}
