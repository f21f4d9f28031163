//! Server-side apply with the upstream kubectl and Helm.

use serde_json::{Value, json};
use test_support::require_programs;

use crate::kubectl::KubectlFixture;

impl KubectlFixture {
    /// Applies a ConfigMap with this data.
    async fn apply(&self, flags: &str, data: Value) -> Result<String, String> {
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": data});
        std::fs::write(self.path().join("a.json"), map.to_string()).unwrap();
        let output = self.command(&format!("apply -f a.json {flags}")).output().await.unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    async fn data(&self) -> Value {
        serde_json::from_str::<Value>(&self.ok("get cm a -o json").await).unwrap()["data"].take()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kubectl_server_side_apply_detects_and_forces_conflicts() {
    let Some(kubectl) = KubectlFixture::try_start().await else { return };
    let applied = kubectl.apply("--server-side", json!({"color": "red", "size": "1"})).await;
    assert!(applied.unwrap().contains("configmap/a serverside-applied"));
    let shown = kubectl.ok("get cm a -o yaml --show-managed-fields").await;
    assert!(shown.contains("manager: kubectl\n") && shown.contains("f:color: {}"), "{shown}");
    assert!(!kubectl.ok("get cm a -o yaml").await.contains("managedFields"));
    let other = "--server-side --field-manager=other";
    let refused = kubectl.apply(other, json!({"color": "blue"})).await.unwrap_err();
    assert!(
        refused.contains("Apply failed with 1 conflict: conflict with \"kubectl\": .data.color"),
        "{refused}"
    );
    kubectl
        .apply(&format!("{other} --dry-run=server --force-conflicts"), json!({"color": "blue"}))
        .await
        .unwrap();
    assert_eq!(kubectl.data().await["color"], "red");
    kubectl.apply(&format!("{other} --force-conflicts"), json!({"color": "blue"})).await.unwrap();
    kubectl.apply("--server-side", json!({"size": "1"})).await.unwrap();
    assert_eq!(kubectl.data().await, json!({"color": "blue", "size": "1"}));
    // `kubectl edit` takes ownership only of the fields that it changes.
    let mut edit = kubectl.command("edit cm a");
    let edited = edit.env("KUBE_EDITOR", "sed -i s/blue/green/").output().await.unwrap();
    assert!(edited.status.success(), "{edited:?}");
    let refused = kubectl.apply(other, json!({"color": "blue"})).await.unwrap_err();
    assert!(refused.contains("conflict with \"kubectl-edit\" using v1: .data.color"), "{refused}");
}

/// Follows the steps of upstream's test for migrating between client-side and server-side apply.
#[tokio::test(flavor = "multi_thread")]
async fn kubectl_migrates_between_client_and_server_side_apply() {
    let Some(kubectl) = KubectlFixture::try_start().await else { return };
    kubectl.apply("", json!({"key": "value", "legacy": "unused"})).await.unwrap();
    kubectl.apply("--server-side", json!({"key": "value", "legacy": "unused"})).await.unwrap();
    kubectl.apply("--server-side", json!({"key": "value", "server": "1"})).await.unwrap();
    assert_eq!(kubectl.data().await, json!({"key": "value", "server": "1"}));
    kubectl.apply("", json!({"key": "value", "client": "1"})).await.unwrap();
    assert_eq!(kubectl.data().await, json!({"key": "value", "client": "1"}));
    kubectl.apply("--server-side", json!({"key": "value", "server": "1"})).await.unwrap();
    assert_eq!(kubectl.data().await, json!({"key": "value", "server": "1"}));
    // With a custom field manager, the `last-applied-configuration` annotation is dropped.
    kubectl.ok("delete cm a").await;
    let mine = "--server-side --field-manager=mine";
    kubectl.apply("--field-manager=mine", json!({"key": "1", "legacy": "1"})).await.unwrap();
    kubectl.apply(mine, json!({"key": "1", "legacy": "1"})).await.unwrap();
    assert!(!kubectl.ok("get cm a -o yaml").await.contains("last-applied-configuration"));
    kubectl.apply(mine, json!({"key": "2"})).await.unwrap();
    assert_eq!(kubectl.data().await, json!({"key": "2"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn kubectl_scale_takes_ownership_of_replicas() {
    let Some(kubectl) = KubectlFixture::try_start().await else { return };
    let container = json!({"name": "web", "image": "web"});
    let spec = json!({
        "replicas": 2, "selector": {"matchLabels": {"app": "web"}},
        "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container]}},
    });
    let deployment =
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec});
    std::fs::write(kubectl.path().join("web.json"), deployment.to_string()).unwrap();
    kubectl.ok("apply --server-side -f web.json").await;
    kubectl.ok("scale deploy/web --replicas=5").await;
    let refused = kubectl.fails("apply --server-side -f web.json").await;
    assert!(refused.contains("with subresource \"scale\" using apps/v1: .spec.replicas"), "{refused}");
    kubectl.ok("apply --server-side --force-conflicts -f web.json").await;
    assert_eq!(kubectl.ok("get deploy web -o jsonpath={.spec.replicas}").await, "2");
}

const CHART: [(&str, &str); 3] = [
    ("Chart.yaml", "apiVersion: v2\nname: web\nversion: 0.1.0\n"),
    ("values.yaml", "color: red\nreplicas: 1\n"),
    (
        "templates/all.yaml",
        "apiVersion: v1
kind: ConfigMap
metadata: {name: a}
data: {color: {{ .Values.color }}, {{ .Values.color }}: set}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: {{ .Values.replicas }}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: web, env: [{name: COLOR, value: {{ .Values.color }}}]}]}
",
    ),
];

#[tokio::test(flavor = "multi_thread")]
async fn helm_installs_upgrades_and_rolls_back_release() {
    let Some(kubectl) = KubectlFixture::try_start().await else { return };
    if !require_programs(&["helm"]) {
        return;
    }
    std::fs::create_dir_all(kubectl.path().join("web/templates")).unwrap();
    for (name, text) in CHART {
        std::fs::write(kubectl.path().join("web").join(name), text).unwrap();
    }
    for (line, data, replicas) in [
        ("install web web", json!({"color": "red", "red": "set"}), "1"),
        ("upgrade web web --set color=blue,replicas=3", json!({"color": "blue", "blue": "set"}), "3"),
        ("rollback web 1", json!({"color": "red", "red": "set"}), "1"),
    ] {
        let output = kubectl.tool_command("helm", line).output().await.unwrap();
        assert!(output.status.success(), "helm {line}: {output:?}");
        assert_eq!(kubectl.data().await, data, "{line}");
        assert_eq!(kubectl.ok("get deploy web -o jsonpath={.spec.replicas}").await, replicas, "{line}");
    }
    let output = kubectl.tool_command("helm", "uninstall web").output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(kubectl.fails("get cm a").await.contains("not found"));
}
