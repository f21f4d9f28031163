//! Enabling, disabling and ordering admission plugins.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api::admission::{Admission, AdmissionConfig, Lookup, Operation, Review};
use kube_api::internal::AuditAnnotations;
use kube_api::{ApiServer, BuildError, Builder, Result, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};

use crate::hooks::{FakeWebhookServer, patch_response};
use crate::raw::{AdminFixture, admin};
use crate::webhooks::register_webhooks;

const NAMESPACE: &str = "/api/v1/namespaces/default";
const PODS: &str = "/api/v1/namespaces/default/pods";

async fn build_server(with: impl FnOnce(Builder) -> Builder) -> Result<AdminFixture, BuildError> {
    let server = with(ApiServer::builder(Arc::new(MemoryStore::new()))).build().await?;
    Ok(AdminFixture { service: server.as_user(User::admin()), server })
}

fn config(enable: &str, disable: &str) -> AdmissionConfig {
    let mut config = AdmissionConfig::default();
    [config.enable, config.disable] =
        [enable, disable].map(|names| names.split_whitespace().map(Into::into).collect());
    config
}

fn pod(mut spec: Value, mut container: Value) -> Value {
    container["name"] = "c".into();
    container["image"] = "i:1".into();
    spec["containers"] = json!([container]);
    json!({"metadata": {"name": "p"}, "spec": spec})
}

#[tokio::test]
async fn default_admission_accepts_pod_and_reapplied_manifest() {
    let admin = admin().await;
    assert_eq!(admin.post(PODS, pod(json!({"serviceAccountName": "other"}), json!({}))).await.code, 403);
    let created = admin.post(PODS, pod(json!({}), json!({}))).await.ok();
    let again =
        admin.put(&format!("{PODS}/p"), pod(json!({"serviceAccountName": "default"}), json!({}))).await.ok();
    assert_eq!(again["spec"], created["spec"]);
}

#[derive(Debug)]
struct CriticalPriorityPlugin;

#[async_trait]
impl Admission for CriticalPriorityPlugin {
    fn handles(&self, review: &Review<'_>) -> bool {
        review.is(Operation::Create, "", "pods")
    }

    async fn admit(&self, _: &Review<'_>, pod: &mut Value, _: Option<&Value>, _: &dyn Lookup) -> Result<()> {
        pod["spec"]["priorityClassName"] = "system-cluster-critical".into();
        Ok(())
    }
}

#[tokio::test]
async fn custom_admission_plugin_runs_at_requested_position() {
    let before =
        |name| build_server(move |builder| builder.admission_before(name, Arc::new(CriticalPriorityPlugin)));
    for (name, priority) in [("Priority", 2_000_000_000), ("ValidatingAdmissionPolicy", 0)] {
        let created = before(name).await.unwrap().post(PODS, pod(json!({}), json!({}))).await.ok();
        assert_eq!(created["spec"]["priority"], priority);
    }
    assert!(before("Nobody").await.err().unwrap().to_string().contains("LimitRanger, ServiceAccount"));
}

#[tokio::test]
async fn admission_plugins_can_be_enabled_and_disabled() {
    let on =
        "AlwaysPullImages ExtendedResourceToleration LimitPodHardAntiAffinityTopology DenyServiceExternalIPs";
    let mut settings = config(on, "DefaultTolerationSeconds ResourceQuota AlwaysDeny");
    settings.allow_privileged = false;
    let admin = build_server(|builder| builder.admission_config(settings)).await.unwrap();
    let post = async |plural: &str, spec| {
        admin
            .post(&format!("{NAMESPACE}/{plural}"), json!({"metadata": {"name": "a"}, "spec": spec}))
            .await
            .code
    };
    assert_eq!(post("resourcequotas", json!({"hard": {"pods": "0"}})).await, 201);
    assert_eq!(post("services", json!({"externalIPs": ["192.0.2.1"], "ports": [{"port": 1}]})).await, 403);
    let anti_affinity = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "zone"}]}});
    assert_eq!(admin.post(PODS, pod(json!({"affinity": anti_affinity}), json!({}))).await.code, 403);
    let refused =
        admin.post(PODS, pod(json!({}), json!({"securityContext": {"privileged": true}}))).await.status().2;
    assert!(
        refused.ends_with(
            " spec.containers[0].securityContext.privileged: Forbidden: disallowed by cluster policy"
        ),
        "{refused}"
    );
    let created =
        admin.post(PODS, pod(json!({}), json!({"resources": {"limits": {"a.b/gpu": "1"}}}))).await.ok();
    assert_eq!(created["spec"]["containers"][0]["imagePullPolicy"], "Always");
    assert_eq!(
        created["spec"]["tolerations"],
        json!([{"key": "a.b/gpu", "operator": "Exists", "effect": "NoSchedule"}])
    );
    for (enable, disable) in [("Priority", "Priority"), ("PodNodeSelector", ""), ("", "NoEscalation")] {
        assert!(config(enable, disable).validate().is_err(), "{enable} {disable}");
    }
}

#[tokio::test]
async fn disabled_admission_plugins_do_not_change_what_webhooks_see() {
    let settings = config("", "LimitRanger Priority");
    let admin = build_server(|builder| builder.admission_config(settings)).await.unwrap();
    let patch = json!([{"op": "add", "path": "/data", "value": {"a": "b"}}]);
    let hooks = FakeWebhookServer::start(move |_, _| Some(patch_response(&patch))).await;
    register_webhooks(&admin, "Mutating", vec![hooks.webhook("a", json!({}))]).await;

    let map = json!({"metadata": {"name": "a"}, "data": {"c": "d"}});
    admin.post(&format!("{NAMESPACE}/configmaps"), map).await.ok();

    let metadata = hooks.calls.lock().unwrap().last().unwrap().1["object"]["metadata"].clone();
    assert_eq!(metadata.get("uid"), None);
    assert!(metadata["managedFields"].is_array(), "{metadata}");
}

#[tokio::test]
async fn priority_admission_enforces_priority_classes() {
    let admin = admin().await;
    let classes = "/apis/scheduling.k8s.io/v1/priorityclasses";
    for (name, code) in [("a", 201), ("b", 403)] {
        let class = json!({"metadata": {"name": name}, "value": 1, "globalDefault": true, "preemptionPolicy": "Never"});
        assert_eq!(admin.post(classes, class).await.code, code);
    }
    assert_eq!(
        admin.post(PODS, pod(json!({"preemptionPolicy": "PreemptLowerPriority"}), json!({}))).await.code,
        403
    );
    assert_eq!(admin.delete(&format!("{classes}/system-node-critical")).await.code, 403);
}

#[tokio::test]
async fn pod_security_audit_mode_adds_audit_annotation() {
    let admin = admin().await;
    let labels = json!({"metadata": {"labels": {"pod-security.kubernetes.io/audit": "baseline"}}});
    admin.patch(NAMESPACE, "merge-patch", labels).await.ok();
    let body = pod(json!({"hostPID": true}), json!({})).to_string();
    let created = admin.send(http::Request::post(PODS).body(body.into()).unwrap()).await;
    let annotation = &created.extensions().get::<AuditAnnotations>().unwrap().0["pod-security.kubernetes.io/audit-violations"];
    assert_eq!(annotation, "would violate PodSecurity \"baseline:latest\": host namespaces (hostPID=true)");
    assert_eq!(created.status(), 201);
}
