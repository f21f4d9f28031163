//! Tests of the objects other than nodes and pods that affect scheduling: namespaces, PDBs, Services and workloads.

use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use crate::api::FakeApi;
use crate::cluster::{TestCluster, node_of, scheduled_condition};
use crate::{node, pod, run_until, written};

fn labelled(mut object: Value, key: &str, value: &str) -> Value {
    object["metadata"]["labels"][key] = value.into();
    object
}

fn host(name: &str, cpu: &str) -> Value {
    labelled(node(name, cpu), "kubernetes.io/hostname", name)
}

fn assigned_pod(name: &str, cpu: &str, node: &str) -> Value {
    let mut pod = pod(name, cpu, "default-scheduler");
    pod["spec"]["nodeName"] = node.into();
    pod
}

/// Runs the scheduler, and returns the node that the only pending pod is bound to.
async fn bound_node(api: &FakeApi) -> Value {
    run_until(api, |api| !written(api, "POST", "/binding").is_empty()).await;
    written(api, "POST", "/binding")[0]["target"]["name"].clone()
}

#[tokio::test]
async fn namespace_label_change_requeues_pod_affinity_pod() {
    let cluster = TestCluster::start().await;
    for name in ["n1", "n2"] {
        cluster.ready_node(name, "2").await;
        cluster.label_node(name, "kubernetes.io/hostname", name).await;
    }
    let on = json!({"nodeSelector": {"kubernetes.io/hostname": "n2"}});
    cluster.create_labelled("database", "1", json!({"app": "database"}), on).await;
    cluster.wait_until_bound("database").await;
    let near = json!({"topologyKey": "kubernetes.io/hostname",
        "namespaceSelector": {"matchLabels": {"team": "a"}}, "labelSelector": {"matchLabels": {"app": "database"}}});
    let affinity = json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [near]}});
    cluster.create_with("client", "1", json!({"affinity": affinity})).await;
    let refused = "didn't match pod affinity rules";
    let waits = |pod: &_| {
        scheduled_condition(pod)
            .and_then(|c| c.message.as_deref())
            .is_some_and(|message| message.contains(refused))
    };
    cluster.wait_for_pod("client", waits).await;
    let label = Patch::Merge(json!({"metadata": {"labels": {"team": "a"}}}));
    let namespaces: Api<Namespace> = Api::all(cluster.client.clone());
    namespaces.patch("default", &PatchParams::default(), &label).await.expect("labelled");
    assert_eq!(node_of(&cluster.wait_until_bound("client").await), Some("n2"));
    cluster.stop().await;
}

/// A fake API with two full nodes and a pending preemptor; the pod on `n1` has the lower priority.
fn full_cluster(budget: Option<Value>) -> FakeApi {
    let mut victims = [assigned_pod("v1", "2", "n1"), assigned_pod("v2", "2", "n2")];
    for (victim, priority) in victims.iter_mut().zip([1, 2]) {
        victim["spec"]["priority"] = priority.into();
    }
    let [first, second] = victims;
    let mut waiting = pod("p", "2", "default-scheduler");
    waiting["spec"]["priority"] = 10.into();
    let api = FakeApi::new(
        vec![node("n1", "2"), node("n2", "2")],
        vec![labelled(first, "app", "precious"), second, waiting],
    );
    match budget {
        Some(budget) => api.with("/apis/policy/v1/poddisruptionbudgets", budget),
        None => api,
    }
}

#[tokio::test(start_paused = true)]
async fn preemption_avoids_pods_with_exhausted_pdb() {
    let budget = |allowed: i32| {
        json!({"metadata": {"namespace": "ns", "name": "budget"}, "spec": {"selector": {"matchLabels": {"app": "precious"}}},
            "status": {"disruptionsAllowed": allowed, "currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1}})
    };
    for (budget, victim) in [(None, "v1"), (Some(budget(1)), "v1"), (Some(budget(0)), "v2")] {
        let api = full_cluster(budget.clone());
        run_until(&api, |api| !written(api, "DELETE", "/pods/").is_empty()).await;
        let path = format!("/api/v1/namespaces/ns/pods/{victim}");
        assert_eq!(written(&api, "DELETE", &path).len(), 1, "{budget:?}: {:#?}", api.written());
    }
}

/// A fake API with a large and a small node, one web pod on the large node, and a second that is pending.
fn web_cluster(owner: Option<&str>) -> FakeApi {
    let server = |mut pod: Value| {
        if let Some(kind) = owner {
            pod["metadata"]["ownerReferences"] =
                json!([{"apiVersion": "v1", "kind": kind, "name": "web", "uid": "u", "controller": true}]);
        }
        labelled(pod, "app", "web")
    };
    FakeApi::new(
        vec![host("large", "64"), host("small", "4")],
        vec![server(assigned_pod("w1", "500m", "large")), server(pod("w2", "500m", "default-scheduler"))],
    )
}

fn owner(selector: &Value) -> Value {
    json!({"metadata": {"namespace": "ns", "name": "web"},
        "spec": {"selector": selector, "serviceName": "web", "template": {}}})
}

#[tokio::test(start_paused = true)]
async fn default_spreading_applies_to_service_and_workload_pods() {
    assert_eq!(bound_node(&web_cluster(None)).await, "large", "nothing spreads it");
    let labels = json!({"app": "web"});
    let selector = json!({"matchLabels": {"app": "web"}});
    assert_eq!(bound_node(&web_cluster(None).with("/api/v1/services", owner(&labels))).await, "small");
    let controllers = [
        ("ReplicationController", "/api/v1/replicationcontrollers", labels),
        ("ReplicaSet", "/apis/apps/v1/replicasets", selector.clone()),
        ("StatefulSet", "/apis/apps/v1/statefulsets", selector),
    ];
    for (kind, path, selector) in controllers {
        assert_eq!(bound_node(&web_cluster(Some(kind))).await, "large", "{kind} is not there");
        assert_eq!(
            bound_node(&web_cluster(Some(kind)).with(path, owner(&selector))).await,
            "small",
            "{kind}"
        );
    }
}
