//! Tests in-process admission webhooks.

use k8s_openapi::api::core::v1::ConfigMap;
use kube_cluster::{Result, TestCluster};
use serde_json::{Value, json};

/// The base64 encoding of the JSON patch `[{"op":"add","path":"/data","value":{"a":"b"}}]`.
const PATCH: &str = "W3sib3AiOiJhZGQiLCJwYXRoIjoiL2RhdGEiLCJ2YWx1ZSI6eyJhIjoiYiJ9fV0=";

async fn webhook(path: String, review: Value) -> Result<Value, String> {
    let request = &review["request"];
    let uid = &review["request"]["uid"];
    let response = match (path.as_str(), request["name"].as_str()) {
        (_, Some("broken")) => return Err("out of order".to_owned()),
        ("/mutate", _) => json!({"uid": uid, "allowed": true, "patchType": "JSONPatch", "patch": PATCH}),
        (_, name) => {
            json!({"uid": uid, "allowed": name != Some("bad"), "status": {"message": "not that one"}})
        }
    };
    Ok(json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}))
}

fn webhook_configuration(kind: &str, path: &str) -> String {
    format!(
        "{{apiVersion: admissionregistration.k8s.io/v1, kind: {kind}WebhookConfiguration, metadata: {{name: w}}, webhooks: [{{
          name: w.example.com, sideEffects: None, admissionReviewVersions: [v1],
          clientConfig: {{service: {{name: hook, namespace: system, path: {path}}}}},
          rules: [{{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [configmaps]}}]}}]}}"
    )
}

#[tokio::test(start_paused = true)]
async fn in_process_webhooks_mutate_deny_and_fail() -> Result<()> {
    let cluster = TestCluster::builder().nodes(0).webhook("hook.system.svc", webhook).start().await?;
    cluster.apply(&webhook_configuration("Mutating", "/mutate")).await?;
    cluster.apply(&webhook_configuration("Validating", "/validate")).await?;
    let apply = async |name| {
        cluster.apply(&format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}}}}}")).await
    };
    apply("good").await?;
    assert_eq!(cluster.get::<ConfigMap>("good").await?.data.unwrap()["a"], "b");
    for (name, cause) in [("bad", "denied the request: not that one"), ("broken", "failed calling webhook")] {
        let error = apply(name).await.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
    Ok(())
}
