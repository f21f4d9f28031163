//! All writes share one path, so no verb or subresource can store a malformed object.

use http::Method;
use serde_json::{Value, json};

use crate::custom::{WIDGETS, server_with_widget_crd};
use crate::raw::{AdminFixture, admin};

const PODS: &str = "/api/v1/namespaces/default/pods";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";

/// Starts a server with a pod and a Deployment named `a`. The bodies omit `kind`, which the URL implies.
async fn server_with_workloads() -> AdminFixture {
    let admin = admin().await;
    let containers = json!([{"name": "c", "image": "i"}]);
    admin.post(ACCOUNTS, json!({"metadata": {"name": "default"}})).await.ok();
    admin.post(PODS, json!({"metadata": {"name": "a"}, "spec": {"containers": containers}})).await.ok();
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": containers}});
    let spec = json!({"selector": {"matchLabels": {"a": "b"}}, "template": template});
    admin.post(DEPLOYMENTS, json!({"metadata": {"name": "a"}, "spec": spec})).await.ok();
    admin
}

const EPHEMERAL: &str = "json: cannot unmarshal string into Go struct field PodSpec.spec.ephemeralContainers of type []v1.EphemeralContainer";

#[tokio::test]
async fn malformed_subresource_body_is_rejected_with_field_name() {
    let admin = server_with_workloads().await;
    let pod = format!("{PODS}/a");
    let deployment = format!("{DEPLOYMENTS}/a");
    let namespace = "/api/v1/namespaces/default".to_owned();
    let spec = |field: &str, value: Value| json!({"spec": {field: value}});
    let cases = [
        (&pod, "ephemeralcontainers", spec("ephemeralContainers", json!("x")), EPHEMERAL),
        (
            &pod,
            "resize",
            spec("containers", json!([{"name": "c", "resources": 1}])),
            "spec.containers.resources",
        ),
        (&pod, "status", json!({"status": {"conditions": {}}}), "status.conditions"),
        (&pod, "status", json!({"status": {"startTime": "soon"}}), "parsing time \"soon\""),
        (&pod, "binding", json!({"target": {"name": 7}}), "target.name"),
        (&pod, "binding", json!({"target": {"name": "A/b"}}), "target.name: Invalid value: \"A/b\""),
        (
            &pod,
            "binding",
            json!({"metadata": {"annotations": {"a b": ""}}, "target": {"name": "n"}}),
            "\"a b\"",
        ),
        (&pod, "eviction", json!({"deleteOptions": {"preconditions": "x"}}), "deleteOptions.preconditions"),
        (&deployment, "scale", spec("replicas", json!("x")), "spec.replicas"),
        (&deployment, "scale", spec("replicas", json!(3_000_000_000_i64)), "number 3000000000"),
        (&deployment, "scale", json!([]), ""),
        (&namespace, "finalize", spec("finalizers", json!("x")), "spec.finalizers"),
        (
            &namespace,
            "finalize",
            spec("finalizers", json!(["a b"])),
            "spec.finalizers[0]: Invalid value: \"a b\"",
        ),
        (&format!("{ACCOUNTS}/default"), "token", json!([]), "the body is not an object"),
        (&format!("{ACCOUNTS}/default"), "token", spec("audiences", json!("x")), "spec.audiences"),
    ];
    for (object, subresource, body, text) in cases {
        let before = admin.get(object).await.ok();
        let target = format!("{object}/{subresource}");
        let created = matches!(subresource, "binding" | "eviction" | "token");
        let responses = if created {
            vec![admin.post(&target, body.clone()).await]
        } else {
            vec![
                admin.put(&target, body.clone()).await,
                admin.patch(&target, "merge-patch", body.clone()).await,
                admin.patch(&target, "strategic-merge-patch", body.clone()).await,
            ]
        };
        for response in responses {
            let (code, _, message) = response.status();
            // As upstream, `namespaces/finalize` has no `patch` verb and returns 405.
            if code != 405 {
                assert!(matches!(code, 400 | 422), "{target} {body}: {code} {message}");
                assert!(message.contains(text), "{target} {body}: {message}");
            }
        }
        assert_eq!(admin.get(object).await.ok(), before, "{target} {body}");
    }
}

#[tokio::test]
async fn subresource_update_changes_only_its_own_fields() {
    let admin = server_with_workloads().await;
    let target = format!("{PODS}/a/ephemeralcontainers");
    let debugger = |name: &str| json!({"name": name, "image": "j", "tty": false});
    let given = json!({"metadata": {"labels": {"x": "y"}}, "spec": {"hostname": "other", "ephemeralContainers": [debugger("d")]}});
    let pod = admin.patch(&target, "strategic-merge-patch", given).await.ok();
    let added = &pod["spec"]["ephemeralContainers"][0];
    assert_eq!((&added["terminationMessagePolicy"], &added["tty"]), (&json!("File"), &Value::Null));
    assert_eq!((&pod["spec"]["hostname"], &pod["metadata"]["labels"]), (&Value::Null, &Value::Null));
    assert_eq!(pod["metadata"]["generation"], 2);
    assert_eq!(admin.get(&target).await.ok(), pod);
    let more = json!({"spec": {"ephemeralContainers": [debugger("e")]}});
    assert_eq!(admin.patch(&target, "strategic-merge-patch", more.clone()).await.code, 200);
    let (code, _, message) = admin.patch(&target, "merge-patch", more).await.status();
    assert_eq!(code, 422);
    let expected =
        "spec.ephemeralContainers: Forbidden: existing ephemeral containers \"d\" may not be removed";
    assert!(message.contains(expected), "{message}");
}

#[tokio::test]
async fn body_kind_defaults_from_url_and_must_match() {
    let admin = server_with_workloads().await;
    let maps = "/api/v1/namespaces/default/configmaps";
    let created = admin.post(maps, json!({"metadata": {"name": "w"}})).await.ok();
    assert_eq!((&created["kind"], &created["apiVersion"]), (&json!("ConfigMap"), &json!("v1")));
    let body = json!({"metadata": {"name": "w"}, "data": {"a": "b"}});
    assert_eq!(admin.put(&format!("{maps}/w"), body).await.ok()["kind"], "ConfigMap");
    let body = json!({"metadata": {"labels": {"a": "b"}}});
    let namespace = admin.put("/api/v1/namespaces/default", body).await.ok();
    let labels = json!({"a": "b", "kubernetes.io/metadata.name": "default"});
    assert_eq!(namespace["metadata"]["labels"], labels, "what follows the name follows the address");
    let scale = format!("{DEPLOYMENTS}/a/scale");
    let scaled = admin.put(&scale, json!({"spec": {"replicas": 4}})).await.ok();
    assert_eq!((&scaled["kind"], &scaled["spec"]["replicas"]), (&json!("Scale"), &json!(4)));
    assert_eq!(
        admin.patch(&scale, "merge-patch", json!({"spec": {"replicas": 0}})).await.ok()["spec"],
        json!({})
    );
    admin.post(&format!("{PODS}/a/binding"), json!({"target": {"name": "n"}})).await.ok();
    // A mismatched `kind` or `apiVersion` is rejected on every endpoint.
    for (target, version, kind) in [
        (maps, "v1", "Secret"),
        (maps, "apps/v1", "ConfigMap"),
        (&scale, "apps/v1", "Deployment"),
        (&format!("{PODS}/a/eviction"), "v1", "Pod"),
    ] {
        let body = json!({"apiVersion": version, "kind": kind, "metadata": {}});
        let method = if target == scale { Method::PUT } else { Method::POST };
        let (code, reason, message) =
            admin.call(method, target, "application/json", body.to_string()).await.status();
        assert_eq!((code, reason.as_str()), (400, "BadRequest"), "{target}: {message}");
    }
}

/// Controllers update the status constantly, and should not get warnings about a spec that they did not write.
#[tokio::test]
async fn status_update_returns_no_spec_warnings() {
    let admin = admin().await;
    let volumes = "/api/v1/persistentvolumes";
    let spec = json!({
        "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/a"},
        "persistentVolumeReclaimPolicy": "Recycle", "other": 1,
    });
    let response = admin.post(volumes, json!({"metadata": {"name": "a"}, "spec": spec})).await;
    let warnings: Vec<&str> =
        response.headers.get_all("warning").iter().map(|text| text.to_str().unwrap()).collect();
    assert_eq!(warnings.len(), 2, "{response:?}");
    assert!(warnings[0].contains("spec.other") && warnings[1].contains("Recycle"), "{warnings:?}");
    let status = json!({"status": {"phase": "Available"}});
    let response = admin.patch(&format!("{volumes}/a/status"), "merge-patch", status).await;
    assert_eq!(response.ok()["status"]["phase"], "Available");
    assert!(!response.headers.contains_key("warning"), "{response:?}");
}

#[tokio::test]
async fn delete_options_are_validated_and_dry_run_is_honored() {
    let admin = server_with_workloads().await;
    let pod = format!("{PODS}/a");
    admin.post(&format!("{pod}/eviction?dryRun=All"), json!({})).await.ok();
    assert_eq!(admin.get(&pod).await.code, 200, "a dry run evicts nobody");
    for options in [
        json!({"dryRun": "All"}),
        json!({"gracePeriodSeconds": "0"}),
        json!({"preconditions": {"uid": 1}}),
        json!({"kind": "Pod"}),
        json!([]),
    ] {
        let response = admin.call(Method::DELETE, &pod, "application/json", options.to_string()).await;
        assert_eq!(response.code, 400, "{options}");
        assert_eq!(admin.get(&pod).await.code, 200, "{options}");
    }
    admin
        .post(&format!("{pod}/eviction"), json!({"apiVersion": "policy/v1beta1", "kind": "Eviction"}))
        .await
        .ok();
    assert_eq!(admin.get(&pod).await.code, 404);
}

#[tokio::test]
async fn disabled_feature_gate_drops_fields_unless_already_set() {
    const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
    let lease =
        |name: &str| json!({"metadata": {"name": name}, "spec": {"strategy": "OldestEmulationVersion"}});
    let store = std::sync::Arc::new(kube_store::MemoryStore::new());
    let mut config = kube_api::Config::default();
    config.feature_gates.set("CoordinatedLeaderElection", true).unwrap();
    let on = AdminFixture::with_store(store.clone(), config).await;
    assert_eq!(on.post(LEASES, lease("old")).await.ok()["spec"], lease("old")["spec"]);
    let off = AdminFixture::with_store(store, kube_api::Config::default()).await;
    assert_eq!(off.post(LEASES, lease("new")).await.ok()["spec"], json!({}));
    for (name, kept) in [("new", json!({})), ("old", lease("old")["spec"].take())] {
        let patched = off.patch(&format!("{LEASES}/{name}"), "merge-patch", lease(name)).await;
        assert_eq!(patched.ok()["spec"], kept, "{name}");
    }
}

#[tokio::test]
async fn update_warns_only_of_new_unqualified_finalizers() {
    let admin = server_with_widget_crd().await;
    let widget = json!({"metadata": {"name": "a", "finalizers": ["old"]}, "spec": {"color": "red"}});
    admin.post(WIDGETS, widget).await.ok();

    let patch = json!({"metadata": {"finalizers": ["old", "new"]}});
    let response = admin.patch(&format!("{WIDGETS}/a"), "merge-patch", patch).await;

    let warnings = Vec::from_iter(response.headers.get_all("warning"));
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(warnings[0].to_str().unwrap().contains(r#"finalizers: \"new\""#), "{warnings:?}");
}

#[tokio::test]
async fn update_warns_of_pod_template_only_if_spec_changes() {
    let admin = server_with_workloads().await;
    let cron_jobs = "/apis/batch/v1/namespaces/default/cronjobs";
    let template = |pod: Value| json!({"spec": {"template": {"spec": pod}}});
    let job = template(json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}));
    let cron_job = json!({"metadata": {"name": "a"}, "spec": {"schedule": "@daily", "jobTemplate": job}});
    admin.post(cron_jobs, cron_job).await.ok();

    let deprecated = template(json!({"nodeSelector": {"beta.kubernetes.io/os": "linux"}}));
    let labels = json!({"metadata": {"labels": {"x": "y"}}});
    for (collection, patch, warnings) in [
        (cron_jobs, json!({"spec": {"jobTemplate": deprecated}}), 1),
        (cron_jobs, labels.clone(), 0),
        (DEPLOYMENTS, deprecated, 1),
        (DEPLOYMENTS, labels, 0),
    ] {
        let response = admin.patch(&format!("{collection}/a"), "merge-patch", patch).await;
        response.ok();
        assert_eq!(response.headers.get_all("warning").iter().count(), warnings, "{response:?}");
    }
}
