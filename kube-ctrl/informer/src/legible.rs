//! What makes sense in an object that does not.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::Key;

/// An object that exists but cannot be decoded.
///
/// Its fields can still be decoded one by one, by callers that know which are safe to use on their own.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Unreadable {
    /// Its metadata, without invalid fields.
    pub metadata: ObjectMeta,
    text: Box<str>,
}

impl Unreadable {
    pub(crate) fn new(text: &str) -> Self {
        Self { metadata: metadata(text), text: text.into() }
    }

    /// Its namespace and name.
    pub fn key(&self) -> Key {
        Key::from(&self.metadata)
    }

    /// Decodes one field, such as `spec`, dropping its invalid parts. Returns the default if the field is missing or
    /// has the wrong type.
    pub fn part<T: DeserializeOwned + Default>(&self, field: &str) -> T {
        part(&self.text, field)
    }
}

/// The metadata of any object, as far as it makes sense.
pub(crate) fn metadata(text: &str) -> ObjectMeta {
    #[derive(serde::Deserialize)]
    struct Whole {
        metadata: ObjectMeta,
    }
    serde_json::from_str(text).map_or_else(|_| part(text, "metadata"), |whole: Whole| whole.metadata)
}

fn part<T: DeserializeOwned + Default>(text: &str, field: &str) -> T {
    // Raw values have no depth limit, so that one field that is nested too deeply does not hide the others.
    let members = |text| serde_json::from_str::<BTreeMap<String, &RawValue>>(text).unwrap_or_default();
    let Some(part) = members(text).remove(field) else { return T::default() };
    let parse = |(name, value): (String, &RawValue)| Some((name, serde_json::from_str(value.get()).ok()?));
    let reads = |field: &(String, Value)| {
        serde_json::from_value::<T>(Value::Object(Map::from_iter([field.clone()]))).is_ok()
    };
    let legible: Map<String, Value> =
        members(part.get()).into_iter().filter_map(parse).filter(reads).collect();
    serde_json::from_value(Value::Object(legible)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::NodeSpec;

    use super::*;

    #[test]
    fn a_part_lacks_only_what_makes_no_sense() {
        let text = r#"{"metadata": {"namespace": "ns", "name": "n", "uid": "u", "labels": {"a": 1}, "generation": "x"},
            "spec": {"podCIDR": "10.0.0.0/24", "taints": 7}, "status": []}"#;
        let object = Unreadable::new(text);
        assert_eq!((object.key(), object.metadata.uid.as_deref()), (Key::new("ns", "n"), Some("u")));
        assert_eq!((&object.metadata.labels, object.metadata.generation), (&None, None));
        let spec: NodeSpec = object.part("spec");
        assert_eq!((spec.pod_cidr.as_deref(), spec.taints), (Some("10.0.0.0/24"), None));
        assert_eq!(object.part::<NodeSpec>("status"), NodeSpec::default());
        assert_eq!(object.part::<NodeSpec>("none"), NodeSpec::default());
    }
}
