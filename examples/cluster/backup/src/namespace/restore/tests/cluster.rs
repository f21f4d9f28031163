//! Restores into a simulated cluster, whose controllers run.

use std::time::Duration;

use kube::ResourceExt;
use kube_cluster_compose::testing::Script;
use serde_json::{Value, json};
use test_support::sweep_size;
use tokio::time::sleep;

use super::shop::{Shop, deployment, settle};
use crate::{NamespaceContents, NamespaceRestoreReport};

pub(super) const DENY_CLAIMS: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: deny}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [persistentvolumeclaims]}]
  validations: [{expression: 'false', message: no claims}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: deny}
spec: {policyName: deny, validationActions: [Deny]}
";

const JOBS: &str = "
apiVersion: batch/v1
kind: Job
metadata: {name: import, namespace: shop}
spec:
  completionMode: Indexed
  completions: 3
  template: {spec: {restartPolicy: Never, containers: [{name: a, image: slow}]}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report, namespace: shop}
spec:
  schedule: '@every 4m'
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: a, image: quick}]}}}}
";

const RETAINED: &str = "
apiVersion: v1
kind: PersistentVolume
metadata: {name: nfs}
spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteMany], nfs: {server: nfs.example, path: /}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: files, namespace: shop}
spec: {storageClassName: '', accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
";

const LIMITS: &str = "
apiVersion: v1
kind: LimitRange
metadata: {name: small, namespace: shop}
spec: {limits: [{type: PersistentVolumeClaim, max: {storage: 1Mi}}]}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: none, namespace: shop}
spec: {hard: {persistentvolumeclaims: '0'}}
";

#[track_caller]
pub(super) fn assert_lines(lines: &[String], expected: &[&str]) {
    for text in expected {
        assert!(lines.iter().any(|line| line.contains(text)), "expected {text:?} in {lines:#?}");
    }
}

#[track_caller]
pub(super) fn assert_complete(report: &NamespaceRestoreReport) {
    assert!(report.failures.is_empty(), "{report:#?}");
}

pub(super) fn names(contents: &NamespaceContents, kind: &str) -> Vec<String> {
    let of_kind = contents.objects.iter().filter(|saved| saved.resource.kind == kind);
    of_kind.map(|saved| saved.object.name_any()).collect()
}

/// Whether a Job has created a pod, even one that is gone again.
fn has_started_pod(contents: &NamespaceContents, job: &str) -> bool {
    let mut objects = contents.objects.iter().map(|saved| &saved.object.data);
    objects.any(|event| event["reason"] == "SuccessfulCreate" && event["involvedObject"]["name"] == job)
}

#[tokio::test(start_paused = true)]
async fn restore_returns_a_namespace_as_it_was() {
    let shop = Shop::full().await;
    let (saved, before) = (shop.save("shop").await, shop.state().await);
    assert!(has_started_pod(&saved, "migrate"));
    shop.delete(&saved).await;

    let report = shop.restore(&saved).await.unwrap();
    assert_complete(&report);
    assert_lines(&report.notes, &["data-db-0 gets its data back", "Secret token has a new token"]);
    assert_eq!(shop.state().await, before);
    assert!(!has_started_pod(&shop.save("shop").await, "migrate"));

    shop.proxy.lock().unwrap().writes = 0;
    let repeated = shop.restore(&saved).await.unwrap();
    assert_complete(&repeated);
    assert_eq!(repeated.existing, report.restored);
    assert_eq!(shop.proxy.lock().unwrap().writes, 0);
}

#[tokio::test(start_paused = true)]
async fn restore_can_be_repeated_after_any_request() {
    let shop = Shop::full().await;
    let (saved, before) = (shop.save("shop").await, shop.state().await);

    for requests in (0..).step_by(sweep_size(11, 1)) {
        shop.delete(&saved).await;
        shop.cluster.object("v1", "Namespace", "shop").wait_deleted().await.unwrap();
        shop.cluster
            .object("v1", "PersistentVolume", &saved.volumes[0].name_any())
            .wait_deleted()
            .await
            .unwrap();

        shop.proxy.lock().unwrap().fails_after = Some(requests);
        let interrupted = shop.restore(&saved).await;
        if shop.proxy.lock().unwrap().fails_after.is_some() {
            assert!(requests > 50, "only {requests} requests");
            return;
        }
        assert!(interrupted.is_err(), "request {requests}: {interrupted:?}");

        assert_complete(&shop.restore(&saved).await.unwrap());
        assert_eq!(shop.state().await, before, "request {requests}");
        assert!(!has_started_pod(&shop.save("shop").await, "migrate"), "request {requests}");
        assert!(shop.proxy.lock().unwrap().trash.is_empty(), "request {requests}");
    }
}

#[tokio::test(start_paused = true)]
async fn restore_dry_run_predicts_and_writes_nothing() {
    let shop = Shop::full().await;
    let saved = shop.save("shop").await;
    let mut dry_run = shop.restorer();
    dry_run.dry_run = true;

    shop.delete(&saved).await;
    let while_deleting = dry_run.run(&saved, &|_| ()).await.unwrap();
    sleep(Duration::from_mins(1)).await;
    let without_namespace = dry_run.run(&saved, &|_| ()).await.unwrap();

    shop.apply("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}").await;
    let with_namespace = dry_run.run(&saved, &|_| ()).await.unwrap();
    assert_eq!(shop.proxy.lock().unwrap().writes, 0);

    let report = shop.restore(&saved).await.unwrap();
    assert_eq!(NamespaceRestoreReport { dry_run: false, ..with_namespace }, report);
    for prediction in [while_deleting, without_namespace] {
        assert_complete(&prediction);
        assert_eq!(prediction.restored[1..], report.restored);
    }
}

#[tokio::test(start_paused = true)]
async fn restore_beside_the_original_shares_no_address_or_volume() {
    let shop = Shop::full().await;
    let (saved, before) = (shop.save("shop").await, shop.state().await);
    let mut restore = shop.restorer();
    restore.name = Some("copy".into());

    let report = restore.run(&saved, &|_| ()).await.unwrap();
    settle().await;
    assert_lines(&report.notes, &["its ClusterIP", "its NodePort", "its health check NodePort"]);
    assert_lines(&report.failures, &["is in use by the PVC shop/data-db-0"]);
    assert_eq!(report.failures.len(), 1, "{report:#?}");

    assert_eq!(shop.get("v1", "Service", "copy/db").await["spec"]["clusterIP"], "None");
    assert_eq!(shop.get("v1", "Pod", "copy/db-0").await["status"]["phase"], "Pending");
    assert_eq!(shop.state().await, before);

    shop.delete(&saved).await;
    assert_complete(&restore.run(&saved, &|_| ()).await.unwrap());
    shop.cluster.object("v1", "Pod", "copy/db-0").wait_ready().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn restore_overwrites_nothing() {
    let shop = Shop::full().await;
    let saved = shop.save("shop").await;
    shop.apply(&deployment("web:3")).await;
    let before = shop.state().await;
    shop.cluster.object("v1", "Secret", "shop/password").delete().await.unwrap();

    let report = shop.restore(&saved).await.unwrap();
    assert_eq!(report.restored, ["Secret password"]);
    assert_eq!(shop.state().await, before);
}

#[tokio::test(start_paused = true)]
async fn restore_goes_on_after_a_denial_and_a_missing_crd() {
    let shop = Shop::full().await;
    let (saved, before) = (shop.save("shop").await, shop.state().await);
    shop.delete(&saved).await;
    let crd =
        shop.cluster.object("apiextensions.k8s.io/v1", "CustomResourceDefinition", "databases.example.com");
    crd.delete().await.unwrap();
    shop.apply(DENY_CLAIMS).await;

    let report = shop.restore(&saved).await.unwrap();
    assert_lines(&report.failures, &["no claims", "StatefulSet db: held back", "Install their CRD"]);
    assert_lines(&report.restored, &["Deployment web", "Secret password"]);

    let binding =
        shop.cluster.object("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicyBinding", "deny");
    binding.delete().await.unwrap();
    shop.apply(include_str!("shop.yaml").split("---").next().unwrap()).await;
    assert_complete(&shop.restore(&saved).await.unwrap());
    assert_eq!(shop.state().await, before);
}

#[tokio::test(start_paused = true)]
async fn restore_runs_only_the_rest_of_jobs() {
    let shop = Shop::empty().await;
    shop.cluster.script("slow", Script { run_for: Some(Duration::from_mins(6)), ..Script::default() });
    shop.apply(JOBS).await;
    sleep(Duration::from_mins(9)).await;

    let saved = shop.save("shop").await;
    assert_eq!(names(&saved, "Job").len(), 3);
    shop.delete(&saved).await;
    sleep(Duration::from_mins(10)).await;
    assert_complete(&shop.restore(&saved).await.unwrap());

    let restored = shop.save("shop").await;
    assert_eq!(names(&restored, "Job"), names(&saved, "Job"));
    let pods = names(&restored, "Pod");
    assert!(pods.len() == 1 && pods[0].starts_with("import-1-"), "{pods:?}");

    let is_complete = |job: &Value| job["status"]["completedIndexes"] == "0-2";
    shop.cluster.object("batch/v1", "Job", "shop/import").wait_for(is_complete).await.unwrap();
    assert_ne!(names(&shop.save("shop").await, "Job"), names(&saved, "Job"));
}

#[tokio::test(start_paused = true)]
async fn restore_rebinds_a_retained_volume_despite_later_limits() {
    let shop = Shop::empty().await;
    shop.apply(RETAINED).await;
    shop.apply(LIMITS).await;
    let saved = shop.save("shop").await;
    shop.delete(&saved).await;

    assert_complete(&shop.restore(&saved).await.unwrap());
    let claim = shop.get("v1", "PersistentVolumeClaim", "shop/files").await;
    assert!(claim["status"]["phase"] == "Bound" && claim["spec"]["volumeName"] == "nfs", "{claim}");
    let limit_range = shop.get("v1", "LimitRange", "shop/small").await;
    assert_eq!(limit_range["spec"]["limits"][0]["max"]["storage"], "1Mi");
}

#[tokio::test(start_paused = true)]
async fn restore_keeps_only_a_chosen_node() {
    let shop = Shop::empty().await;
    let pod = |name: &str, node: &str| {
        format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, namespace: shop}}, spec: {{{node} containers: [{{name: a, image: a}}]}}}}"
        )
    };
    shop.apply(&format!("{}\n---\n{}", pod("chosen", "nodeName: node-1,"), pod("scheduled", ""))).await;
    let saved = shop.save("shop").await;
    shop.delete(&saved).await;
    shop.apply("{apiVersion: v1, kind: Node, metadata: {name: node-1}, spec: {unschedulable: true}}").await;

    assert_complete(&shop.restore(&saved).await.unwrap());
    assert_eq!(shop.get("v1", "Pod", "shop/chosen").await["spec"]["nodeName"], "node-1");
    assert_eq!(shop.get("v1", "Pod", "shop/scheduled").await["spec"]["nodeName"], Value::Null);
}

#[tokio::test(start_paused = true)]
async fn restore_gives_up_on_a_stuck_deletion() {
    let shop = Shop::empty().await;
    shop.apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: a, namespace: shop, finalizers: [example.com/stuck]}}").await;
    let saved = shop.save("shop").await;
    shop.delete(&saved).await;

    let error = shop.restore(&saved).await.unwrap_err().to_string();
    assert!(error.contains("still being deleted") && error.contains("example.com/stuck"), "{error}");
    assert_eq!(shop.proxy.lock().unwrap().writes, 0);
}

#[tokio::test(start_paused = true)]
async fn restore_leaves_no_stale_owner_for_the_garbage_collector() {
    let shop = Shop::empty().await;
    let api_version = "rbac.authorization.k8s.io/v1";
    let role =
        |name: &str| json!({"apiVersion": api_version, "kind": "ClusterRole", "metadata": {"name": name}});

    for name in ["replaced", "gone"] {
        shop.apply(&role(name).to_string()).await;
        let uid = &shop.get(api_version, "ClusterRole", name).await["metadata"]["uid"];
        let owner = json!({"apiVersion": api_version, "kind": "ClusterRole", "name": name, "uid": uid});
        let metadata = json!({"name": name, "namespace": "shop", "ownerReferences": [owner]});
        shop.apply(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}).to_string()).await;
    }
    let saved = shop.save("shop").await;
    shop.delete(&saved).await;
    for name in ["replaced", "gone"] {
        shop.cluster.object(api_version, "ClusterRole", name).delete().await.unwrap();
    }
    shop.apply(&role("replaced").to_string()).await;

    let report = shop.restore(&saved).await.unwrap();
    assert_lines(&report.notes, &["ConfigMap gone has lost its owner ClusterRole gone"]);
    assert_eq!(shop.get("v1", "ConfigMap", "shop/gone").await["metadata"]["ownerReferences"], Value::Null);
    assert_eq!(
        shop.get("v1", "ConfigMap", "shop/replaced").await["metadata"]["ownerReferences"][0]["uid"],
        shop.get(api_version, "ClusterRole", "replaced").await["metadata"]["uid"]
    );
}
