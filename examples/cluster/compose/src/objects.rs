//! Helpers for untyped API access with `DynamicObject`. Each typed resource would add its whole schema to the
//! binary, for only a few fields.

use k8s_openapi::NamespaceResourceScope;
use kube::api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, Client, Resource};
use serde_json::Value;

use crate::Failure;

/// Returns an untyped `Api` for kind `K` in one namespace.
pub fn namespaced<K>(client: &Client, namespace: &str) -> Api<DynamicObject>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
{
    Api::namespaced_with(client.clone(), namespace, &ApiResource::erase::<K>(&()))
}

/// Returns an untyped, cluster-wide `Api` for kind `K`.
pub fn all<K: Resource<DynamicType = ()>>(client: &Client) -> Api<DynamicObject> {
    Api::all_with(client.clone(), &ApiResource::erase::<K>(&()))
}

/// Creates an object. Returns `false` if it already exists.
pub async fn create(api: &Api<DynamicObject>, object: Value) -> Result<bool, Failure> {
    match api.create(&PostParams::default(), &serde_json::from_value(object)?).await {
        Ok(_) => Ok(true),
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Creates an object unless it exists. Reads first, because admission runs before the conflict check and may
/// reject the create.
pub async fn ensure(api: &Api<DynamicObject>, object: Value) -> Result<(), Failure> {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    if api.get_metadata_opt(name).await?.is_none() {
        create(api, object).await?;
    }
    Ok(())
}

/// Creates an object, or merge-patches the existing object of the same name.
pub async fn put(api: &Api<DynamicObject>, object: Value) -> Result<(), Failure> {
    if !create(api, object.clone()).await? {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        api.patch(name, &PatchParams::default(), &Patch::Merge(&object)).await?;
    }
    Ok(())
}

/// Server-side applies an object as field manager `cluster`. Skips the write, and thus admission, if the
/// stored object already contains everything. Extra fields and list items do not trigger a write, because a
/// newer release on another node may have added them.
pub async fn apply(api: &Api<DynamicObject>, object: &Value) -> Result<(), Failure> {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    if let Some(stored) = api.get_opt(name).await?
        && contains(&serde_json::json!(stored), object)
    {
        return Ok(());
    }

    api.patch(name, &PatchParams::apply("cluster").force(), &Patch::Apply(object)).await?;
    Ok(())
}

/// Returns whether `stored` has every field and list item of `desired`. An RBAC rule must match exactly,
/// because an extra field may narrow it.
fn contains(stored: &Value, desired: &Value) -> bool {
    match (stored, desired) {
        (Value::Object(_), Value::Object(fields)) if !fields.contains_key("verbs") => {
            fields.iter().all(|(name, desired)| contains(&stored[name], desired))
        }
        (Value::Array(stored), Value::Array(desired)) => {
            desired.iter().all(|desired| stored.iter().any(|stored| contains(stored, desired)))
        }
        _ => stored == desired,
    }
}

/// Deletes the named object if it exists and satisfies `predicate`.
pub async fn delete_if(
    api: &Api<DynamicObject>,
    name: &str,
    predicate: impl Fn(&DynamicObject) -> bool,
) -> Result<(), Failure> {
    let Some(object) = api.get_opt(name).await?.filter(predicate) else { return Ok(()) };
    let same_uid = Preconditions { uid: object.metadata.uid, resource_version: None };
    match api.delete(name, &DeleteParams::default().preconditions(same_uid)).await {
        Ok(_) => Ok(()),
        // The object that satisfied the predicate is gone, or has been replaced.
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Returns whether one of `classes` is marked as the default class by `annotation`. A cluster should have
/// only one default.
pub fn has_default(classes: &[DynamicObject], annotation: &str) -> bool {
    let mut values = classes.iter().filter_map(|class| class.metadata.annotations.as_ref()?.get(annotation));
    values.any(|annotation| annotation == "true")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn default_class_requires_annotation_value_true() {
        let class = |mark: &str| {
            let class = json!({"metadata": {"name": "mine", "annotations": {"default": mark}}});
            serde_json::from_value::<DynamicObject>(class).unwrap()
        };
        assert!(has_default(&[class("false"), class("true")], "default"));
        assert!(!has_default(&[class("false")], "default") && !has_default(&[class("true")], "other"));
    }

    #[test]
    fn rbac_object_is_reapplied_only_if_rules_are_missing() {
        let (pods, nodes): (Value, Value) =
            ["pods", "nodes"].map(|resource| json!({"verbs": ["list"], "resources": [resource]})).into();
        let mut narrowed = pods.clone();
        narrowed["resourceNames"] = json!(["one"]);
        let desired = json!({"metadata": {"name": "a"}, "rules": [pods]});
        for (rules, expected) in
            [(json!([nodes, pods]), true), (json!([nodes]), false), (json!([narrowed]), false)]
        {
            assert_eq!(
                contains(&json!({"metadata": {"name": "a", "uid": "1"}, "rules": rules}), &desired),
                expected
            );
        }
    }
}
