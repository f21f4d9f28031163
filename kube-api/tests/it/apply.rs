//! Server-side apply and `managedFields`, tested with raw requests and kube-rs.

mod custom_resources;
mod ownership;

use std::sync::Arc;

use bytes::Bytes;
use http::{Method, Request};
use http_body_util::Full;
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::{Api, Patch, PatchParams};
use kube_api::auth::{self, Authorizer, Decision};
use kube_api::request::Verb;
use kube_api::{ApiServer, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::raw::{AdminFixture, TestResponse, admin};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub(crate) const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

async fn apply(admin: &AdminFixture, target: &str, config: &Value) -> TestResponse {
    admin.call(Method::PATCH, target, "application/apply-patch+yaml", config.to_string()).await
}

fn config_map(data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": data})
}

fn deployment(spec: Value) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec})
}

pub(crate) fn web_deployment(image: &str) -> Value {
    let container = json!({"name": "web", "image": image, "ports": [{"containerPort": 80}]});
    deployment(json!({
        "selector": {"matchLabels": {"app": "web"}},
        "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container]}},
    }))
}

/// Returns each `managedFields` entry as its manager, operation and subresource, with its fields.
fn managed_fields(object: &Value) -> Vec<(String, Value)> {
    let entries = object["metadata"]["managedFields"].as_array().cloned().unwrap_or_default();
    let name = |entry: &Value| {
        let text = |key: &str| entry[key].as_str().unwrap_or_default().to_owned();
        format!("{} {} {}", text("manager"), text("operation"), text("subresource")).trim_end().to_owned()
    };
    entries.iter().map(|entry| (name(entry), entry["fieldsV1"].clone())).collect()
}

#[track_caller]
fn assert_managed_fields(object: &Value, expected: &[(&str, Value)]) {
    let expected: Vec<(String, Value)> =
        expected.iter().map(|(name, fields)| ((*name).to_owned(), fields.clone())).collect();
    assert_eq!(managed_fields(object), expected);
}

#[tokio::test]
async fn server_side_apply_creates_merges_and_conflicts() {
    let admin = admin().await;
    let target = format!("{CONFIG_MAPS}/a?fieldManager=one");
    let created = apply(&admin, &target, &config_map(json!({"k": "1", "l": "1"}))).await;
    assert_eq!(created.code, 201, "{created:?}");
    let object = created.json();
    assert_managed_fields(&object, &[("one Apply", json!({"f:data": {"f:k": {}, "f:l": {}}}))]);
    let again = apply(&admin, &target, &config_map(json!({"k": "1", "l": "1"}))).await;
    assert_eq!((again.code, again.json()), (200, object), "nothing changes, not even the time");
    let other = format!("{CONFIG_MAPS}/a?fieldManager=two");
    let refused = apply(&admin, &other, &config_map(json!({"k": "2"}))).await;
    let text = "Apply failed with 1 conflict: conflict with \"one\": .data.k";
    assert_eq!(refused.status(), (409, "Conflict".to_owned(), text.to_owned()));
    let cause =
        json!({"reason": "FieldManagerConflict", "message": "conflict with \"one\"", "field": ".data.k"});
    assert_eq!(refused.json()["details"]["causes"], json!([cause]));
    let dry =
        apply(&admin, &format!("{other}&force=true&dryRun=All"), &config_map(json!({"k": "2"}))).await.ok();
    let expected =
        [("one Apply", json!({"f:data": {"f:l": {}}})), ("two Apply", json!({"f:data": {"f:k": {}}}))];
    assert_managed_fields(&dry, &expected);
    assert_eq!(admin.get(&format!("{CONFIG_MAPS}/a")).await.ok()["data"]["k"], "1");
    let forced = apply(&admin, &format!("{other}&force=true"), &config_map(json!({"k": "2"}))).await.ok();
    assert_managed_fields(&forced, &expected);
    assert_eq!(
        admin.get(&format!("{CONFIG_MAPS}/a")).await.ok(),
        forced,
        "what is answered is what is stored"
    );
}

#[tokio::test]
async fn server_side_apply_errors_match_upstream() {
    let admin = admin().await;
    let target = format!("{CONFIG_MAPS}/a?fieldManager=one");
    let with = |key: &str, value: Value| {
        let mut config = config_map(json!({}));
        config[key] = value;
        config
    };
    let owned = json!({"name": "a", "managedFields": [{}]});
    for (target, config, code, text) in [
        (
            format!("{CONFIG_MAPS}/a"),
            config_map(json!({})),
            422,
            "PatchOptions.meta.k8s.io \"\" is invalid: fieldManager: Required value: is required for apply patch",
        ),
        (target.clone(), with("kind", json!("Secret")), 400, "invalid object type: /v1, Kind=Secret"),
        (target.clone(), with("metadata", owned), 400, "metadata.managedFields must be nil"),
        (
            target.clone(),
            with("datum", json!(1)),
            500,
            "failed to create typed patch object (/a; /v1, Kind=ConfigMap): .datum: field not declared in schema",
        ),
        (
            target.clone(),
            with("metadata", json!({"name": "a", "uid": "u"})),
            409,
            "Operation cannot be fulfilled on configmaps \"a\": uid mismatch: the provided object specified uid u, and no existing object was found",
        ),
        (
            format!("{CONFIG_MAPS}/a/status?fieldManager=one"),
            config_map(json!({})),
            404,
            "the server could not find the requested resource",
        ),
    ] {
        let (found, _, message) = apply(&admin, &target, &config).await.status();
        assert_eq!((found, message.as_str()), (code, text));
    }
    let yaml = "\napiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: a\ndata:\n  foo: a\n  foo: b\n";
    let strict = format!("{target}&fieldValidation=Strict");
    let response = admin.call(Method::PATCH, &strict, "application/apply-patch+yaml", yaml).await;
    let (code, _, message) = response.status();
    assert!(code == 400 && message.contains("line 8: key \"foo\" already set in map"), "{message}");
    let response = admin.patch(&format!("{CONFIG_MAPS}/a?force=true"), "merge-patch", json!({})).await;
    assert!(response.status().2.contains("force: Forbidden: may not be specified for non-apply patch"));
    let applied =
        apply(&admin, &format!("{DEPLOYMENTS}/web/status?fieldManager=one"), &web_deployment("a")).await;
    assert_eq!(applied.code, 404, "only whole objects are created");
}

#[tokio::test]
async fn managed_fields_track_status_and_scale_separately() {
    let admin = admin().await;
    let mut config = web_deployment("1");
    config["spec"]["replicas"] = json!(2);
    apply(&admin, &format!("{DEPLOYMENTS}/web?fieldManager=one"), &config).await.ok();
    let status = json!({"status": {"replicas": 3}});
    let target = format!("{DEPLOYMENTS}/web/status?fieldManager=controller");
    admin.patch(&target, "merge-patch", status).await.ok();
    let scale = format!("{DEPLOYMENTS}/web/scale?fieldManager=scaler");
    admin.patch(&scale, "merge-patch", json!({"spec": {"replicas": 5}})).await.ok();
    let object = admin.get(&format!("{DEPLOYMENTS}/web")).await.ok();
    let replicas = json!({"f:spec": {"f:replicas": {}}});
    assert_eq!(
        managed_fields(&object)[1..],
        [
            ("scaler Update scale".to_owned(), replicas.clone()),
            ("controller Update status".to_owned(), json!({"f:status": {"f:replicas": {}}})),
        ]
    );
    // Applying `replicas` conflicts with the manager that scaled, and a Scale can itself be applied.
    let refused = apply(&admin, &format!("{DEPLOYMENTS}/web?fieldManager=one"), &config).await.status();
    let text = "Apply failed with 1 conflict: conflict with \"scaler\" with subresource \"scale\" using apps/v1: .spec.replicas";
    assert_eq!(refused, (409, "Conflict".to_owned(), text.to_owned()));
    let config = json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "web"}, "spec": {"replicas": 7}});
    let target = format!("{DEPLOYMENTS}/web/scale?fieldManager=applier");
    assert_eq!(apply(&admin, &target, &config).await.code, 409);
    let scaled = apply(&admin, &format!("{target}&force=true"), &config).await.ok();
    assert_eq!((&scaled["kind"], &scaled["spec"]["replicas"]), (&json!("Scale"), &json!(7)));
    let object = admin.get(&format!("{DEPLOYMENTS}/web")).await.ok();
    let entries = managed_fields(&object);
    assert!(entries.contains(&("applier Apply scale".to_owned(), replicas)), "{entries:?}");
    assert!(entries.iter().all(|(name, _)| !name.starts_with("scaler")), "{entries:?}");
    let config = json!({"apiVersion": "apps/v1", "kind": "Deployment", "status": {"replicas": 4}, "spec": {"replicas": 1}});
    let target = format!("{DEPLOYMENTS}/web/status?fieldManager=status&force=true");
    let object = apply(&admin, &target, &config).await.ok();
    assert_eq!((&object["status"]["replicas"], &object["spec"]["replicas"]), (&json!(4), &json!(7)));
    assert!(
        managed_fields(&object)
            .contains(&("status Apply status".to_owned(), json!({"f:status": {"f:replicas": {}}})))
    );
}

#[tokio::test]
async fn managed_fields_are_cleared_only_on_request() {
    let admin = admin().await;
    let one = format!("{CONFIG_MAPS}/a?fieldManager=one");
    for (kind, patch) in [
        ("merge-patch", json!({"metadata": {"managedFields": [{}]}})),
        ("strategic-merge-patch", json!({"metadata": {"managedFields": [{}]}})),
        ("json-patch", json!([{"op": "replace", "path": "/metadata/managedFields", "value": [{}]}])),
    ] {
        apply(&admin, &one, &config_map(json!({"k": "1"}))).await.ok();
        let cleared = admin.patch(&format!("{CONFIG_MAPS}/a"), kind, patch).await.ok();
        assert!(cleared["metadata"].get("managedFields").is_none(), "{kind}: {cleared}");
        let changed =
            admin.patch(&format!("{CONFIG_MAPS}/a"), "merge-patch", json!({"data": {"l": "1"}})).await.ok();
        assert!(managed_fields(&changed).is_empty(), "{kind}: {changed}");
    }
    let object = apply(&admin, &one, &config_map(json!({"k": "1"}))).await.ok();
    // An update with missing or incomplete `managedFields` leaves them unchanged.
    let mut unaware = object.clone();
    unaware["metadata"].as_object_mut().unwrap().remove("managedFields");
    assert_eq!(admin.put(&format!("{CONFIG_MAPS}/a"), unaware.clone()).await.ok(), object);
    unaware["metadata"]["managedFields"] = json!([{"manager": "x", "operation": "Update"}]);
    assert_eq!(admin.put(&format!("{CONFIG_MAPS}/a"), unaware.clone()).await.ok(), object);
    assert_eq!(admin.put(&format!("{CONFIG_MAPS}/a"), object.clone()).await.ok(), object);
    unaware["metadata"]["managedFields"] = json!([{"manager": 1}]);
    assert_eq!(admin.put(&format!("{CONFIG_MAPS}/a"), unaware).await.code, 400);
}

#[tokio::test]
async fn update_can_rewrite_managed_fields_and_reports_duplicates() {
    let admin = admin().await;
    let target = format!("{CONFIG_MAPS}/a?fieldValidation=Strict");
    let text = apply(&admin, &format!("{CONFIG_MAPS}/a?fieldManager=one"), &config_map(json!({"k": "1"})))
        .await
        .ok()
        .to_string();
    let put =
        |from: &str, to: &str| admin.call(Method::PUT, &target, "application/json", text.replace(from, to));
    for (field, path) in
        [("\"managedFields\":", "managedFields"), ("\"manager\":", "managedFields[0].manager")]
    {
        let refused = put(field, &format!("{field}null,{field}")).await.json();
        let message = refused["message"].as_str().unwrap();
        assert!(message.ends_with(&format!("duplicate field \"metadata.{path}\"")), "{message}");
    }
    assert_managed_fields(
        &put("\"one\"", "\"two\"").await.ok(),
        &[("two Apply", json!({"f:data": {"f:k": {}}}))],
    );
}

/// Allows every verb except `create`.
#[derive(Debug)]
struct DenyCreateAuthorizer;

#[async_trait::async_trait]
impl Authorizer for DenyCreateAuthorizer {
    async fn authorize(&self, request: &auth::Request) -> Decision {
        match request.info.verb {
            Verb::Create => Decision::NoOpinion(Arc::default()),
            _ => Decision::Allow(Arc::default()),
        }
    }
}

#[tokio::test]
async fn server_side_apply_needs_create_permission_for_new_object() {
    let server = ApiServer::builder(Arc::new(MemoryStore::new())).authorizer(Arc::new(DenyCreateAuthorizer));
    let service = server.build().await.unwrap().as_user(User::admin());
    let body = Bytes::from(config_map(json!({"k": "1"})).to_string());
    let request = Request::patch(format!("{CONFIG_MAPS}/a?fieldManager=one"));
    let request =
        request.header("content-type", "application/apply-patch+yaml").body(Full::new(body)).unwrap();
    assert_eq!(service.clone().oneshot(request).await.unwrap().status(), 403);
    let request = Request::get(format!("{CONFIG_MAPS}/a")).body(Full::new(Bytes::new())).unwrap();
    assert_eq!(service.oneshot(request).await.unwrap().status(), 404);
}

#[tokio::test]
async fn server_side_apply_works_with_kube_rs() {
    let client = admin().await.client().await;
    let deployments: Api<Deployment> = Api::default_namespaced(client);
    let params = PatchParams::apply("controller");
    let created = deployments.patch("web", &params, &Patch::Apply(web_deployment("1"))).await.unwrap();
    assert_eq!(created.metadata.managed_fields.as_ref().map(Vec::len), Some(1));
    let mut config = web_deployment("2");
    config["spec"]["template"]["spec"]["containers"][0].as_object_mut().unwrap().remove("ports");
    let changed = deployments.patch("web", &params, &Patch::Apply(config.clone())).await.unwrap();
    let container = Option::<k8s_openapi::api::apps::v1::DeploymentSpec>::from(changed.spec)
        .unwrap()
        .template
        .spec
        .unwrap()
        .containers
        .remove(0);
    assert_eq!((container.image.as_deref(), container.ports), (Some("2"), None));
    let error = deployments
        .patch("web", &PatchParams::apply("other"), &Patch::Apply(web_deployment("3")))
        .await
        .unwrap_err();
    let kube::Error::Api(status) = error else { panic!("{error}") };
    let field = ".spec.template.spec.containers[name=\"web\"].image";
    assert_eq!(
        status.message,
        format!("Apply failed with 1 conflict: conflict with \"controller\": {field}")
    );
    let forced = PatchParams::apply("other").force();
    deployments.patch("web", &forced, &Patch::Apply(web_deployment("3"))).await.unwrap();
}

#[tokio::test]
async fn create_keeps_supplied_managers_of_fields_that_it_does_not_set() {
    let admin = admin().await;
    let entry = json!({"manager": "earlier", "operation": "Apply", "apiVersion": "v1", "fieldsType": "FieldsV1",
        "fieldsV1": {"f:data": {"f:a": {}, "f:b": {}}}});
    let object = json!({"metadata": {"name": "a", "managedFields": [entry]}, "data": {"a": "1"}});

    let created = admin.post("/api/v1/namespaces/default/configmaps", object).await.ok();
    let entries = &created["metadata"]["managedFields"];
    assert_eq!(entries[0]["fieldsV1"], json!({"f:data": {"f:b": {}}}));
    assert_eq!(entries[1]["fieldsV1"], json!({"f:data": {".": {}, "f:a": {}}}));
}
