//! Admission policies and webhooks from manifest files.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kube_api::admission::AdmissionConfig;
use kube_api::{ApiServer, Level, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};

use crate::hooks::{FakeWebhookServer, patch_response};
use crate::raw::AdminFixture;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const HOOKS: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
const POLICY_PLUGIN: &str = "ValidatingAdmissionPolicy";

async fn start(level: Level, plugin: &str, directory: &Path) -> Result<AdminFixture, kube_api::BuildError> {
    let mut config = AdmissionConfig::default();
    config.static_manifests.insert(plugin.to_owned(), directory.to_owned());
    let server = ApiServer::builder(Arc::new(MemoryStore::new()))
        .level(level)
        .admission_config(config)
        .build()
        .await?;
    Ok(AdminFixture { service: server.as_user(User::admin()), server })
}

fn manifest(kind: &str, key: &str, value: Value) -> String {
    let metadata = json!({"name": "a.static.k8s.io"});
    json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": metadata, key: value})
        .to_string()
}

/// Returns a policy with its binding that forbids a name for ConfigMaps and webhook configurations.
fn forbid(name: &str) -> String {
    let resources = ["configmaps", "validatingwebhookconfigurations"];
    let rule =
        json!({"apiGroups": ["*"], "apiVersions": ["v1"], "resources": resources, "operations": ["CREATE"]});
    let validation =
        json!({"expression": format!("object.metadata.name != '{name}'"), "reason": "Forbidden"});
    let policy = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [validation]});
    let binding = json!({"policyName": "a.static.k8s.io", "validationActions": ["Deny"]});
    [manifest(POLICY_PLUGIN, "spec", policy), manifest("ValidatingAdmissionPolicyBinding", "spec", binding)]
        .join("\n---\n")
}

async fn try_create(admin: &AdminFixture, collection: &str, name: &str) -> u16 {
    admin.post(&format!("{collection}?dryRun=All"), json!({"metadata": {"name": name}})).await.code
}

#[tokio::test(start_paused = true)]
async fn admission_manifests_reload_and_invalid_file_keeps_previous_set() {
    let dir = tempfile::tempdir().unwrap();
    let write = |text: &str| std::fs::write(dir.path().join("policy.yaml"), text).unwrap();
    write(&forbid("a"));
    let admin = start(Level::V1_37, POLICY_PLUGIN, dir.path()).await.unwrap();
    assert_eq!(try_create(&admin, MAPS, "a").await, 403);
    assert_eq!(try_create(&admin, HOOKS, "a").await, 403);
    assert_eq!(try_create(&admin, HOOKS, "b.static.k8s.io").await, 422);
    for (text, codes) in [
        (forbid("b"), [201, 403]),
        ("kind: [".to_owned(), [201, 403]),
        (String::new(), [201, 403]),
        ("# off".to_owned(), [201, 201]),
    ] {
        write(&text);
        tokio::time::sleep(Duration::from_secs(20)).await;
        assert_eq!(
            [try_create(&admin, MAPS, "a").await, try_create(&admin, MAPS, "b").await],
            codes,
            "{text}"
        );
    }
    let metrics = String::from_utf8(admin.get("/metrics").await.bytes.to_vec()).unwrap();
    let failures = r#"automatic_reloads_total{status="failure",plugin="ValidatingAdmissionPolicy"} 2"#;
    assert!(metrics.contains(failures), "{metrics}");
}

#[tokio::test]
async fn unusable_admission_manifests_fail_startup() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("policy.yaml"), forbid("a")).unwrap();
    for (level, plugin, directory, expected) in [
        (Level::V1_36, POLICY_PLUGIN, dir.path().to_owned(), "feature gate"),
        (Level::V1_37, POLICY_PLUGIN, dir.path().join("missing"), "No such file"),
        (Level::V1_37, "MutatingAdmissionWebhook", dir.path().to_owned(), "takes no objects"),
    ] {
        let error = start(level, plugin, &directory).await.err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn webhook_from_manifest_mutates_first_request() {
    let patch = json!([{"op": "add", "path": "/data", "value": {"a": "b"}}]);
    let hooks = FakeWebhookServer::start(move |_, _| Some(patch_response(&patch))).await;
    let only_default =
        json!({"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "default"}}});
    let text =
        manifest("MutatingWebhookConfiguration", "webhooks", json!([hooks.webhook("all", only_default)]));
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("hook.json"), text).unwrap();
    let admin = start(Level::V1_37, "MutatingAdmissionWebhook", dir.path()).await.unwrap();
    assert_eq!(admin.post(MAPS, json!({"metadata": {"name": "a"}})).await.ok()["data"], json!({"a": "b"}));
}
