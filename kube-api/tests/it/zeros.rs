//! Zero values are stored and returned as upstream's Go types serialize them, so that equivalent objects are
//! identical.

use std::sync::Arc;

use kube_api::Config;
use kube_store::{MemoryStore, StoreExt};
use serde_json::{Value, json};

use crate::raw::{AdminFixture, admin};

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

fn deployment(container: Value, more: Value) -> Value {
    let mut spec = more;
    spec["containers"] = json!([container]);
    json!({"metadata": {"name": "a"}, "spec": {
        "selector": {"matchLabels": {"a": "b"}}, "template": {"metadata": {"labels": {"a": "b"}}, "spec": spec},
    }})
}

fn plain() -> Value {
    deployment(json!({"name": "a", "image": "i"}), json!({}))
}

fn with_zeros() -> Value {
    let container = json!({
        "name": "a", "image": "i", "env": [], "tty": false, "command": null, "resources": {"limits": {}, "requests": null},
    });
    let more =
        json!({"hostNetwork": false, "tolerations": [], "nodeSelector": {}, "volumes": null, "hostname": ""});
    let mut object = deployment(container, more);
    object["metadata"]["labels"] = json!({});
    object["spec"]["paused"] = json!(false);
    object["spec"]["template"]["metadata"]["creationTimestamp"] = Value::Null;
    object
}

#[tokio::test]
async fn explicit_zero_values_make_update_a_no_op() {
    let admin = admin().await;
    let target = format!("{DEPLOYMENTS}/a");
    let first = admin.post(DEPLOYMENTS, with_zeros()).await.ok();
    assert_eq!(admin.put(&target, plain()).await.ok(), first);
    for kind in ["merge-patch", "strategic-merge-patch"] {
        assert_eq!(admin.patch(&target, kind, with_zeros()).await.ok(), first, "{kind}");
    }
    let paused = json!([{"op": "add", "path": "/spec/paused", "value": false}]);
    assert_eq!(admin.patch(&target, "json-patch", paused).await.ok(), first);
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": first["spec"]["template"]["spec"]});
    assert_eq!(first["spec"]["template"], template);
}

/// Earlier server versions stored objects exactly as clients sent them, including explicit zero values.
#[tokio::test]
async fn stored_zero_values_do_not_bump_generation() {
    let store = Arc::new(MemoryStore::new());
    let first = AdminFixture::with_store(Arc::clone(&store), Config::default()).await;
    let mut old = first.post(DEPLOYMENTS, plain()).await.ok();
    old["spec"]["paused"] = json!(false);
    old["spec"]["template"]["spec"]["tolerations"] = json!([]);
    old["spec"]["template"]["spec"]["containers"][0]["tty"] = json!(false);
    old["metadata"]["generation"] = json!(7);
    old.as_object_mut().unwrap().remove("status");
    let metadata = old["metadata"].as_object_mut().unwrap();
    metadata.remove("resourceVersion");
    let text = format!(
        "{{\"kind\":\"Deployment\",\"apiVersion\":\"apps/v1\",\"metadata\":{},\"spec\":{}}}",
        old["metadata"], old["spec"]
    );
    store.put("/registry/apps/deployments/default/a", text).await.unwrap();
    let admin = AdminFixture::with_store(store, Config::default()).await;
    let target = format!("{DEPLOYMENTS}/a");
    assert_eq!(admin.get(&target).await.ok()["spec"]["paused"], false, "it is read as it is");
    let labelled =
        admin.patch(&target, "merge-patch", json!({"metadata": {"labels": {"x": "y"}}})).await.ok();
    assert_eq!((&labelled["metadata"]["generation"], &labelled["status"]), (&json!(7), &json!({})));
    assert_eq!(labelled["spec"]["paused"], Value::Null);
    let changed = admin.patch(&target, "merge-patch", json!({"spec": {"paused": true}})).await.ok();
    assert_eq!(changed["metadata"]["generation"], 8);
    admin.put(&format!("{target}/scale"), json!({"spec": {"replicas": 3}})).await.ok();
    let scaled = admin.get(&target).await.ok();
    assert_eq!(scaled["spec"]["replicas"], 3);
    assert_eq!(
        scaled["spec"]["template"], old["spec"]["template"],
        "another template would replace every pod"
    );
}

/// Creates objects under an API path and asserts the initial status of each.
async fn assert_initial_status(root: &str, cases: impl IntoIterator<Item = (&str, Value, Value)>) {
    let admin = admin().await;
    for (plural, spec, status) in cases {
        let object = json!({"metadata": {"name": "a"}, "spec": spec, "status": {}});
        let created = admin.post(&format!("/{root}/{plural}"), object).await.ok();
        let mut actual = created["status"].clone();
        if let Some(actual) = actual.as_object_mut() {
            actual.remove("lastPhaseTransitionTime");
        }
        assert_eq!(actual, status, "{plural}");
        assert_eq!(admin.get(&format!("/{root}/{plural}/a")).await.ok(), created, "{plural}");
    }
}

#[tokio::test]
async fn new_objects_have_upstream_initial_status() {
    let volume =
        json!({"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/a"}});
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let node = json!({"daemonEndpoints": {"kubeletEndpoint": {"Port": 0}}, "nodeInfo": {
        "architecture": "", "bootID": "", "containerRuntimeVersion": "", "kernelVersion": "", "kubeProxyVersion": "",
        "kubeletVersion": "", "machineID": "", "operatingSystem": "", "osImage": "", "systemUUID": "",
    }});
    assert_initial_status(
        "api/v1",
        [("nodes", json!({}), node), ("persistentvolumes", volume, json!({"phase": "Pending"}))],
    )
    .await;
    assert_initial_status(
        "api/v1/namespaces/default",
        [
            ("persistentvolumeclaims", claim, json!({"phase": "Pending"})),
            ("services", json!({"ports": [{"port": 80}]}), json!({"loadBalancer": {}})),
            ("resourcequotas", json!({"hard": {"pods": "1"}}), json!({})),
        ],
    )
    .await;
}

#[tokio::test]
async fn new_workloads_have_zeroed_status_counters() {
    let spec = plain()["spec"].clone();
    let daemons = json!({
        "currentNumberScheduled": 0, "desiredNumberScheduled": 0, "numberMisscheduled": 0, "numberReady": 0,
    });
    assert_initial_status(
        "apis/apps/v1/namespaces/default",
        [
            ("deployments", spec.clone(), json!({})),
            ("replicasets", spec.clone(), json!({"replicas": 0})),
            ("statefulsets", spec.clone(), json!({"replicas": 0, "availableReplicas": 0})),
            ("daemonsets", spec, daemons),
        ],
    )
    .await;
}
