//! Tests that start the controllers on a pre-populated store.

use super::cluster::{ApiServerVariant, PreloadedObject, TestCluster, on_both};
use super::workloads::{is_rolled_out, web_deployment};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Endpoints, Node, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::{Api, ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams};
use kube_ctrl_informer::Field;
use serde_json::{Value, json};
use std::time::Duration;

on_both!(
    malformed_objects_do_not_block_controllers,
    pvc_protection_honors_malformed_pod,
    zero_values_in_stored_template_trigger_no_rollout
);

/// Resources that the controllers watch, as (group, plural, namespaced).
const WATCHED: [(&str, &str, bool); 20] = [
    ("core", "pods", true),
    ("core", "nodes", false),
    ("core", "namespaces", false),
    ("core", "serviceaccounts", true),
    ("core", "configmaps", true),
    ("core", "endpoints", true),
    ("core", "services", true),
    ("apps", "replicasets", true),
    ("apps", "deployments", true),
    ("apps", "statefulsets", true),
    ("apps", "daemonsets", true),
    ("apps", "controllerrevisions", true),
    ("core", "replicationcontrollers", true),
    ("batch", "jobs", true),
    ("batch", "cronjobs", true),
    ("policy", "poddisruptionbudgets", true),
    ("discovery.k8s.io", "endpointslices", true),
    ("coordination.k8s.io", "leases", true),
    ("resource.k8s.io", "resourceclaims", true),
    ("resource.k8s.io", "resourceclaimtemplates", true),
];

fn object_named(name: &str, namespaced: bool) -> Value {
    let mut metadata =
        json!({"name": name, "uid": format!("uid-{name}"), "creationTimestamp": "2026-01-01T00:00:00Z"});
    if namespaced {
        metadata["namespace"] = "default".into();
    }
    json!({"metadata": metadata})
}

fn with_fields(mut object: Value, fields: Value) -> Value {
    fields.as_object().unwrap().iter().for_each(|(name, value)| object[name] = value.clone());
    object
}

/// Returns one undecodable object for each watched resource.
fn malformed() -> Vec<PreloadedObject> {
    let malformed_object = |(group, plural, namespaced)| {
        let wrong = json!({"spec": "x", "data": "x", "subsets": "x", "endpoints": "x", "secrets": "x"});
        let name = format!("odd-{plural}");
        PreloadedObject { group, plural, object: with_fields(object_named(&name, namespaced), wrong) }
    };
    WATCHED.into_iter().map(malformed_object).collect()
}

async fn malformed_objects_do_not_block_controllers(server: ApiServerVariant) {
    let mut stored = malformed();
    // Dependents of an undecodable owner must not be garbage collected.
    let owner = json!([{"apiVersion": "apps/v1", "kind": "Deployment", "name": "odd-deployments", "uid": "uid-odd-deployments"}]);
    let mut child = object_named("child", true);
    child["metadata"]["ownerReferences"] = owner;
    stored.push(PreloadedObject { group: "core", plural: "configmaps", object: child });
    let malformed_node = with_fields(
        object_named("taken", false),
        json!({"spec": {"podCIDR": "10.244.0.0/24", "taints": "x"}}),
    );
    stored.push(PreloadedObject { group: "core", plural: "nodes", object: malformed_node });

    let cluster = TestCluster::start_seeded(server, stored, &["*"]).await;
    cluster.run_pods();
    cluster.create_node("node-1").await;
    let service =
        json!({"metadata": {"name": "web"}, "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]}});
    cluster.create::<Service>(service).await;
    cluster.create::<Deployment>(web_deployment(2)).await;
    cluster.wait_until("rolled out", || is_rolled_out(&cluster, 2)).await;
    let slices = cluster.api::<EndpointSlice>();
    cluster
        .wait_until("the service has its pods", || async {
            let all = slices.list_metadata(&ListParams::default()).await.unwrap().items;
            let names = all.into_iter().filter_map(|slice| slice.metadata.name);
            let Some(name) = names.into_iter().find(|name| name.starts_with("web-")) else { return false };
            slices.get(&name).await.unwrap().endpoints.items().len() == 2
        })
        .await;
    let nodes: Api<Node> = Api::all(cluster.client.clone());
    let network = || async { nodes.get("node-1").await.unwrap().spec.and_then(|spec| spec.pod_cidr) };
    cluster.wait_until("the node has a network", || async { network().await.is_some() }).await;
    assert_eq!(network().await.as_deref(), Some("10.244.1.0/24"), "the first one is taken");
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert!(cluster.api::<ConfigMap>().get_opt("child").await.unwrap().is_some());
}

async fn pvc_protection_honors_malformed_pod(server: ApiServerVariant) {
    let pod = |name: &str, spec: Value| PreloadedObject {
        group: "core",
        plural: "pods",
        object: with_fields(object_named(name, true), json!({"spec": spec})),
    };
    let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "used"}});
    let user = json!({"nodeName": "n", "containers": "x", "volumes": [volume]});
    let stored = vec![pod("odd", "x".into()), pod("user", user)];
    let cluster =
        TestCluster::start_seeded(server, stored, &["persistentvolumeclaim-protection-controller"]).await;
    let claims = cluster.api::<PersistentVolumeClaim>();
    for name in ["used", "free"] {
        let metadata = json!({"name": name, "finalizers": ["kubernetes.io/pvc-protection"]});
        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        cluster.create::<PersistentVolumeClaim>(json!({"metadata": metadata, "spec": spec})).await;
        claims.delete(name, &DeleteParams::default()).await.unwrap();
    }
    cluster.wait_until("nobody uses it", || async { claims.get_opt("free").await.unwrap().is_none() }).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(claims.get_opt("used").await.unwrap().is_some());
}

/// Returns a Deployment, its ReplicaSet and its pod as stored by an API server that kept zero values.
fn with_zeros() -> Vec<PreloadedObject> {
    let owned = |name: &str, owner: [&str; 2], labels: &Value| {
        let [kind, owner] = owner;
        let reference = json!({"apiVersion": "apps/v1", "kind": kind, "name": owner, "uid": format!("uid-{owner}"),
            "controller": true, "blockOwnerDeletion": true});
        let mut object = object_named(name, true);
        object["metadata"]["labels"] = labels.clone();
        object["metadata"]["ownerReferences"] = json!([reference]);
        object["metadata"]["generation"] = 1.into();
        object
    };
    let labels = json!({"a": "roll"});
    let hashed = json!({"a": "roll", "pod-template-hash": "old"});
    let spec = with_fields(pod_spec(), json!({"hostNetwork": false, "tolerations": []}));
    let spec = with_fields(
        spec,
        json!({"containers": [with_fields(container(), json!({"env": [], "tty": false}))]}),
    );
    let template = |labels: &Value| json!({"metadata": {"labels": labels}, "spec": spec});
    let strategy =
        json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%", "maxUnavailable": "25%"}});
    let mut deployment = with_fields(
        object_named("roll", true),
        json!({"spec": {"replicas": 1, "selector": {"matchLabels": labels}, "template": template(&labels),
            "strategy": strategy, "revisionHistoryLimit": 10, "progressDeadlineSeconds": 600}}),
    );
    deployment["metadata"]["generation"] = 1.into();
    deployment["metadata"]["annotations"] = json!({"deployment.kubernetes.io/revision": "1"});
    let mut set = with_fields(
        owned("roll-old", ["Deployment", "roll"], &hashed),
        json!({"spec": {"replicas": 1, "selector": {"matchLabels": hashed}, "template": template(&hashed)},
            "status": {"replicas": 1, "observedGeneration": 1}}),
    );
    set["metadata"]["annotations"] = json!({"deployment.kubernetes.io/revision": "1",
        "deployment.kubernetes.io/desired-replicas": "1", "deployment.kubernetes.io/max-replicas": "2"});
    let pod = with_fields(owned("roll-old-1", ["ReplicaSet", "roll-old"], &hashed), json!({"spec": spec}));
    let of = |group, plural, object, api_version: &str, kind: &str| PreloadedObject {
        group,
        plural,
        object: with_fields(object, json!({"apiVersion": api_version, "kind": kind})),
    };
    vec![
        of("apps", "deployments", deployment, "apps/v1", "Deployment"),
        of("apps", "replicasets", set, "apps/v1", "ReplicaSet"),
        of("core", "pods", pod, "v1", "Pod"),
    ]
}

fn pod_spec() -> Value {
    json!({"restartPolicy": "Always", "terminationGracePeriodSeconds": 30, "dnsPolicy": "ClusterFirst",
        "securityContext": {}, "schedulerName": "default-scheduler"})
}

fn container() -> Value {
    json!({"name": "a", "image": "localhost/demo", "imagePullPolicy": "Always", "resources": {},
        "terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "File"})
}

async fn zero_values_in_stored_template_trigger_no_rollout(server: ApiServerVariant) {
    let cluster =
        TestCluster::start_seeded(server, with_zeros(), &["deployment-controller", "replicaset-controller"])
            .await;
    cluster.run_pods();
    let sets = || async { cluster.list::<ReplicaSet>().await.len() };
    let pods = || async {
        let pods: Vec<Pod> = cluster.list().await;
        pods.into_iter().filter_map(|pod| pod.metadata.name).collect::<Vec<_>>()
    };
    let patch = |patch: Value| cluster.patch("roll", patch);
    for (harmless, size) in [
        (json!({"spec": {"replicas": 2}}), 2),
        (json!({"metadata": {"labels": {"team": "a"}}}), 2),
        (json!({"spec": {"template": {"spec": {"hostNetwork": null, "tolerations": null}}}}), 2),
        (json!({"spec": {"template": {"spec": {"containers": [container()]}}}}), 2),
        (json!({"spec": {"replicas": 3}}), 3),
    ] {
        patch(harmless.clone()).await;
        cluster.wait_until("scaled", || async { pods().await.len() == size }).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!((sets().await, pods().await.len()), (1, size), "{harmless}");
        assert!(pods().await.contains(&"roll-old-1".to_owned()), "{harmless}");
    }
    patch(json!({"spec": {"template": {"spec": {"automountServiceAccountToken": false}}}})).await;
    cluster.wait_until("a real change is a new version", || async { sets().await == 2 }).await;
}

#[tokio::test(start_paused = true)]
async fn malformed_lease_still_counts_as_node_heartbeat() {
    let mut lease = with_fields(object_named("n1", true), json!({"spec": {"leaseDurationSeconds": "x"}}));
    lease["metadata"]["namespace"] = "kube-node-lease".into();
    let ready = json!({"type": "Ready", "status": "True", "lastHeartbeatTime": "2026-01-01T00:00:00Z"});
    let node = with_fields(object_named("n1", false), json!({"status": {"conditions": [ready]}}));
    let stored = vec![
        PreloadedObject { group: "coordination.k8s.io", plural: "leases", object: lease },
        PreloadedObject { group: "core", plural: "nodes", object: node },
    ];
    let cluster =
        TestCluster::start_seeded(ApiServerVariant::Fake, stored, &["node-lifecycle-controller"]).await;
    let kind = ApiResource::erase::<Lease>(&());
    let leases: Api<DynamicObject> = Api::namespaced_with(cluster.client.clone(), "kube-node-lease", &kind);
    for _ in 0..12 {
        let renewal = json!({"spec": {"renewTime": MicroTime(cluster.clock.now())}});
        leases.patch("n1", &PatchParams::default(), &Patch::Merge(renewal)).await.unwrap();
        tokio::time::sleep(Duration::from_secs(10)).await;
    }
    let node = Api::<Node>::all(cluster.client.clone()).get("n1").await.unwrap();
    assert_eq!(node.status.unwrap().conditions.unwrap()[0].status, "True");
}

#[tokio::test(start_paused = true)]
async fn malformed_node_does_not_block_pod_gc() {
    let mut malformed_node = object_named("odd", false);
    malformed_node["metadata"]["labels"] = 7.into();
    let pod = |name: &str, node: &str| PreloadedObject {
        group: "core",
        plural: "pods",
        object: with_fields(object_named(name, true), json!({"spec": {"nodeName": node, "containers": []}})),
    };
    let node = PreloadedObject { group: "core", plural: "nodes", object: malformed_node };
    let stored = vec![node, pod("stays", "odd"), pod("goes", "never")];
    let cluster =
        TestCluster::start_seeded(ApiServerVariant::Fake, stored, &["pod-garbage-collector-controller"])
            .await;
    let pods = cluster.api::<Pod>();
    cluster.wait_until("the pod is gone", || async { pods.get_opt("goes").await.unwrap().is_none() }).await;
    assert!(pods.get_opt("stays").await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn missing_api_group_blocks_only_dependent_controllers() {
    let (cluster, fake) = TestCluster::start_without(&["discovery.k8s.io/v1", "resource.k8s.io/v1"]).await;
    cluster.run_pods();
    let service =
        json!({"metadata": {"name": "web"}, "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]}});
    cluster.create::<Service>(service).await;
    cluster.create::<Deployment>(web_deployment(2)).await;
    cluster.wait_until("rolled out", || is_rolled_out(&cluster, 2)).await;
    let listed = cluster.api::<Endpoints>();
    cluster.wait_until("endpoints", || async { listed.get_opt("web").await.unwrap().is_some() }).await;
    fake.reveal();
    cluster.wait_until("slices", || async { !cluster.list::<EndpointSlice>().await.is_empty() }).await;
}

#[tokio::test(start_paused = true)]
async fn endpoints_orphaned_before_startup_are_deleted() {
    let mut left = object_named("left", true);
    left["metadata"]["labels"] = json!({"endpoints.kubernetes.io/managed-by": "endpoint-controller"});
    let stored = [left, object_named("written", true)].map(|object| PreloadedObject {
        group: "core",
        plural: "endpoints",
        object,
    });
    let cluster =
        TestCluster::start_seeded(ApiServerVariant::Fake, stored.into(), &["endpoints-controller"]).await;
    super::faults::settle().await;
    let names: Vec<_> =
        cluster.list::<Endpoints>().await.into_iter().filter_map(|known| known.metadata.name).collect();
    assert_eq!(names, ["written"]);
}
