//! Restores from a file or into a cluster that lacks something, and restores of namespaces with limits.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{OwnerReference, Time};
use serde_json::json;

use super::cluster::{DENY_CLAIMS, assert_complete, assert_lines, names};
use super::shop::{Shop, deployment, settle};
use crate::{NamespaceContents, UnreadableObject};

const POLICIES: &str = "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: policy, namespace: shop}
spec: {podSelector: {}}
---
apiVersion: v1
kind: LimitRange
metadata: {name: policy, namespace: shop}
spec: {limits: [{type: PersistentVolumeClaim, max: {storage: 1Ti}}]}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: policy, namespace: shop}
spec: {hard: {pods: '1'}}
";

const LOWERED_QUOTA: &str = "
apiVersion: v1
kind: ResourceQuota
metadata: {name: lowered, namespace: shop}
spec: {hard: {count/deployments.apps: '0', count/replicasets.apps: '0', resourcequotas: '0'}}
";

const UNBOUND_CLAIM: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: shop}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
";

const EPHEMERAL_POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: build, namespace: shop}
spec:
  containers: [{name: a, image: a}]
  volumes:
  - name: scratch
    ephemeral:
      volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
";

/// Saves `shop`, and begins its deletion.
async fn save_and_delete(shop: &Shop) -> NamespaceContents {
    let saved = shop.save("shop").await;
    shop.delete(&saved).await;
    saved
}

/// Returns the contents as they are read without the keys of one object.
fn with_unreadable(saved: &NamespaceContents, kind: &str, name: &str) -> NamespaceContents {
    let mut contents = saved.clone();
    contents.objects.retain(|saved| saved.resource.kind != kind);
    contents.unreadable.push(UnreadableObject { name: name.into(), cause: "no keys".into() });
    contents
}

#[tokio::test(start_paused = true)]
async fn restore_takes_no_deleted_volume_of_another_namespace() {
    let shop = Shop::full().await;
    let saved = save_and_delete(&shop).await;
    shop.proxy.lock().unwrap().trash[0]["record"]["namespace"] = "copy".into();

    let report = shop.restore(&saved).await.unwrap();
    assert_lines(&report.failures, &["was last used by the PVC copy/data-db-0"]);
    assert_eq!(shop.proxy.lock().unwrap().trash.len(), 1);

    let mut restore = shop.restorer();
    restore.name = Some("copy".into());
    assert_complete(&restore.run(&saved, &|_| ()).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn restore_stays_within_the_pod_quota_and_returns_counted_objects() {
    let shop = Shop::empty().await;
    shop.apply(POLICIES).await;
    shop.apply(&deployment("web:1")).await;
    shop.apply(LOWERED_QUOTA).await;
    let before = shop.state().await;
    let saved = save_and_delete(&shop).await;

    assert_complete(&shop.restore(&saved).await.unwrap());
    assert_eq!(names(&shop.save("shop").await, "Pod").len(), 1);
    assert_eq!(shop.state().await, before);
}

#[tokio::test(start_paused = true)]
async fn restore_starts_no_controller_without_its_policies() {
    for resource in ["networkpolicies", "limitranges", "resourcequotas"] {
        let shop = Shop::empty().await;
        shop.apply(POLICIES).await;
        shop.apply(&deployment("web:1")).await;
        let saved = save_and_delete(&shop).await;
        shop.apply(&DENY_CLAIMS.replace("['']", "['*']").replace("persistentvolumeclaims", resource)).await;

        let report = shop.restore(&saved).await.unwrap();
        assert_lines(&report.failures, &["Deployment web: held back"]);
        assert_eq!(names(&shop.save("shop").await, "Pod"), [""; 0], "{resource}");
    }
}

#[tokio::test(start_paused = true)]
async fn restore_holds_back_the_users_of_an_unreadable_object() {
    for (kind, name, held_back) in [
        ("Secret", "secrets/password", "Database db: held back"),
        ("PersistentVolumeClaim", "persistentvolumeclaims/data-db-0", "StatefulSet db: held back"),
        ("ResourceQuota", "resourcequotas/a", "Deployment web: held back"),
    ] {
        let shop = Shop::full().await;
        let saved = save_and_delete(&shop).await;
        let mut damaged = with_unreadable(&saved, kind, name);
        damaged.volumes.clear();

        let report = shop.restore(&damaged).await.unwrap();
        assert_lines(&report.failures, &["cannot be read: no keys", held_back]);
        assert_complete(&shop.restore(&saved).await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn restore_provisions_no_unbound_claim_while_a_node_is_unreachable() {
    let shop = Shop::empty().await;
    shop.apply(UNBOUND_CLAIM).await;
    let saved = save_and_delete(&shop).await;

    shop.proxy.lock().unwrap().is_node_down = true;
    assert_lines(&shop.restore(&saved).await.unwrap().failures, &["node-1, which cannot be reached"]);
    assert_eq!(names(&shop.save("shop").await, "PersistentVolumeClaim"), [""; 0]);

    shop.proxy.lock().unwrap().is_node_down = false;
    assert_complete(&shop.restore(&saved).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn restore_goes_on_after_a_failed_owner_lookup() {
    for (api_version, kind, name) in
        [("authentication.k8s.io/v1", "TokenReview", "a"), ("v1", "Namespace", "default/configmaps")]
    {
        let shop = Shop::empty().await;
        shop.apply("{apiVersion: v1, kind: Secret, metadata: {name: a, namespace: shop}}").await;
        let mut saved = save_and_delete(&shop).await;

        let owner = json!({"apiVersion": api_version, "kind": kind, "name": name, "uid": "u"});
        let owner: OwnerReference = serde_json::from_value(owner).unwrap();
        let secret = saved.objects.iter_mut().find(|saved| saved.resource.kind == "Secret").unwrap();
        secret.object.metadata.owner_references = Some(vec![owner]);
        shop.proxy.lock().unwrap().unavailable_path = Some("/apis/authentication.k8s.io");

        let report = shop.restore(&saved).await.unwrap();
        assert_lines(&report.restored, &["Secret a"]);
        assert_lines(&report.failures, &[&format!("Secret a: lacks its owner {kind} {name}")]);
    }
}

#[tokio::test(start_paused = true)]
async fn restore_from_a_backup_of_a_terminating_namespace_fails() {
    let shop = Shop::empty().await;
    let mut saved = save_and_delete(&shop).await;
    saved.namespace.metadata.deletion_timestamp = Some(Time(jiff::Timestamp::UNIX_EPOCH));

    assert_lines(&shop.restore(&saved).await.unwrap().failures, &["an earlier backup"]);
}

#[tokio::test(start_paused = true)]
async fn restore_uses_a_served_version_of_a_custom_resource() {
    let shop = Shop::full().await;
    let saved = save_and_delete(&shop).await;
    shop.cluster.object("v1", "Namespace", "shop").wait_deleted().await.unwrap();

    let definition = include_str!("shop.yaml").split("---").next().unwrap();
    let unserved = definition.replace("served: true", "served: false");
    shop.apply(&unserved).await;
    assert_lines(&shop.restore(&saved).await.unwrap().failures, &["serves no version"]);

    let (_, version) = definition.split_once("  versions:\n").unwrap();
    let served = version.replace("name: v1", "name: v2").replace("storage: true", "storage: false");
    shop.apply(&format!("{unserved}{served}")).await;
    assert_complete(&shop.restore(&saved).await.unwrap());
    assert_eq!(shop.get("example.com/v2", "Database", "shop/db").await["status"]["id"], "db-17");
}

#[tokio::test(start_paused = true)]
async fn restore_gives_a_bare_pod_a_fresh_ephemeral_volume() {
    let shop = Shop::empty().await;
    shop.apply(EPHEMERAL_POD).await;
    let saved = save_and_delete(&shop).await;
    assert_eq!(saved.volumes.len(), 1);
    shop.proxy.lock().unwrap().trash.clear();

    assert_complete(&shop.restore(&saved).await.unwrap());
    settle().await;
    assert_eq!(shop.get("v1", "Pod", "shop/build").await["status"]["phase"], "Running");
}
