use super::*;

fn api() -> OpenApi {
    OpenApi::new(Kinds::builtin().clone())
}

fn v3(group_version: &str) -> Value {
    serde_json::from_slice(&api().v3(group_version).unwrap().bytes).unwrap()
}

/// Recursively collects every `$ref` in a value.
fn collect_references(value: &Value, found: &mut Vec<String>) {
    match value {
        Value::Object(map) => {
            for (key, value) in map {
                match value.as_str() {
                    Some(target) if key == "$ref" => found.push(target.to_owned()),
                    _ => collect_references(value, found),
                }
            }
        }
        Value::Array(items) => items.iter().for_each(|item| collect_references(item, found)),
        _ => {}
    }
}

fn check_references(value: &Value) {
    let mut found = Vec::new();
    collect_references(value, &mut found);
    assert!(!found.is_empty());
    for target in found {
        assert!(value.pointer(target.strip_prefix('#').unwrap()).is_some(), "{target}");
    }
}

#[test]
fn openapi_v3_references_all_resolve() {
    let api = api();
    let index: Value = serde_json::from_slice(&api.v3_index()).unwrap();
    for (group_version, entry) in index["paths"].as_object().unwrap() {
        let document = api.v3(group_version).unwrap();
        let url = entry["serverRelativeURL"].as_str().unwrap();
        assert_eq!(url, format!("/openapi/v3/{group_version}?hash={}", document.hash));
        check_references(&serde_json::from_slice(&document.bytes).unwrap());
    }
    assert!(api.v3("apis/nothing/v1").is_none());
}

#[test]
fn openapi_patch_advertises_field_validation_and_dry_run() {
    let document = v3("apis/apps/v1");
    let patch = &document["paths"]["/apis/apps/v1/namespaces/{namespace}/deployments/{name}"]["patch"];
    assert_eq!(patch["x-kubernetes-action"], "patch");
    assert_eq!(patch["operationId"], "patchAppsV1NamespacedDeployment");
    let kind = json!({"group": "apps", "version": "v1", "kind": "Deployment"});
    assert_eq!(patch["x-kubernetes-group-version-kind"], kind);
    let parameters = patch["parameters"].as_array().unwrap();
    let has = |name: &str| parameters.iter().any(|p| p["name"] == name);
    assert!(has("fieldValidation") && has("dryRun"));
}

#[test]
fn openapi_operations_declare_response_codes_and_schemas() {
    let document = v3("api/v1");
    let operation = |path: &str, method: &str| {
        document["paths"][format!("/api/v1/namespaces/{{namespace}}/{path}")][method].clone()
    };
    let delete_responses = |path: &str| {
        let responses = operation(path, "delete")["responses"].clone();
        let codes: Vec<String> = responses.as_object().unwrap().keys().cloned().collect();
        let schema = responses["200"]["content"]["application/json"]["schema"]["$ref"].clone();
        (codes.join(" "), schema.as_str().unwrap().rsplit('.').next().unwrap().to_owned())
    };
    let expected = |codes: &str, kind: &str| (codes.to_owned(), kind.to_owned());
    assert_eq!(delete_responses("pods/{name}"), expected("200 202 401", "Pod"));
    assert_eq!(delete_responses("configmaps/{name}"), expected("200 202 401", "Status"));
    assert_eq!(delete_responses("pods"), expected("200 401", "Status"));
    let connect = &operation("pods/{name}/exec", "get")["operationId"];
    assert_eq!(connect, "connectCoreV1GetNamespacedPodExec");
}

#[test]
fn openapi_schemas_match_upstream_format() {
    let document = v3("apis/apps/v1");
    let schemas = &document["components"]["schemas"];
    let spec = &schemas["io.k8s.api.apps.v1.DeploymentSpec"];
    assert_eq!(spec["required"], json!(["selector", "template"]));
    assert_eq!(
        spec["properties"]["strategy"],
        json!({
            "allOf": [{"$ref": "#/components/schemas/io.k8s.api.apps.v1.DeploymentStrategy"}],
            "default": {},
            "description": "The deployment strategy to use to replace existing pods with new ones.",
            "x-kubernetes-patch-strategy": "retainKeys",
        })
    );
    let containers = &schemas["io.k8s.api.core.v1.PodSpec"]["properties"]["containers"];
    let item =
        json!({"allOf": [{"$ref": "#/components/schemas/io.k8s.api.core.v1.Container"}], "default": {}});
    assert_eq!(containers["items"], item);
    assert_eq!(containers["x-kubernetes-list-map-keys"], json!(["name"]));
}

#[test]
fn openapi_v2_is_one_self_contained_document() {
    let value: Value = serde_json::from_slice(&api().v2().bytes).unwrap();
    check_references(&value);
    let create = &value["paths"]["/api/v1/namespaces/{namespace}/pods"]["post"];
    assert!(create["parameters"].as_array().unwrap().iter().any(|p| p["in"] == "body"));
}
