//! The `None` conversion strategy, for a CRD whose stored versions have different schemas.
//!
//! An object is pruned and defaulted by the version that it is stored in. Other CRDs need no converter,
//! because one watch cache in the storage version can serve all their versions.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_schema::error::Result;
use kube_api_schema::object::{map_mut, text};
use serde_json::Value;

use crate::convert::Converter;
use crate::crd::definition::{items, storage_version, versions};
use crate::crd::pruning;
use crate::crd::structural_schema::VersionSchemas;
use crate::lookup::Lookup;

#[derive(Debug)]
struct NoneConverter(VersionSchemas);

/// Returns the converter if the CRD needs it.
pub(super) fn for_crd(crd: &Value, schemas: &VersionSchemas) -> Option<Arc<dyn Converter>> {
    let storage = storage_version(crd)?;
    let storage_schema = &storage["schema"]["openAPIV3Schema"];
    let stored_names = items(crd, "/status/storedVersions");

    for version in versions(crd) {
        let schema = &version["schema"]["openAPIV3Schema"];
        if stored_names.contains(&version["name"]) && !eq_for_decoding(schema, storage_schema) {
            return Some(Arc::new(NoneConverter(schemas.clone())));
        }
    }
    None
}

#[async_trait]
impl Converter for NoneConverter {
    async fn convert(&self, mut objects: Vec<Value>, version: &str, _: &dyn Lookup) -> Result<Vec<Value>> {
        for object in &mut objects {
            if let Some(source) = self.0.get(text(object, "/apiVersion")) {
                pruning::prune(source, object);
                pruning::apply_defaults(source, object);
            }

            map_mut(object).insert("apiVersion".to_owned(), version.into());
            if let Some(target) = self.0.get(version) {
                pruning::prune(target, object);
            }
        }
        Ok(objects)
    }

    async fn convert_verbatim(&self, mut object: Value, version: &str, _: &dyn Lookup) -> Result<Value> {
        map_mut(&mut object).insert("apiVersion".to_owned(), version.into());
        Ok(object)
    }
}

/// Whether two schemas prune and default alike.
fn eq_for_decoding(left: &Value, right: &Value) -> bool {
    const KEYWORDS: [&str; 5] = [
        "type",
        "default",
        "nullable",
        "x-kubernetes-preserve-unknown-fields",
        "x-kubernetes-embedded-resource",
    ];

    if !left.is_object() || !right.is_object() {
        return left == right;
    }

    let has_equal_properties = match (&left["properties"], &right["properties"]) {
        (Value::Object(left), Value::Object(right)) if left.len() == right.len() => {
            left.iter().all(|(name, left)| right.get(name).is_some_and(|right| eq_for_decoding(left, right)))
        }
        (left, right) => left == right,
    };

    has_equal_properties
        && KEYWORDS.into_iter().all(|key| left[key] == right[key])
        && ["items", "additionalProperties"].into_iter().all(|key| eq_for_decoding(&left[key], &right[key]))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn crd_needs_converter_only_if_pruning_or_defaults_differ() {
        let schema = |items: Value| json!({"properties": {"a": {"items": items}}});
        for (items, is_equal) in [
            (json!({"description": "text", "maxLength": 1}), true),
            (json!({"default": 1}), false),
            (json!({"properties": {"description": {}}}), false),
        ] {
            assert_eq!(eq_for_decoding(&schema(json!({})), &schema(items)), is_equal);
        }
    }
}
