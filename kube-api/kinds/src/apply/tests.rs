use kube_api_schema::schema::structural;
use serde_json::{Value, json};

use super::field_set::FieldSet;
use super::*;
use crate::kinds::{Kind, Kinds, ResourceOrSubresource};

/// A test object that several field managers write.
struct ApplyFixture {
    kind: Kind,
    conversions: Conversions,
    api_version: String,
    live: Option<Value>,
    managed_fields: String,
    clock: u32,
}

impl ApplyFixture {
    fn new(group: &str, plural: &str) -> Self {
        Self::for_kind(Kinds::builtin().find(group, "v1", plural).unwrap())
    }

    fn for_kind(kind: &Kind) -> Self {
        Self {
            kind: kind.clone(),
            conversions: Conversions::default(),
            api_version: kind.api_version(),
            live: None,
            managed_fields: String::new(),
            clock: 0,
        }
    }

    fn versions(&self) -> ApiVersions<'_> {
        let scope = ManagedFieldsScope::new(&self.kind, ResourceOrSubresource::MainResource);
        ApiVersions { kind: &self.kind, served: Kinds::builtin(), scope, conversions: &self.conversions }
    }

    fn field_manager<'w>(&mut self, manager: &'w str, operation: ManagedFieldsOperation) -> FieldManager<'w> {
        self.clock += 1;
        let time = format!("2026-01-02T03:04:{:02}Z", self.clock);
        FieldManager {
            name: manager,
            operation,
            api_version: self.api_version.clone(),
            subresource: "",
            time,
        }
    }

    fn apply(&mut self, manager: &str, config: Value, force: bool) -> Result<Value, ApplyError> {
        let writer = self.field_manager(manager, ManagedFieldsOperation::Apply);
        let live = self.live.as_ref().map(|live| (live, self.managed_fields.as_str()));
        let applied = apply(live, &config, &self.versions(), &writer, force)?;
        self.managed_fields = applied.managed_fields;
        Ok(self.live.insert(applied.object).clone())
    }

    fn update(&mut self, manager: &str, new: Value) {
        let writer = self.field_manager(manager, ManagedFieldsOperation::Update);
        self.managed_fields = match &self.live {
            None => managed_fields_after_create(FieldManagers::default(), &new, &self.kind, &writer),
            Some(old) => {
                managed_fields_after_update(&self.managed_fields, old, &new, &self.versions(), &writer)
            }
        };
        self.live = Some(new);
    }

    /// Returns `"<manager> <operation>"` and the `fieldsV1` of every `managedFields` entry.
    fn entries(&self) -> Vec<(String, Value)> {
        let entries: Vec<Value> = serde_json::from_str(&self.managed_fields).unwrap_or_default();
        let name = |entry: &Value| format!("{} {}", entry["manager"], entry["operation"]).replace('"', "");
        entries.iter().map(|entry| (name(entry), entry["fieldsV1"].clone())).collect()
    }

    #[track_caller]
    fn assert_managed_fields(&self, expected: &[(&str, Value)]) {
        let expected: Vec<(String, Value)> =
            expected.iter().map(|(name, fields)| ((*name).to_owned(), fields.clone())).collect();
        assert_eq!(self.entries(), expected);
    }
}

#[track_caller]
fn assert_conflicts(result: Result<Value, ApplyError>, expected: &str) {
    let Err(ApplyError::Conflicts(conflicts)) = result else { panic!("{result:?}") };
    assert_eq!(kube_api_schema::error::Error::ApplyConflict(conflicts).to_string(), expected);
}

fn config_map(data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": data})
}

fn deployment(spec: Value) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "a"}, "spec": spec})
}

fn containers(items: Value) -> Value {
    deployment(json!({"template": {"spec": {"containers": items}}}))
}

#[test]
fn update_adds_and_removes_fields_of_its_own_manager() {
    let mut object = ApplyFixture::new("", "configmaps");
    object.update("a", config_map(json!({"kept": "1", "changed": "1", "removed": "1"})));
    object.update("a", config_map(json!({"kept": "1", "changed": "2", "added": "1"})));

    let fields = json!({"f:data": {".": {}, "f:added": {}, "f:changed": {}, "f:kept": {}}});
    object.assert_managed_fields(&[("a Update", fields)]);
}

#[test]
fn field_set_round_trips_and_supports_set_operations() {
    let read = |value: Value| FieldSet::parse(&value.to_string()).unwrap();
    let all = json!({"f:a": {".": {}, "f:b": {}, "k:{\"x\":1}": {}}, "f:c": {"v:\"d\"": {}}});
    let fields = read(all.clone());
    assert_eq!(serde_json::to_value(&fields).unwrap(), all);
    assert_eq!(fields.paths(9), [".a", ".a.b", ".a[x=1]", ".c[=\"d\"]"]);
    let other = read(json!({"f:a": {}, "f:c": {"v:\"d\"": {}, "v:\"e\"": {}}, "x:new": {}}));
    type FieldSetOperation = fn(&mut FieldSet, &FieldSet);
    let cases: [(FieldSetOperation, Value); 3] = [
        (FieldSet::subtract, json!({"f:a": {"f:b": {}, "k:{\"x\":1}": {}}})),
        (FieldSet::intersect, json!({"f:a": {}, "f:c": {"v:\"d\"": {}}})),
        (
            |a, b| a.union_with(b.clone()),
            json!({
                "f:a": {".": {}, "f:b": {}, "k:{\"x\":1}": {}}, "f:c": {"v:\"d\"": {}, "v:\"e\"": {}},
            }),
        ),
    ];
    for (change, expected) in cases {
        let mut changed = fields.clone();
        change(&mut changed, &other);
        assert_eq!(serde_json::to_value(&changed).unwrap(), expected);
        assert_eq!(read(expected), changed);
    }
}

/// Expects the `managedFields` that upstream writes for `kubectl create deployment`.
#[test]
fn create_assigns_all_fields_to_its_manager() {
    let mut object = ApplyFixture::new("apps", "deployments");
    let container = json!({
        "name": "web", "image": "nginx", "resources": {}, "securityContext": {"runAsUser": 1},
        "ports": [{"containerPort": 80, "protocol": "TCP"}],
    });
    let mut new = deployment(json!({
        "replicas": 1, "selector": {"matchLabels": {"app": "web"}},
        "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%"}},
        "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container]}},
    }));
    new["metadata"] = json!({"name": "a", "uid": "u", "generation": 1, "labels": {"app": "web"}});
    new["status"] = json!({"replicas": 3});
    object.update("kubectl-create", new);
    let port = json!({".": {}, "f:containerPort": {}, "f:protocol": {}});
    let container = json!({
        ".": {}, "f:name": {}, "f:image": {}, "f:resources": {}, "f:securityContext": {".": {}, "f:runAsUser": {}},
        "f:ports": {".": {}, "k:{\"containerPort\":80,\"protocol\":\"TCP\"}": port},
    });
    let template = json!({
        "f:metadata": {"f:labels": {".": {}, "f:app": {}}},
        "f:spec": {"f:containers": {"k:{\"name\":\"web\"}": container}},
    });
    object.assert_managed_fields(&[(
        "kubectl-create Update",
        json!({"f:metadata": {"f:labels": {".": {}, "f:app": {}}}, "f:spec": {
            "f:replicas": {}, "f:selector": {}, "f:template": template,
            "f:strategy": {"f:type": {}, "f:rollingUpdate": {".": {}, "f:maxSurge": {}}},
        }}),
    )]);
}

#[test]
fn update_takes_ownership_of_changed_fields() {
    let mut object = ApplyFixture::new("", "configmaps");
    object.apply("apply", config_map(json!({"key": "value"})), false).unwrap();
    object.assert_managed_fields(&[("apply Apply", json!({"f:data": {"f:key": {}}}))]);
    object.update("updater", config_map(json!({"key": "value", "new": "value"})));
    object.update("updater", config_map(json!({"key": "other", "new": "value"})));
    // A manager with no fields left is removed.
    object.assert_managed_fields(&[("updater Update", json!({"f:data": {"f:key": {}, "f:new": {}}}))]);
    object.update("remover", config_map(json!({"new": "value"})));
    object.assert_managed_fields(&[("updater Update", json!({"f:data": {"f:new": {}}}))]);
    let before = object.managed_fields.clone();
    object.update("nobody", config_map(json!({"new": "value"})));
    assert_eq!(object.managed_fields, before);
}

#[test]
fn apply_conflicts_name_the_field_managers() {
    let mut object = ApplyFixture::new("", "configmaps");
    object.apply("one", config_map(json!({"a": "1", "b": "1"})), false).unwrap();
    object.update("two", config_map(json!({"a": "1", "b": "2", "c": "2"})));
    let text = "Apply failed with 1 conflict: conflict with \"one\": .data.a";
    assert_conflicts(object.apply("three", config_map(json!({"a": "3"})), false), text);
    let text = "Apply failed with 3 conflicts: conflicts with \"one\":\n- .data.a\nconflicts with \"two\" using v1:\n- .data.b\n- .data.c";
    assert_conflicts(object.apply("three", config_map(json!({"a": "3", "b": "3", "c": "3"})), false), text);
    // Applying the same value shares ownership; a forced apply of another value takes it.
    object.apply("three", config_map(json!({"a": "1"})), false).unwrap();
    object.apply("four", config_map(json!({"b": "4"})), true).unwrap();
    object.assert_managed_fields(&[
        ("three Apply", json!({"f:data": {"f:a": {}}})),
        ("one Apply", json!({"f:data": {"f:a": {}}})),
        ("four Apply", json!({"f:data": {"f:b": {}}})),
        ("two Update", json!({"f:data": {"f:c": {}}})),
    ]);
}

#[test]
fn apply_prunes_omitted_fields_unless_shared() {
    let mut object = ApplyFixture::new("", "configmaps");
    object.apply("one", config_map(json!({"a": "1", "b": "1", "c": "1"})), false).unwrap();
    object.apply("two", config_map(json!({"b": "1"})), false).unwrap();
    let left = object.apply("one", config_map(json!({"c": "1"})), false).unwrap();
    assert_eq!(left["data"], json!({"b": "1", "c": "1"}));
    let left = object.apply("one", config_map(json!({})), false).unwrap();
    assert_eq!(left["data"], json!({"b": "1"}));
    let before = object.managed_fields.clone();
    object.apply("two", config_map(json!({"b": "1"})), false).unwrap();
    assert_eq!(object.managed_fields, before, "an apply that changes nothing has no time");
}

#[test]
fn apply_merges_lists_by_list_type() {
    let mut object = ApplyFixture::new("apps", "deployments");
    let one = json!([{"name": "a", "image": "1", "command": ["x", "y"]}, {"name": "b", "image": "1"}]);
    object.apply("one", containers(one), false).unwrap();
    // Another manager adds a sidecar container and sets a default.
    let mut live = object.live.clone().unwrap();
    let items = live["spec"]["template"]["spec"]["containers"].as_array_mut().unwrap();
    items.insert(1, json!({"name": "sidecar", "image": "2"}));
    items[0]["imagePullPolicy"] = json!("Always");
    object.update("two", live);
    let next = json!([{"name": "c"}, {"name": "a", "image": "3", "command": ["z"]}]);
    let merged = object.apply("one", containers(next), false).unwrap();
    let expected = json!([
        {"name": "c"}, {"name": "a", "image": "3", "command": ["z"], "imagePullPolicy": "Always"},
        {"name": "sidecar", "image": "2"},
    ]);
    assert_eq!(merged["spec"]["template"]["spec"]["containers"], expected);
    let finalizers = |names: Value| json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"finalizers": names}});
    object.apply("three", finalizers(json!(["a/a", "b/b"])), false).unwrap();
    object.apply("four", finalizers(json!(["b/b", "c/c"])), false).unwrap();
    let merged = object.apply("three", finalizers(json!([])), false).unwrap();
    assert_eq!(merged["metadata"]["finalizers"], json!(["b/b", "c/c"]));
}

#[test]
fn apply_prunes_omitted_port_with_its_defaults() {
    let mut object = ApplyFixture::new("apps", "deployments");
    object.apply("one", containers(json!([{"name": "a", "ports": [{"containerPort": 80}]}])), false).unwrap();
    let mut live = object.live.clone().unwrap();
    live["spec"]["template"]["spec"]["containers"][0]["ports"][0]["protocol"] = json!("TCP");
    object.live = Some(live);
    let merged = object.apply("one", containers(json!([{"name": "a"}])), false).unwrap();
    assert!(merged["spec"]["template"]["spec"]["containers"][0]["ports"].is_null(), "{merged}");
}

#[test]
fn first_apply_assigns_untracked_fields_to_before_first_apply() {
    let mut object = ApplyFixture::new("", "configmaps");
    object.live = Some(config_map(json!({"a": "1", "b": "1"})));
    object.update("silent", config_map(json!({"a": "2", "b": "1"})));
    assert_eq!(object.managed_fields, "", "nothing is tracked before somebody applies");
    let text = "Apply failed with 1 conflict: conflict with \"before-first-apply\" using v1: .data.a";
    assert_conflicts(object.apply("one", config_map(json!({"a": "1"})), false), text);
    object.apply("one", config_map(json!({"a": "1"})), true).unwrap();
    object.assert_managed_fields(&[
        ("one Apply", json!({"f:data": {"f:a": {}}})),
        ("before-first-apply Update", json!({"f:data": {".": {}, "f:b": {}}})),
    ]);
}

#[test]
fn kubectl_apply_migrates_from_last_applied_annotation() {
    const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
    let mut object = ApplyFixture::new("", "configmaps");
    let mut live = config_map(json!({"a": "1", "b": "1"}));
    live["metadata"]["annotations"] = json!({ANNOTATION: live.to_string()});
    object.update("kubectl-client-side-apply", live);
    let change = config_map(json!({"a": "2"}));
    assert_conflicts(
        object.apply("other", change.clone(), false),
        "Apply failed with 1 conflict: conflict with \"kubectl-client-side-apply\" using v1: .data.a",
    );
    let merged = object.apply("kubectl", change.clone(), false).unwrap();
    assert_eq!(merged["metadata"]["annotations"][ANNOTATION], format!("{change}\n"));
    // A field that another manager has changed since the last client-side apply is still a conflict for kubectl.
    let mut live = merged;
    live["data"]["b"] = json!("3");
    object.update("editor", live);
    assert_conflicts(
        object.apply("kubectl", config_map(json!({"a": "3", "b": "4"})), false),
        "Apply failed with 1 conflict: conflict with \"editor\" using v1: .data.b",
    );
}

#[test]
fn oldest_update_managers_merge_into_ancient_changes() {
    let mut object = ApplyFixture::new("", "configmaps");
    object.apply("applier", config_map(json!({"z": ""})), false).unwrap();
    for at in 0..20 {
        let mut live = object.live.clone().unwrap();
        live["data"][format!("k{at}")] = json!("");
        object.update(&format!("updater-{at}"), live);
    }
    let entries = object.entries();
    assert_eq!(entries.len(), 11);
    assert_eq!(
        (entries[1].0.as_str(), entries[2].0.as_str()),
        ("ancient-changes Update", "updater-11 Update")
    );
    assert_eq!(entries[1].1["f:data"].as_object().unwrap().len(), 11);
}

#[test]
fn apply_rejects_configuration_that_mismatches_schema() {
    for (spec, expected) in [
        (json!({"foo": 1}), ".spec.foo: field not declared in schema"),
        (json!({"replicas": "1"}), ".spec.replicas: expected numeric (int or float), got string"),
        (
            json!({"template": {"spec": {"containers": [{"name": "a"}, {"name": "a"}]}}}),
            ".spec.template.spec.containers: duplicate entries for key [name=\"a\"]",
        ),
        (
            json!({"paused": 1, "template": {"metadata": {"labels": {"a": 1}}}}),
            "errors:\n  .spec.paused: expected boolean, got &{1}\n  .spec.template.metadata.labels.a: expected string, got &value.valueUnstructured{Value:1}",
        ),
    ] {
        let error =
            ApplyFixture::new("apps", "deployments").apply("one", deployment(spec), false).unwrap_err();
        assert_eq!(error, ApplyError::SchemaMismatch(expected.to_owned()));
    }
}

#[test]
fn apply_treats_a_raw_extension_as_atomic() {
    let mut object = ApplyFixture::new("apps", "controllerrevisions");
    let revision = |data: Value| json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "data": data, "revision": 1});

    object.apply("one", revision(json!({"a": {"b": 1}, "c": [1, {"d": 2}]})), false).unwrap();
    object.assert_managed_fields(&[("one Apply", json!({"f:data": {}, "f:revision": {}}))]);
    assert_conflicts(
        object.apply("two", revision(json!({"a": {"e": 1}})), false),
        "Apply failed with 1 conflict: conflict with \"one\": .data",
    );
}

#[test]
fn apply_merges_custom_resources_by_structural_schema() {
    let port = json!({"type": "object", "properties": {"port": {"type": "integer"}, "protocol": {"type": "string", "default": "TCP"}}});
    let ports = json!({
        "type": "array", "items": port, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["port", "protocol"],
    });
    let free = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let spec = json!({"type": "object", "properties": {"ports": ports, "free": free}});
    let schema =
        structural("com.example.v1.Widget", &json!({"type": "object", "properties": {"spec": spec}}));
    let kind = Kinds::builtin().find("", "v1", "configmaps").unwrap();
    let mut object = ApplyFixture::for_kind(&Kind { schema, ..(**kind).clone() });
    let widget =
        |spec: Value| json!({"apiVersion": "v1", "kind": "Widget", "metadata": {"name": "a"}, "spec": spec});
    object.apply("one", widget(json!({"ports": [{"port": 1}], "free": {"a": [1]}})), false).unwrap();
    let merged = object.apply("two", widget(json!({"ports": [{"port": 2}]})), false).unwrap();
    assert_eq!(merged["spec"]["ports"], json!([{"port": 1}, {"port": 2}]));
    object.assert_managed_fields(&[
        ("one Apply", json!({"f:spec": {
            "f:free": {"f:a": {}}, "f:ports": {"k:{\"port\":1,\"protocol\":\"TCP\"}": {".": {}, "f:port": {}}},
        }})),
        ("two Apply", json!({"f:spec": {
            "f:ports": {"k:{\"port\":2,\"protocol\":\"TCP\"}": {".": {}, "f:port": {}}},
        }})),
    ]);
    let error = object.apply("one", widget(json!({"other": 1})), false).unwrap_err();
    assert_eq!(error, ApplyError::SchemaMismatch(".spec.other: field not declared in schema".to_owned()));
}
