//! Objects without their types: each type would bring its whole schema into the program, for a handful of fields.

use k8s_openapi::NamespaceResourceScope;
use kube::api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, Client, Resource};
use serde_json::Value;

use crate::Failure;

/// The objects of a kind in a namespace.
pub fn namespaced<K>(client: &Client, namespace: &str) -> Api<DynamicObject>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
{
    Api::namespaced_with(client.clone(), namespace, &ApiResource::erase::<K>(&()))
}

/// The objects of a kind in the whole cluster.
pub fn all<K: Resource<DynamicType = ()>>(client: &Client) -> Api<DynamicObject> {
    Api::all_with(client.clone(), &ApiResource::erase::<K>(&()))
}

/// Creates an object; whether it did not exist.
pub async fn create(api: &Api<DynamicObject>, object: Value) -> Result<bool, Failure> {
    match api.create(&PostParams::default(), &serde_json::from_value(object)?).await {
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(false),
        created => Ok(created.map(|_| true)?),
    }
}

/// Creates an object unless a read finds one of its name. Admission sees a create before the conflict does, and may refuse it.
pub async fn ensure(api: &Api<DynamicObject>, object: Value) -> Result<(), Failure> {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    if api.get_metadata_opt(name).await?.is_none() {
        create(api, object).await?;
    }
    Ok(())
}

/// Creates an object, or merges it into the one of its name.
pub async fn put(api: &Api<DynamicObject>, object: Value) -> Result<(), Failure> {
    if !create(api, object.clone()).await? {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        api.patch(name, &PatchParams::default(), &Patch::Merge(&object)).await?;
    }
    Ok(())
}

/// Server-side apply as the manager `cluster`, unless the stored object already has all of this, so that it does not pass admission
/// again. Further fields and list items are no reason to write: they may be those of a newer release on another machine.
pub async fn apply(api: &Api<DynamicObject>, object: &Value) -> Result<(), Failure> {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    if !api.get_opt(name).await?.is_some_and(|stored| contains(&serde_json::json!(stored), object)) {
        api.patch(name, &PatchParams::apply("cluster").force(), &Patch::Apply(object)).await?;
    }
    Ok(())
}

/// Whether `stored` has every field and list item of `wanted`. A rule counts only as it is, since a further field may narrow it.
fn contains(stored: &Value, wanted: &Value) -> bool {
    match (stored, wanted) {
        (Value::Object(_), Value::Object(fields)) if !fields.contains_key("verbs") => {
            fields.iter().all(|(name, wanted)| contains(&stored[name], wanted))
        }
        (Value::Array(stored), Value::Array(wanted)) => {
            wanted.iter().all(|wanted| stored.iter().any(|stored| contains(stored, wanted)))
        }
        _ => stored == wanted,
    }
}

/// Deletes the object of this name, if there is one of which `holds` is true.
pub async fn delete_if(
    api: &Api<DynamicObject>,
    name: &str,
    holds: impl Fn(&DynamicObject) -> bool,
) -> Result<(), Failure> {
    let Some(object) = api.get_opt(name).await?.filter(holds) else { return Ok(()) };
    let same = Preconditions { uid: object.metadata.uid, resource_version: None };
    match api.delete(name, &DeleteParams::default().preconditions(same)).await {
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
        deleted => Ok(deleted.map(drop)?),
    }
}

/// Whether one of these classes is marked as the one for whoever names none. There should be no second.
pub fn has_default(classes: &[DynamicObject], mark: &str) -> bool {
    let mut marks = classes.iter().filter_map(|class| class.metadata.annotations.as_ref()?.get(mark));
    marks.any(|mark| mark == "true")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_default_is_marked_as_true() {
        let class = |mark: &str| {
            let class = json!({"metadata": {"name": "mine", "annotations": {"default": mark}}});
            serde_json::from_value::<DynamicObject>(class).unwrap()
        };
        assert!(has_default(&[class("false"), class("true")], "default"));
        assert!(!has_default(&[class("false")], "default") && !has_default(&[class("true")], "other"));
    }

    #[test]
    fn rbac_object_is_rewritten_only_if_it_grants_less() {
        let (pods, nodes): (Value, Value) =
            ["pods", "nodes"].map(|resource| json!({"verbs": ["list"], "resources": [resource]})).into();
        let mut narrowed = pods.clone();
        narrowed["resourceNames"] = json!(["one"]);
        let wanted = json!({"metadata": {"name": "a"}, "rules": [pods]});
        for (rules, expected) in
            [(json!([nodes, pods]), true), (json!([nodes]), false), (json!([narrowed]), false)]
        {
            assert_eq!(
                contains(&json!({"metadata": {"name": "a", "uid": "1"}, "rules": rules}), &wanted),
                expected
            );
        }
    }
}
