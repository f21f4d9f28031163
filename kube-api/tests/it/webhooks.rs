//! Admission webhooks, called over TLS on loopback.

mod patches;
mod reinvocation;

use std::sync::Arc;

use http::Method;
use kube_api::Config;
use kube_api::internal::AuditAnnotations;
use kube_store::{MemoryStore, StoreExt};
use serde_json::{Value, json};
use test_support::Deadline;

use crate::apply::{DEPLOYMENTS, web_deployment};
use crate::custom::WIDGETS;
use crate::hooks::{FakeWebhookServer, patch_response};
use crate::raw::{AdminFixture, admin};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";

fn config_map(name: &str, data: Value) -> Value {
    json!({"metadata": {"name": name}, "data": data})
}

/// Registers webhooks and waits until they are active, by probing an extra marker webhook with dry-run creates.
pub(crate) async fn register_webhooks(admin: &AdminFixture, kind: &str, webhooks: Vec<Value>) {
    let name = format!("{}-{}", kind.to_lowercase(), webhooks.len());
    let plural = format!("{GROUP}/{}webhookconfigurations", kind.to_lowercase());
    let mut all = webhooks;
    let marker = json!({"kube-api.test/marker": name});
    let selector = json!({"matchLabels": marker});
    // The marker webhook rejects the probe object through its failing match condition, without being called,
    // which shows that the configuration is active.
    let mut gate = all[0].clone();
    gate["name"] = "gate.example.com".into();
    gate["objectSelector"] = selector;
    gate["matchConditions"] = json!([{"name": "gate", "expression": "object.nothing.there == 1"}]);
    gate["failurePolicy"] = "Fail".into();
    all.insert(0, gate);
    let configuration = json!({"metadata": {"name": name}, "webhooks": all});
    admin.post(&plural, configuration).await.ok();
    let probe = json!({"metadata": {"name": "marker", "labels": marker}});
    let deadline = Deadline::start();
    while admin.post(&format!("{MAPS}?dryRun=All"), probe.clone()).await.code != 403 {
        deadline.sleep(std::time::Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn mutating_webhooks_run_in_order_and_are_reinvoked() {
    let add =
        |key: &str| patch_response(&json!([{"op": "add", "path": format!("/data/{key}"), "value": "yes"}]));
    let hooks = FakeWebhookServer::start(move |path, request| {
        let has = |key: &str| request["object"]["data"].get(key).is_some();
        Some(match path {
            "first" if !has("first") => add("first"),
            "second" if has("first") && !has("second") => add("second"),
            "wrong" => patch_response(&json!([{"op": "add", "path": "/data", "value": 7}])),
            _ => json!({"allowed": true, "warnings": [format!("{path} was here")], "auditAnnotations": {"seen": "it"}}),
        })
    })
    .await;
    let admin = admin().await;
    let again = json!({"reinvocationPolicy": "IfNeeded"});
    let chosen = json!({"matchConditions": [{"name": "a", "expression": "object.metadata.name == 'wrong'"}]});
    let webhooks = vec![
        hooks.webhook("first", again),
        hooks.webhook("second", json!({})),
        hooks.webhook("wrong", chosen),
    ];
    register_webhooks(&admin, "Mutating", webhooks).await;
    let created = admin.post(MAPS, config_map("a", json!({"own": "1"}))).await;
    assert_eq!(created.ok()["data"], json!({"own": "1", "first": "yes", "second": "yes"}));
    assert_eq!((hooks.count("first"), hooks.count("second"), hooks.count("wrong")), (2, 1, 0));
    let warnings: Vec<_> = created.headers.get_all("warning").iter().collect();
    assert_eq!(warnings, ["299 - \"first was here\""]);
    // A webhook's patch must yield an object that conforms to the schema.
    let (code, _, message) = admin.post(MAPS, config_map("wrong", json!({"own": "1"}))).await.status();
    assert_eq!(code, 500, "{message}");
    assert!(message.contains("ConfigMap"), "{message}");
}

#[tokio::test]
async fn validating_webhook_denial_returns_its_message() {
    let hooks = FakeWebhookServer::start(|path, request| {
        let bad = request["object"]["data"]["bad"] == "yes";
        Some(match path {
            "judge" if bad => json!({"allowed": false, "status": {"reason": "Forbidden", "code": 403, "message": "bad data"}}),
            "moved" => json!({"location": "https://127.0.0.1:1/elsewhere"}),
            _ => json!({"allowed": true, "auditAnnotations": {"seen": "it"}}),
        })
    })
    .await;
    let admin = admin().await;
    let moved = json!({"objectSelector": {"matchLabels": {"moved": "yes"}}});
    let webhooks = vec![hooks.webhook("judge", json!({})), hooks.webhook("moved", moved)];
    register_webhooks(&admin, "Validating", webhooks).await;
    let refused = admin.post(MAPS, config_map("a", json!({"bad": "yes"}))).await.status();
    let expected = "admission webhook \"judge.example.com\" denied the request: bad data";
    assert_eq!(refused, (403, "Forbidden".to_owned(), expected.to_owned()));
    let request = http::Request::post(MAPS).header("content-type", "application/json");
    let fine = admin.send(request.body(config_map("a", json!({})).to_string().into()).unwrap()).await;
    let annotations = fine.extensions().get::<AuditAnnotations>().unwrap();
    assert_eq!(annotations.0["judge.example.com/seen"], "it");
    // The redirect is not followed, and its location does not leak into the error.
    let labelled = |label: &str| json!({"metadata": {"name": "b", "labels": {label: "yes"}}});
    let (code, _, message) = admin.post(MAPS, labelled("moved")).await.status();
    assert_eq!(code, 500);
    assert!(message.contains("302") && !message.contains("elsewhere"), "{message}");
}

#[tokio::test]
async fn admission_webhook_calls_are_recorded_in_metrics() {
    let hooks = FakeWebhookServer::start(|path, _| match path {
        "silent" => None,
        _ => Some(json!({"allowed": false, "status": {"code": 418}})),
    })
    .await;
    let admin = admin().await;
    let silent = json!({"failurePolicy": "Ignore", "timeoutSeconds": 1, "objectSelector": {"matchLabels": {"ask": "silent"}}});
    let judge = json!({
        "objectSelector": {"matchLabels": {"ask": "judge"}},
        "matchConditions": [{"name": "a", "expression": "object.metadata.name != 'b'"}],
    });
    let webhooks = vec![hooks.webhook("silent", silent), hooks.webhook("judge", judge)];
    register_webhooks(&admin, "Validating", webhooks).await;
    let create = async |name: &str, ask: &str| {
        admin.post(MAPS, json!({"metadata": {"name": name, "labels": {"ask": ask}}})).await.code
    };
    assert_eq!(
        [create("a", "judge").await, create("b", "judge").await, create("c", "silent").await],
        [418, 201, 201]
    );
    let page = admin.get("/metrics").await;
    let page = std::str::from_utf8(&page.bytes).unwrap();
    let judge = r#"name="judge.example.com",type="validating",operation="CREATE""#;
    let condition = r#"name="judge.example.com",kind="webhook",type="validating",operation="CREATE""#;
    for line in [
        r#"apiserver_admission_controller_admission_duration_seconds_count{name="NamespaceLifecycle",type="validate",operation="CREATE",rejected="false"} "#.to_owned(),
        r#"apiserver_admission_step_admission_duration_seconds_count{type="validate",operation="CREATE",rejected="true"} "#.to_owned(),
        format!(r#"apiserver_admission_webhook_admission_duration_seconds_count{{{judge},rejected="true"}} 1"#),
        format!(r#"apiserver_admission_webhook_request_total{{{judge},code="418",rejected="true"}} 1"#),
        format!(r#"apiserver_admission_webhook_rejection_count{{{judge},error_type="no_error",rejection_code="418"}} 1"#),
        r#"apiserver_admission_webhook_fail_open_count{name="silent.example.com",type="validating"} 1"#.to_owned(),
        format!("apiserver_admission_match_condition_exclusions_total{{{condition}}} 1"),
        format!("apiserver_admission_match_condition_evaluation_seconds_count{{{condition}}} 2"),
        r#"rest_client_requests_total{code="200",method="POST",host="127.0.0.1:"#.to_owned(),
        r#"apiserver_watch_cache_initializations_total{group="",resource="configmaps"} 1"#.to_owned(),
        r#"apiserver_watch_cache_queue_bytes{group="",resource="configmaps"} 0"#.to_owned(),
    ] {
        assert!(page.contains(&line), "{line}\n{page}");
    }
}

#[tokio::test]
async fn security_webhook_sees_changes_and_timeout_fails_closed() {
    let hooks =
        FakeWebhookServer::start(|path, _| (path != "silent").then(|| json!({"allowed": true}))).await;
    let admin = admin().await;
    let silent = |policy: &str| {
        let only = json!({"matchLabels": {"ask": policy}});
        json!({"timeoutSeconds": 1, "failurePolicy": policy, "objectSelector": only, "name": format!("{}.example.com", policy.to_lowercase())})
    };
    let webhooks = vec![
        hooks.webhook("sees", json!({})),
        hooks.webhook("silent", silent("Fail")),
        hooks.webhook("silent", silent("Ignore")),
    ];
    register_webhooks(&admin, "Validating", webhooks).await;
    admin.post(MAPS, config_map("a", json!({"n": "1"}))).await.ok();
    let labels = json!({"metadata": {"labels": {"x": "y"}, "annotations": {"b": "c"}}, "data": {"n": "2"}});
    admin.patch(&format!("{MAPS}/a"), "merge-patch", labels).await.ok();
    let request = hooks.calls.lock().unwrap().last().unwrap().1.clone();
    assert_eq!(
        (&request["operation"], &request["userInfo"]["username"]),
        (&json!("UPDATE"), &json!("kubernetes-admin"))
    );
    let old = &request["oldObject"];
    let new = &request["object"];
    assert_eq!((&old["data"]["n"], &new["data"]["n"]), (&json!("1"), &json!("2")));
    assert!(old["metadata"].get("labels").is_none() && new["metadata"]["labels"]["x"] == "y");
    let labelled_for =
        |policy: &str| json!({"metadata": {"name": policy.to_lowercase(), "labels": {"ask": policy}}});
    let (code, _, message) = admin.post(MAPS, labelled_for("Fail")).await.status();
    assert_eq!(code, 500);
    assert!(
        message.contains("failed calling webhook \"fail.example.com\"")
            && message.contains("context deadline exceeded"),
        "{message}"
    );
    admin.post(MAPS, labelled_for("Ignore")).await.ok();
    assert_eq!(admin.get(&format!("{MAPS}/fail")).await.code, 404);
}

#[tokio::test]
async fn webhooks_are_not_called_for_webhook_configurations() {
    let hooks = FakeWebhookServer::start(|_, _| Some(json!({"allowed": false}))).await;
    let admin = admin().await;
    let everything = json!({"rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"], "operations": ["*"]}]});
    register_webhooks(&admin, "Validating", vec![hooks.webhook("no", everything)]).await;
    let deleted = admin.delete("/api/v1/namespaces/kube-system/serviceaccounts/none").await;
    assert_eq!(deleted.code, 404);
    let (code, _, message) =
        admin.delete("/apis/networking.k8s.io/v1/servicecidrs/kubernetes").await.status();
    assert_eq!(
        (code, message.as_str()),
        (400, "admission webhook \"no.example.com\" denied the request without explanation")
    );
    let own = format!("{GROUP}/validatingwebhookconfigurations/validating-1");
    admin.call(Method::DELETE, &own, "", "").await.ok();
}

/// A configuration with `sideEffects: Some` cannot be created through the API, but may exist in the store.
#[tokio::test]
async fn stored_webhook_with_side_effects_rejects_dry_run() {
    let hooks = FakeWebhookServer::start(|_, _| Some(json!({"allowed": false}))).await;
    let webhook = hooks
        .webhook("old", json!({"sideEffects": "Some", "timeoutSeconds": 10, "matchPolicy": "Equivalent"}));
    let stored = json!({
        "kind": "ValidatingWebhookConfiguration", "apiVersion": "admissionregistration.k8s.io/v1",
        "metadata": {"name": "old"}, "webhooks": [webhook],
    });
    let store = Arc::new(MemoryStore::new());
    let key = "/registry/admissionregistration.k8s.io/validatingwebhookconfigurations/old";
    store.put(key, stored.to_string()).await.unwrap();
    let admin = AdminFixture::with_store(store, Config::default()).await;
    let (code, _, message) =
        admin.post(&format!("{MAPS}?dryRun=All"), config_map("a", json!({}))).await.status();
    let expected = "admission webhook \"old.example.com\" does not support dry run";
    assert_eq!((code, message.as_str(), hooks.count("old")), (400, expected, 0));
    let (code, _, message) = admin.post(MAPS, config_map("a", json!({}))).await.status();
    assert_eq!(
        (code, message.as_str()),
        (400, "admission webhook \"old.example.com\" denied the request without explanation")
    );
}

/// CEL validation rules of a CRD are enforced, and fields that a webhook adds outside the schema are pruned.
#[tokio::test]
async fn custom_resources_pass_cel_rules_and_mutating_webhooks() {
    let hooks = FakeWebhookServer::start(|_, _| {
        let more = [("known", "yes"), ("unknown", "yes")];
        let add =
            more.map(|(key, value)| json!({"op": "add", "path": format!("/spec/{key}"), "value": value}));
        Some(patch_response(&json!(add)))
    })
    .await;
    let admin = admin().await;
    let rules = json!([{"rule": "self.least <= self.most", "message": "least is more than most"}]);
    let number = json!({"type": "integer"});
    let spec = json!({"type": "object", "x-kubernetes-validations": rules, "properties": {
        "least": number, "most": number, "known": {"type": "string"},
    }});
    let define = |spec: &Value| {
        let schema = json!({"type": "object", "properties": {"spec": spec}});
        let version =
            json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}});
        let names = json!({"plural": "spans", "kind": "Span"});
        json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "spans.example.com"},
            "spec": {"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version]},
        })
    };
    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let mut wrong = spec.clone();
    wrong["x-kubernetes-validations"] = json!([{"rule": "self.z == 100"}]);
    let (code, _, message) = admin.post(definitions, define(&wrong)).await.status();
    assert!(code == 422 && message.contains("undefined field 'z'"), "{message}");
    admin.post(definitions, define(&spec)).await.ok();
    let all = json!({"rules": [{"apiGroups": ["", "example.com"], "apiVersions": ["*"], "resources": ["spans", "configmaps"], "operations": ["CREATE"]}]});
    let chosen = json!({"rules": all["rules"], "matchConditions": [{"name": "a", "expression": "request.kind.kind == 'Span'"}]});
    register_webhooks(&admin, "Mutating", vec![hooks.webhook("more", chosen)]).await;
    let span = |least: u32, most: u32| json!({"apiVersion": "example.com/v1", "kind": "Span", "metadata": {"name": "a"}, "spec": {"least": least, "most": most}});
    let spans = "/apis/example.com/v1/namespaces/default/spans";
    let (code, _, message) = admin.post(spans, span(2, 1)).await.status();
    assert!(code == 422 && message.ends_with("spec: Invalid value: least is more than most"), "{message}");
    let created = admin.post(spans, span(1, 2)).await.ok();
    assert_eq!(created["spec"], json!({"least": 1, "most": 2, "known": "yes"}));
}

#[tokio::test]
async fn mutating_webhook_can_rename_object_but_neither_see_nor_set_uid() {
    let hooks = FakeWebhookServer::start(|_, _| {
        Some(patch_response(&json!([
            {"op": "replace", "path": "/metadata/name", "value": "other"},
            {"op": "add", "path": "/metadata/uid", "value": "chosen"},
            {"op": "add", "path": "/metadata/labels", "value": {"a": "b"}},
        ])))
    })
    .await;
    let admin = admin().await;
    register_webhooks(&admin, "Mutating", vec![hooks.webhook("all", json!({}))]).await;
    let created = admin.post(MAPS, config_map("a", json!({}))).await.ok();
    assert_eq!(
        (&created["metadata"]["name"], &created["metadata"]["labels"]["a"]),
        (&json!("other"), &json!("b"))
    );
    assert!(created["metadata"]["uid"].as_str().is_some_and(|uid| uid != "chosen"), "{created}");
    assert!(created["metadata"]["creationTimestamp"].is_string(), "{created}");
    let seen = hooks.calls.lock().unwrap().last().unwrap().1["object"]["metadata"].clone();
    assert!(seen["uid"].is_null() && seen["creationTimestamp"].is_null(), "{seen}");
}

#[tokio::test]
async fn validating_webhook_sees_service_allocations_and_denial_releases_them() {
    let hooks =
        FakeWebhookServer::start(|_, request| Some(json!({"allowed": request["name"] != "denied"}))).await;
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps", "services"], "operations": ["CREATE"]});
    let admin = admin().await;
    let services = "/api/v1/namespaces/default/services";
    register_webhooks(&admin, "Validating", vec![hooks.webhook("all", json!({"rules": [rule]}))]).await;
    let denied =
        json!({"metadata": {"name": "denied"}, "spec": {"type": "NodePort", "ports": [{"port": 80}]}});
    assert_eq!(admin.post(services, denied).await.code, 400);
    let spec = hooks.calls.lock().unwrap().last().unwrap().1["object"]["spec"].clone();
    assert!(spec["clusterIP"].is_string() && spec["ports"][0]["nodePort"].is_u64(), "{spec}");
    admin.post(services, json!({"metadata": {"name": "allowed"}, "spec": spec})).await.ok();
}

#[tokio::test]
async fn request_cancelled_in_validating_webhook_releases_service_allocations() {
    let hooks =
        FakeWebhookServer::start(|_, request| (request["name"] != "slow").then(|| json!({"allowed": true})))
            .await;
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps", "services"], "operations": ["CREATE"]});
    let admin = admin().await;
    let services = "/api/v1/namespaces/default/services";
    register_webhooks(
        &admin,
        "Validating",
        vec![hooks.webhook("all", json!({"rules": [rule], "timeoutSeconds": 30}))],
    )
    .await;
    let deadline = Deadline::start();
    let pause = std::time::Duration::from_millis(5);
    let seen_address = async {
        loop {
            let last =
                hooks.calls.lock().unwrap().last().map(|call| call.1["object"]["spec"]["clusterIP"].clone());
            match last {
                Some(Value::String(address)) => break address,
                _ => deadline.sleep(pause).await,
            }
        }
    };
    let slow = json!({"metadata": {"name": "slow"}, "spec": {"ports": [{"port": 80}]}});
    let address = tokio::select! {
        response = admin.post(services, slow) => panic!("{response:?}"),
        address = seen_address => address,
    };
    while admin.get(&format!("/apis/networking.k8s.io/v1/ipaddresses/{address}")).await.code != 404 {
        deadline.sleep(pause).await;
    }
}

#[tokio::test]
async fn repeated_owner_references_are_removed_before_and_after_mutation() {
    let owner = |uid: &str| json!({"apiVersion": "v1", "kind": "Node", "name": uid, "uid": uid});
    let patch = json!([{"op": "add", "path": "/metadata/ownerReferences/-", "value": owner("b")}]);
    let hooks = FakeWebhookServer::start(move |_, _| Some(patch_response(&patch))).await;
    let admin = admin().await;
    register_webhooks(&admin, "Mutating", vec![hooks.webhook("all", json!({}))]).await;
    let object = json!({"metadata": {"name": "a", "ownerReferences": [owner("a"), owner("b"), owner("a")]}});
    let expected = json!([owner("a"), owner("b")]);
    for written in [admin.post(MAPS, object.clone()).await, admin.put(&format!("{MAPS}/a"), object).await] {
        assert_eq!(written.ok()["metadata"]["ownerReferences"], expected);
        assert_eq!(written.headers.get_all("warning").iter().count(), 2, "{written:?}");
    }
    assert_eq!(
        hooks.calls.lock().unwrap().last().unwrap().1["object"]["metadata"]["ownerReferences"],
        expected
    );
}

#[tokio::test]
async fn admission_webhook_selects_scale_by_parent_labels_and_sees_zero_replicas() {
    let echo = |_: &str, request: &Value| {
        Some(json!({"allowed": true, "warnings": ["", request["object"]["spec"].to_string()]}))
    };
    let hooks = FakeWebhookServer::start(echo).await;
    let admin = crate::custom::server_with_widget_crd().await;
    let widget = json!({"metadata": {"name": "a", "labels": {"a": "x"}}, "spec": {"color": "red"}});
    admin.post(WIDGETS, widget).await.ok();

    let rules =
        json!([{"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"], "operations": ["*"]}]);
    let labelled = json!({"rules": rules, "objectSelector": {"matchLabels": {"a": "x"}}});
    let webhooks = vec![hooks.webhook("all", json!({"rules": rules})), hooks.webhook("labelled", labelled)];
    register_webhooks(&admin, "Validating", webhooks).await;

    let scaled =
        admin.patch(&format!("{WIDGETS}/a/scale"), "merge-patch", json!({"spec": {"replicas": 0}})).await;
    assert_eq!(scaled.headers["warning"], r#"299 - "{\"replicas\":0}""#);
    assert_eq!(hooks.count("labelled"), 1);
}

#[tokio::test]
async fn scale_with_invalid_label_from_client_or_webhook_is_refused() {
    let admin = admin().await;
    admin.post(DEPLOYMENTS, web_deployment("v1")).await.ok();
    let scale = format!("{DEPLOYMENTS}/web/scale");
    let labelled = json!({"metadata": {"labels": {"a b": "x"}}});
    assert_eq!(admin.patch(&scale, "merge-patch", labelled).await.code, 422);

    let patch = json!([{"op": "add", "path": "/metadata/labels", "value": {"a b": "x"}}]);
    let hooks = FakeWebhookServer::start(move |_, _| Some(patch_response(&patch))).await;
    let rules =
        json!([{"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"], "operations": ["*"]}]);
    register_webhooks(&admin, "Mutating", vec![hooks.webhook("label", json!({"rules": rules}))]).await;
    assert_eq!(admin.patch(&scale, "merge-patch", json!({"spec": {"replicas": 2}})).await.code, 422);
}

#[tokio::test]
async fn mutating_webhook_cannot_change_namespace_or_use_other_patch_type() {
    let hooks = FakeWebhookServer::start(|_, request| {
        let mut response =
            patch_response(&json!([{"op": "add", "path": "/metadata/namespace", "value": "b"}]));
        response["patchType"] = request["object"]["data"]["type"].clone();
        Some(response)
    })
    .await;
    let admin = admin().await;
    admin.post(MAPS, config_map("a", json!({}))).await.ok();
    register_webhooks(&admin, "Mutating", vec![hooks.webhook("move", json!({}))]).await;

    for (patch_type, code) in [("JSONPatch", 400), ("Merge", 500)] {
        assert_eq!(
            admin.put(&format!("{MAPS}/a"), config_map("a", json!({"type": patch_type}))).await.code,
            code
        );
    }
}
