use serde_json::{Value, json};

use crate::custom_resource::crd_kinds::build_kinds;
use crate::kinds::{Kind, Scope};

fn definition() -> Value {
    let names = json!({"plural": "widgets", "singular": "widget", "kind": "Widget", "listKind": "WidgetList", "shortNames": ["w"]});
    let schema = json!({"type": "object", "properties": {
        "spec": {"type": "object", "properties": {"size": {"type": "integer", "default": 1}, "color": {"type": "string"}}},
        "status": {"type": "object", "properties": {"ready": {"type": "integer"}}},
    }});
    let subresources = json!({"status": {}, "scale": {"specReplicasPath": ".spec.size", "statusReplicasPath": ".status.ready"}});
    let version = |name: &str, is_stored: bool| {
        json!({
            "name": name, "served": true, "storage": is_stored, "deprecated": !is_stored, "subresources": subresources,
            "schema": {"openAPIV3Schema": schema}, "selectableFields": [{"jsonPath": ".spec.color"}],
            "additionalPrinterColumns": [{"name": "Size", "type": "integer", "jsonPath": ".spec.size"}],
        })
    };
    json!({
        "metadata": {"name": "widgets.example.com", "generation": 1, "uid": "u"},
        "spec": {"group": "example.com", "scope": "Cluster", "names": names, "versions": [version("v1beta1", false), version("v1", true)]},
        "status": {"acceptedNames": names, "conditions": [{"type": "Established", "status": "True"}]},
    })
}

#[test]
fn crd_yields_one_kind_per_served_version() {
    let kinds = build_kinds(Default::default(), &definition(), |_, _| None);
    let names: Vec<&str> = kinds.served.iter().map(|kind| kind.version.as_ref()).collect();
    assert_eq!(names, ["v1", "v1beta1"]);
    let [stored, other] = kinds.served.as_slice() else { panic!("{names:?}") };
    assert_eq!(
        (stored.scope, stored.short_names.len(), stored.is_storage_version()),
        (Scope::Cluster, 1, true)
    );
    assert_eq!(stored.schema.name, "com.example.v1.Widget");
    assert_eq!(stored.fields[0].pointer, "/spec/color");
    assert_eq!(stored.scale.spec, "/spec/size");
    assert_eq!(
        other.deprecation.as_deref(),
        Some("example.com/v1beta1 Widget is deprecated; use example.com/v1 Widget")
    );
    assert_eq!(stored.deprecation.as_deref(), None);
}

fn read(kind: &Kind, stored: Value) -> Value {
    let mut object = stored;
    kind.from_storage(&mut object);
    object
}

#[test]
fn stored_custom_resources_are_read_with_current_schema() {
    let kinds = build_kinds(Default::default(), &definition(), |_, _| None);
    let stored = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "a"}, "spec": {"old": true}});
    for kind in &kinds.served {
        let read = read(kind, stored.clone());
        assert_eq!(read["spec"], json!({"size": 1}));
        assert_eq!(read["apiVersion"], kind.api_version());
    }
}

#[test]
fn custom_resource_status_and_spec_update_separately() {
    let kinds = build_kinds(Default::default(), &definition(), |_, _| None);
    let kind = &kinds.served[0];
    let old = json!({"metadata": {"name": "a", "generation": 1, "labels": {"a": "b"}}, "spec": {"size": 1}});
    let mut new =
        json!({"metadata": {"name": "a", "labels": {}}, "spec": {"size": 2}, "status": {"ready": 1}});
    kind.prepare_status_update(&mut new, &old);
    assert_eq!(new["metadata"], old["metadata"]);
    assert_eq!((&new["spec"], &new["status"]), (&old["spec"], &json!({"ready": 1})));
    let mut new = json!({"metadata": {"name": "a"}, "spec": {"size": 2}, "status": {"ready": 1}});
    kind.prepare_update(&mut new, &old);
    assert_eq!((new.get("status"), &new["metadata"]["generation"]), (None, &json!(2)));
}

#[test]
fn custom_resource_validation_errors_are_capped() {
    let mut definition = definition();
    let schema = &mut definition["spec"]["versions"][1]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    schema["properties"]["tags"] =
        json!({"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "integer"}});
    let tags: Vec<usize> = (0..10_000).map(|number| number / 2).collect();
    let object = json!({"spec": {"tags": tags}});
    assert_eq!(
        build_kinds(Default::default(), &definition, |_, _| None).served[0].rules.validate(&object).len(),
        1000
    );
}
