use kube_api_schema::schema::structural;
use serde_json::{Value, json};

use super::fields::Fields;
use super::*;
use crate::kinds::{Kind, Kinds, Part};

/// An object that several managers write.
struct Object {
    scope: Scope,
    api_version: String,
    live: Option<Value>,
    owners: String,
    clock: u32,
}

impl Object {
    fn new(group: &str, plural: &str) -> Self {
        Self::of(Kinds::builtin().find(group, "v1", plural).unwrap())
    }

    fn of(kind: &Kind) -> Self {
        let scope = Scope::new(kind, Part::Whole);
        Self { scope, api_version: kind.api_version(), live: None, owners: String::new(), clock: 0 }
    }

    fn writer<'w>(&mut self, manager: &'w str, operation: Operation) -> Writer<'w> {
        self.clock += 1;
        let time = format!("2026-01-02T03:04:{:02}Z", self.clock);
        Writer { manager, operation, api_version: self.api_version.clone(), subresource: "", time }
    }

    fn apply(&mut self, manager: &str, config: Value, force: bool) -> Result<Value, Refusal> {
        let writer = self.writer(manager, Operation::Apply);
        let live = self.live.as_ref().map(|live| (live, self.owners.as_str()));
        let applied = apply(live, &config, &self.scope, &writer, &|_, _, _| None, force)?;
        self.owners = applied.owners;
        Ok(self.live.insert(applied.object).clone())
    }

    fn update(&mut self, manager: &str, new: Value) {
        let writer = self.writer(manager, Operation::Update);
        self.owners = match &self.live {
            None => created(&new, &self.scope, &writer),
            Some(old) => updated(&self.owners, (old, &new), &self.scope, &writer, &|_, _, _| None),
        };
        self.live = Some(new);
    }

    /// Manager, operation and fields of every entry.
    fn entries(&self) -> Vec<(String, Value)> {
        let entries: Vec<Value> = serde_json::from_str(&self.owners).unwrap_or_default();
        let name = |entry: &Value| format!("{} {}", entry["manager"], entry["operation"]).replace('"', "");
        entries.iter().map(|entry| (name(entry), entry["fieldsV1"].clone())).collect()
    }

    #[track_caller]
    fn check(&self, expected: &[(&str, Value)]) {
        let expected: Vec<(String, Value)> =
            expected.iter().map(|(name, fields)| ((*name).to_owned(), fields.clone())).collect();
        assert_eq!(self.entries(), expected);
    }
}

#[track_caller]
fn conflicts(result: Result<Value, Refusal>, expected: &str) {
    let Err(Refusal::Conflicts(conflicts)) = result else { panic!("{result:?}") };
    assert_eq!(kube_api_schema::error::Error::ApplyConflict(conflicts).to_string(), expected);
}

fn map(data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": data})
}

fn deployment(spec: Value) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "a"}, "spec": spec})
}

fn containers(items: Value) -> Value {
    deployment(json!({"template": {"spec": {"containers": items}}}))
}

#[test]
fn sets_of_fields_are_trees() {
    let read = |value: Value| Fields::read(&value.to_string()).unwrap();
    let all = json!({"f:a": {".": {}, "f:b": {}, "k:{\"x\":1}": {}}, "f:c": {"v:\"d\"": {}}});
    let fields = read(all.clone());
    assert_eq!(serde_json::to_value(&fields).unwrap(), all);
    assert_eq!(fields.paths(9), [".a", ".a.b", ".a[x=1]", ".c[=\"d\"]"]);
    let other = read(json!({"f:a": {}, "f:c": {"v:\"d\"": {}, "v:\"e\"": {}}, "x:new": {}}));
    type Change = fn(&mut Fields, &Fields);
    let cases: [(Change, Value); 3] = [
        (Fields::subtract, json!({"f:a": {"f:b": {}, "k:{\"x\":1}": {}}})),
        (Fields::intersect, json!({"f:a": {}, "f:c": {"v:\"d\"": {}}})),
        (
            |a, b| a.unite(b.clone()),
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

/// What a stock server writes for `kubectl create deployment`.
#[test]
fn whoever_creates_owns_all_that_is_new() {
    let mut object = Object::new("apps", "deployments");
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
    object.check(&[(
        "kubectl-create Update",
        json!({"f:metadata": {"f:labels": {".": {}, "f:app": {}}}, "f:spec": {
            "f:replicas": {}, "f:selector": {}, "f:template": template,
            "f:strategy": {"f:type": {}, "f:rollingUpdate": {".": {}, "f:maxSurge": {}}},
        }}),
    )]);
}

#[test]
fn updates_take_what_they_change() {
    let mut object = Object::new("", "configmaps");
    object.apply("apply", map(json!({"key": "value"})), false).unwrap();
    object.check(&[("apply Apply", json!({"f:data": {"f:key": {}}}))]);
    object.update("updater", map(json!({"key": "value", "new": "value"})));
    object.update("updater", map(json!({"key": "other", "new": "value"})));
    // Who has nothing left is forgotten.
    object.check(&[("updater Update", json!({"f:data": {"f:key": {}, "f:new": {}}}))]);
    object.update("remover", map(json!({"new": "value"})));
    object.check(&[("updater Update", json!({"f:data": {"f:new": {}}}))]);
    let before = object.owners.clone();
    object.update("nobody", map(json!({"new": "value"})));
    assert_eq!(object.owners, before);
}

#[test]
fn conflicts_name_the_owners() {
    let mut object = Object::new("", "configmaps");
    object.apply("one", map(json!({"a": "1", "b": "1"})), false).unwrap();
    object.update("two", map(json!({"a": "1", "b": "2", "c": "2"})));
    let text = "Apply failed with 1 conflict: conflict with \"one\": .data.a";
    conflicts(object.apply("three", map(json!({"a": "3"})), false), text);
    let text = "Apply failed with 3 conflicts: conflicts with \"one\":\n- .data.a\nconflicts with \"two\" using v1:\n- .data.b\n- .data.c";
    conflicts(object.apply("three", map(json!({"a": "3", "b": "3", "c": "3"})), false), text);
    // The same value is shared, another one is taken by force.
    object.apply("three", map(json!({"a": "1"})), false).unwrap();
    object.apply("four", map(json!({"b": "4"})), true).unwrap();
    object.check(&[
        ("one Apply", json!({"f:data": {"f:a": {}}})),
        ("three Apply", json!({"f:data": {"f:a": {}}})),
        ("four Apply", json!({"f:data": {"f:b": {}}})),
        ("two Update", json!({"f:data": {"f:c": {}}})),
    ]);
}

#[test]
fn what_is_applied_no_more_goes_unless_others_have_it() {
    let mut object = Object::new("", "configmaps");
    object.apply("one", map(json!({"a": "1", "b": "1", "c": "1"})), false).unwrap();
    object.apply("two", map(json!({"b": "1"})), false).unwrap();
    let left = object.apply("one", map(json!({"c": "1"})), false).unwrap();
    assert_eq!(left["data"], json!({"b": "1", "c": "1"}));
    let left = object.apply("one", map(json!({})), false).unwrap();
    assert_eq!(left["data"], json!({"b": "1"}));
    let before = object.owners.clone();
    object.apply("two", map(json!({"b": "1"})), false).unwrap();
    assert_eq!(object.owners, before, "an apply that changes nothing has no time");
}

#[test]
fn lists_are_merged_by_their_type() {
    let mut object = Object::new("apps", "deployments");
    let one = json!([{"name": "a", "image": "1", "command": ["x", "y"]}, {"name": "b", "image": "1"}]);
    object.apply("one", containers(one), false).unwrap();
    // Somebody adds a container of their own and a default comes in.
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
fn a_port_that_is_applied_no_more_takes_its_defaults_along() {
    let mut object = Object::new("apps", "deployments");
    object.apply("one", containers(json!([{"name": "a", "ports": [{"containerPort": 80}]}])), false).unwrap();
    let mut live = object.live.clone().unwrap();
    live["spec"]["template"]["spec"]["containers"][0]["ports"][0]["protocol"] = json!("TCP");
    object.live = Some(live);
    let merged = object.apply("one", containers(json!([{"name": "a"}])), false).unwrap();
    assert!(merged["spec"]["template"]["spec"]["containers"][0]["ports"].is_null(), "{merged}");
}

#[test]
fn objects_from_before_belong_to_whoever_was_there() {
    let mut object = Object::new("", "configmaps");
    object.live = Some(map(json!({"a": "1", "b": "1"})));
    object.update("silent", map(json!({"a": "2", "b": "1"})));
    assert_eq!(object.owners, "", "nothing is tracked before somebody applies");
    let text = "Apply failed with 1 conflict: conflict with \"before-first-apply\" using v1: .data.a";
    conflicts(object.apply("one", map(json!({"a": "1"})), false), text);
    object.apply("one", map(json!({"a": "1"})), true).unwrap();
    object.check(&[
        ("one Apply", json!({"f:data": {"f:a": {}}})),
        ("before-first-apply Update", json!({"f:data": {".": {}, "f:b": {}}})),
    ]);
}

#[test]
fn kubectl_goes_on_where_its_annotation_ends() {
    const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
    let mut object = Object::new("", "configmaps");
    let mut live = map(json!({"a": "1", "b": "1"}));
    live["metadata"]["annotations"] = json!({ANNOTATION: live.to_string()});
    object.update("kubectl-client-side-apply", live);
    let change = map(json!({"a": "2"}));
    conflicts(
        object.apply("other", change.clone(), false),
        "Apply failed with 1 conflict: conflict with \"kubectl-client-side-apply\" using v1: .data.a",
    );
    let merged = object.apply("kubectl", change.clone(), false).unwrap();
    assert_eq!(merged["metadata"]["annotations"][ANNOTATION], format!("{change}\n"));
    // What somebody else changed since is a conflict for kubectl, too.
    let mut live = merged;
    live["data"]["b"] = json!("3");
    object.update("editor", live);
    conflicts(
        object.apply("kubectl", map(json!({"a": "3", "b": "4"})), false),
        "Apply failed with 1 conflict: conflict with \"editor\" using v1: .data.b",
    );
}

#[test]
fn old_updates_become_one_entry() {
    let mut object = Object::new("", "configmaps");
    object.apply("applier", map(json!({"z": ""})), false).unwrap();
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
fn configurations_are_of_their_type() {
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
        let refusal = Object::new("apps", "deployments").apply("one", deployment(spec), false).unwrap_err();
        assert_eq!(refusal, Refusal::Untyped(expected.to_owned()));
    }
}

#[test]
fn what_has_no_schema_is_owned_as_it_looks() {
    let mut object = Object::new("apps", "controllerrevisions");
    let revision = |data: Value| json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "data": data, "revision": 1});
    object.apply("one", revision(json!({"a": {"b": 1}, "c": [1, {"d": 2}]})), false).unwrap();
    object.apply("two", revision(json!({"a": {"e": 1}})), false).unwrap();
    object.check(&[
        ("one Apply", json!({"f:data": {"f:a": {".": {}, "f:b": {}}, "f:c": {}}, "f:revision": {}})),
        ("two Apply", json!({"f:data": {"f:a": {".": {}, "f:e": {}}}, "f:revision": {}})),
    ]);
    conflicts(
        object.apply("two", revision(json!({"c": [1]})), false),
        "Apply failed with 1 conflict: conflict with \"one\": .data.c",
    );
}

#[test]
fn custom_resources_are_merged_by_their_structural_schema() {
    let port = json!({"type": "object", "properties": {"port": {"type": "integer"}, "protocol": {"type": "string", "default": "TCP"}}});
    let ports = json!({
        "type": "array", "items": port, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["port", "protocol"],
    });
    let free = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let spec = json!({"type": "object", "properties": {"ports": ports, "free": free}});
    let schema =
        structural("com.example.v1.Widget", &json!({"type": "object", "properties": {"spec": spec}}));
    let kind = Kinds::builtin().find("", "v1", "configmaps").unwrap();
    let mut object = Object::of(&Kind { schema, ..(**kind).clone() });
    let widget =
        |spec: Value| json!({"apiVersion": "v1", "kind": "Widget", "metadata": {"name": "a"}, "spec": spec});
    object.apply("one", widget(json!({"ports": [{"port": 1}], "free": {"a": [1]}})), false).unwrap();
    let merged = object.apply("two", widget(json!({"ports": [{"port": 2}]})), false).unwrap();
    assert_eq!(merged["spec"]["ports"], json!([{"port": 1}, {"port": 2}]));
    object.check(&[
        ("one Apply", json!({"f:spec": {
            "f:free": {"f:a": {}}, "f:ports": {"k:{\"port\":1,\"protocol\":\"TCP\"}": {".": {}, "f:port": {}}},
        }})),
        ("two Apply", json!({"f:spec": {
            "f:ports": {"k:{\"port\":2,\"protocol\":\"TCP\"}": {".": {}, "f:port": {}}},
        }})),
    ]);
    let refusal = object.apply("one", widget(json!({"other": 1})), false).unwrap_err();
    assert_eq!(refusal, Refusal::Untyped(".spec.other: field not declared in schema".to_owned()));
}
