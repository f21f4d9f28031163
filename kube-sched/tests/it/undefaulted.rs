//! Differential tests: objects as written are scheduled like the same objects after an API server has stored them.

use std::sync::Arc;

use fastrand::Rng;
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use kube::Client;
use kube_api::{ApiServer, Level, User};
use kube_sched::framework::Profile;
use kube_sched::resources::effective_requests;
use kube_sched::testing::{merge, outcome, parse};
use kube_sched::{EquivalenceCache, Error, NodeInfo, PodAdmission, PodInfo, Snapshot, schedule};
use kube_store::MemoryStore;
use serde_json::{Value, json};

/// The collection of each kind that the tests create.
const PATHS: [(&str, &str); 14] = [
    ("CSIDriver", "/apis/storage.k8s.io/v1/csidrivers"),
    ("CSIStorageCapacity", "/apis/storage.k8s.io/v1/namespaces/{}/csistoragecapacities"),
    ("DeviceClass", "/apis/resource.k8s.io/v1/deviceclasses"),
    ("LimitRange", "/api/v1/namespaces/{}/limitranges"),
    ("Namespace", "/api/v1/namespaces"),
    ("Node", "/api/v1/nodes"),
    ("PersistentVolume", "/api/v1/persistentvolumes"),
    ("PersistentVolumeClaim", "/api/v1/namespaces/{}/persistentvolumeclaims"),
    ("Pod", "/api/v1/namespaces/{}/pods"),
    ("PriorityClass", "/apis/scheduling.k8s.io/v1/priorityclasses"),
    ("ResourceClaim", "/apis/resource.k8s.io/v1/namespaces/{}/resourceclaims"),
    ("ResourceSlice", "/apis/resource.k8s.io/v1/resourceslices"),
    ("RuntimeClass", "/apis/node.k8s.io/v1/runtimeclasses"),
    ("StorageClass", "/apis/storage.k8s.io/v1/storageclasses"),
];

struct Server {
    client: Client,
    _server: ApiServer,
}

impl Server {
    async fn start() -> Self {
        let builder = ApiServer::builder(Arc::new(MemoryStore::new())).level(Level::V1_37);
        let server = builder.build().await.expect("a server");
        let server = Self { client: Client::new(server.as_user(User::admin()), "default"), _server: server };
        server.create_account("default").await;
        server
    }

    async fn post(&self, path: &str, object: &Value) -> kube::Result<Value> {
        let request = http::Request::post(path).header("content-type", "application/json");
        self.client.request(request.body(object.to_string().into_bytes()).expect("a request")).await
    }

    async fn create_account(&self, namespace: &str) {
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts");
        self.post(&path, &json!({"metadata": {"name": "default"}})).await.expect("an account");
    }

    /// Returns the stored object. A node loses the `not-ready` taint, as when its kubelet reports.
    async fn create(&self, object: &Value) -> kube::Result<Value> {
        let (_, path) = PATHS.iter().find(|(kind, _)| object["kind"] == *kind).expect("a known kind");
        let namespace = object["metadata"]["namespace"].as_str().filter(|name| !name.is_empty());
        let mut stored = self.post(&path.replace("{}", namespace.unwrap_or("default")), object).await?;
        match object["kind"].as_str() {
            Some("Node") => stored["spec"]["taints"] = object["spec"]["taints"].clone(),
            Some("Namespace") => {
                self.create_account(object["metadata"]["name"].as_str().expect("a name")).await
            }
            _ => {}
        }
        Ok(stored)
    }
}

/// Adds the objects to a snapshot in order, and returns the outcome for each pod.
fn simulate(objects: Vec<Value>) -> Result<Vec<String>, Error> {
    let mut snapshot = Snapshot::new();
    let mut admission = PodAdmission::default();
    let mut outcomes = Vec::new();
    for object in objects {
        if object["kind"] != "Pod" {
            add(&mut snapshot, &mut admission, object)?;
            continue;
        }
        let pod = PodInfo::parse(admission.admit(parse(object))?)?;
        let decision = schedule(&snapshot, &pod, &Profile::default(), &mut Rng::with_seed(1));
        decision.node().into_iter().for_each(|node| snapshot.assume(&pod, node));
        outcomes.push(if decision.preemption.is_some() { "preempts".to_owned() } else { outcome(&decision) });
    }
    Ok(outcomes)
}

fn add(snapshot: &mut Snapshot, admission: &mut PodAdmission, object: Value) -> Result<(), Error> {
    match object["kind"].as_str().expect("a kind") {
        "CSIDriver" => snapshot.storage_mut().upsert_csi_driver(parse(object)),
        "CSIStorageCapacity" => snapshot.storage_mut().upsert_capacity(parse(object)),
        "DeviceClass" => snapshot.devices_mut().upsert_class(parse(object)),
        "LimitRange" => admission.upsert_limit_range(parse(object)),
        "Namespace" => {
            let metadata = parse::<Namespace>(object).metadata;
            snapshot
                .upsert_namespace(&metadata.name.unwrap_or_default(), metadata.labels.unwrap_or_default());
        }
        "Node" => _ = snapshot.upsert_node(Arc::new(NodeInfo::parse(&parse(object))?)),
        "PersistentVolume" => snapshot.storage_mut().upsert_volume(parse(object)),
        "PersistentVolumeClaim" => snapshot.storage_mut().upsert_claim(parse(object)),
        "PriorityClass" => admission.upsert_priority_class(parse(object)),
        "ResourceClaim" => snapshot.devices_mut().upsert_claim(parse(object)),
        "ResourceSlice" => snapshot.devices_mut().upsert_slice(&parse(object)),
        "RuntimeClass" => admission.upsert_runtime_class(parse(object)),
        "StorageClass" => snapshot.storage_mut().upsert_class(parse(object)),
        kind => panic!("unknown kind {kind}"),
    }
    Ok(())
}

/// Checks that the pods have the same outcomes with and without an API server, and that these end as `expected`.
async fn check(objects: &[Value], expected: &[&str]) {
    let server = Server::start().await;
    let mut stored = Vec::new();
    for object in objects {
        stored.push(server.create(object).await.unwrap_or_else(|error| panic!("{object}: {error}")));
    }
    let outcomes = simulate(stored).expect("stored objects are valid");
    assert_eq!(simulate(objects.to_vec()).expect("the server accepts them"), outcomes);
    assert_eq!(outcomes.len(), expected.len());
    assert!(outcomes.iter().zip(expected).all(|(found, end)| found.ends_with(end)), "{outcomes:#?}");
}

fn object(kind: &str, name: &str, extra: Value) -> Value {
    let naming = if name.ends_with('-') { "generateName" } else { "name" };
    let mut object = json!({"kind": kind, "metadata": {naming: name}});
    merge(&mut object, extra);
    object
}

/// A node with two CPUs that has only a `capacity`.
fn node(name: &str, extra: Value) -> Value {
    let capacity = json!({"cpu": "2", "memory": "4Gi", "pods": "10"});
    let mut node = object(
        "Node",
        name,
        json!({"metadata": {"labels": {"host": "h"}}, "status": {"capacity": capacity}}),
    );
    merge(&mut node, extra);
    node
}

/// A pod with a generated name and one container.
fn pod(container: Value, spec: Value) -> Value {
    let mut base = json!({"name": "c", "image": "app"});
    merge(&mut base, container);
    let mut pod = object("Pod", "p-", json!({"spec": {"containers": [base]}}));
    merge(&mut pod["spec"], spec);
    pod
}

fn cpu(list: &str, amount: &str) -> Value {
    json!({"resources": {list: {"cpu": amount}}})
}

const NO_CPU: &str = "1 Insufficient cpu.";

#[tokio::test]
async fn undefaulted_limits_count_as_requests() {
    let gpu = json!({"resources": {"limits": {"example.com/gpu": "1"}}});
    let mut init = cpu("limits", "3");
    merge(&mut init, json!({"name": "i", "image": "app"}));
    let objects = [
        node("n1", json!({})),
        pod(cpu("limits", "64"), json!({})),
        pod(gpu, json!({})),
        pod(json!({}), json!({"initContainers": [init]})),
        pod(json!({}), cpu("limits", "3")),
        pod(cpu("requests", "1"), cpu("limits", "3")),
    ];
    check(&objects, &[NO_CPU, "Insufficient example.com/gpu.", NO_CPU, NO_CPU, "n1"]).await;
}

#[tokio::test]
async fn undefaulted_pods_with_generated_names_are_distinct() {
    let one = pod(cpu("requests", "1"), json!({}));
    check(&[node("n1", json!({})), one.clone(), one.clone(), one], &["n1", "n1", NO_CPU]).await;
}

#[tokio::test]
async fn undefaulted_host_network_ports_conflict() {
    let port = |protocol| {
        pod(json!({"ports": [{"containerPort": 80, "protocol": protocol}]}), json!({"hostNetwork": true}))
    };
    let objects = [node("n1", json!({})), port("TCP"), port("UDP"), port("")];
    check(&objects, &["n1", "n1", "free ports for the requested pod ports."]).await;
}

#[tokio::test]
async fn undefaulted_rbd_pool_conflicts() {
    let rbd = |pool| {
        let volume = json!({"name": "v", "rbd": {"monitors": ["m"], "image": "i", "pool": pool}});
        pod(json!({}), json!({"volumes": [volume]}))
    };
    check(&[node("n1", json!({})), rbd(Some("rbd")), rbd(None)], &["n1", "had no available disk."]).await;
}

#[tokio::test]
async fn undefaulted_pod_tolerates_unreachable_node() {
    let taint = json!({"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"});
    check(&[node("n1", json!({"spec": {"taints": [taint]}})), pod(json!({}), json!({}))], &["n1"]).await;
}

#[tokio::test]
async fn undefaulted_pod_gets_priority_from_its_class() {
    let of_class = |class: Option<&str>| pod(cpu("requests", "2"), json!({"priorityClassName": class}));
    let objects = [
        node("n1", json!({})),
        object("PriorityClass", "low", json!({"value": 1})),
        object("PriorityClass", "usual", json!({"value": 2, "globalDefault": true})),
        object("PriorityClass", "never", json!({"value": 3, "preemptionPolicy": "Never"})),
        of_class(Some("low")),
        of_class(None),
        of_class(Some("never")),
        of_class(Some("system-node-critical")),
    ];
    check(&objects, &["n1", "preempts", NO_CPU, "preempts"]).await;
}

#[tokio::test]
async fn undefaulted_pod_gets_overhead_and_constraints_from_runtime_class() {
    let class = json!({"handler": "vm", "overhead": {"podFixed": {"cpu": "1"}},
        "scheduling": {"nodeSelector": {"vm": "yes"}, "tolerations": [{"key": "vm", "operator": "Exists"}]}});
    let dedicated = json!({"metadata": {"labels": {"vm": "yes"}}, "spec": {"taints": [{"key": "vm", "effect": "NoSchedule"}]}});
    let sandboxed = pod(cpu("requests", "1"), json!({"runtimeClassName": "vm"}));
    let class = object("RuntimeClass", "vm", class);
    let objects = [node("n1", json!({})), node("n2", dedicated), class, sandboxed.clone(), sandboxed];
    check(&objects, &["n2", "1 Insufficient cpu, 1 node(s) didn't match Pod's node affinity/selector."])
        .await;
}

#[tokio::test]
async fn undefaulted_pod_gets_requests_from_limit_range() {
    let range = json!({"spec": {"limits": [{"type": "Container", "max": {"cpu": "1500m"}}]}});
    let plain = pod(json!({}), json!({}));
    let small = pod(cpu("limits", "100m"), json!({}));
    let objects = [node("n1", json!({})), object("LimitRange", "r", range), plain.clone(), plain, small];
    check(&objects, &["n1", NO_CPU, "n1"]).await;
}

#[tokio::test]
async fn undefaulted_namespace_is_selected_by_name() {
    for namespace in ["default", "other"] {
        let term = json!({"topologyKey": "host", "labelSelector": {},
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}}});
        let affinity = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
        let mut first = pod(json!({}), json!({}));
        first["metadata"]["namespace"] = namespace.trim_start_matches("default").into();
        let second = pod(json!({}), json!({"affinity": affinity}));
        let objects = [node("n1", json!({})), object("Namespace", "other", json!({})), first, second];
        check(&objects, &["n1", "didn't match pod anti-affinity rules."]).await;
    }
}

fn storage_class(extra: Value) -> Value {
    let mut class = json!({"provisioner": "csi.example.com", "volumeBindingMode": "WaitForFirstConsumer",
        "metadata": {"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}});
    merge(&mut class, extra);
    object("StorageClass", "standard", class)
}

fn claim(size: &str) -> Value {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}});
    object("PersistentVolumeClaim", "data", json!({"spec": spec}))
}

fn pod_with_claim() -> Value {
    pod(json!({}), json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]}))
}

#[tokio::test]
async fn undefaulted_claim_gets_default_class_and_sees_all_capacities() {
    let capacity = |size| {
        let fields = json!({"storageClassName": "standard", "nodeTopology": {}, "capacity": size});
        object("CSIStorageCapacity", "c-", fields)
    };
    let driver = object("CSIDriver", "csi.example.com", json!({"spec": {"storageCapacity": true}}));
    let node = node("n1", json!({}));
    let class = storage_class(json!({}));
    check(&[node, class, driver, capacity("9Gi"), capacity("1Gi"), claim("2Gi"), pod_with_claim()], &["n1"])
        .await;
}

#[tokio::test]
async fn undefaulted_claim_matches_prebound_volume() {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/v"},
        "storageClassName": "standard", "claimRef": {"namespace": "default", "name": "data"}});
    let class = storage_class(json!({"provisioner": "kubernetes.io/no-provisioner"}));
    let volume = object("PersistentVolume", "v-", json!({"spec": spec}));
    check(&[node("n1", json!({})), class, volume, claim("1Gi"), pod_with_claim()], &["n1"]).await;
}

#[test]
fn undefaulted_claim_gets_later_default_class_unless_malformed() {
    for (size, end) in [("1Gi", "n1"), ("1 GB", "requests an invalid quantity of storage.")] {
        let objects = vec![node("n1", json!({})), claim(size), storage_class(json!({})), pod_with_claim()];
        let outcomes = simulate(objects).unwrap();
        assert!(outcomes[0].ends_with(end), "{outcomes:?}");
    }
}

#[tokio::test]
async fn undefaulted_device_claim_needs_one_device_from_generated_slices() {
    let slice = |pool: &str, devices: Value| {
        let pool = json!({"name": pool, "generation": 1, "resourceSliceCount": 1});
        let spec = json!({"driver": "gpu.example.com", "nodeName": "n1", "pool": pool, "devices": devices});
        object("ResourceSlice", "s-", json!({"spec": spec}))
    };
    let request = json!({"name": "r", "exactly": {"deviceClassName": "gpu", "count": 0}});
    let user = pod(json!({}), json!({"resourceClaims": [{"name": "gpu", "resourceClaimName": "gpu"}]}));
    let objects = [
        node("n1", json!({})),
        object("DeviceClass", "gpu", json!({"spec": {}})),
        object("ResourceClaim", "gpu", json!({"spec": {"devices": {"requests": [request]}}})),
        user.clone(),
        slice("a", json!([{"name": "gpu-0"}])),
        slice("b", json!([])),
        user,
    ];
    check(&objects, &["cannot allocate all claims.", "n1"]).await;
}

#[tokio::test]
async fn undefaulted_objects_that_the_server_rejects_are_errors() {
    let server = Server::start().await;
    for invalid in [
        json!({"kind": "Pod", "metadata": {}, "spec": {"containers": [{"name": "c", "image": "app"}]}}),
        json!({"kind": "Node", "metadata": {}}),
        pod(cpu("limits", "-1"), json!({})),
        pod(json!({}), json!({"priorityClassName": "unknown"})),
        pod(json!({}), json!({"priorityClassName": "system-node-critical", "priority": 1})),
        pod(json!({}), json!({"runtimeClassName": "unknown"})),
    ] {
        assert!(server.create(&invalid).await.is_err(), "{invalid}");
        let parsed = match invalid["kind"].as_str() {
            Some("Pod") => PodInfo::parse(parse(invalid.clone())).map(drop),
            _ => NodeInfo::parse(&parse(invalid.clone())).map(drop),
        };
        assert!(matches!(parsed, Err(Error::Rejected { .. })), "{invalid}: {parsed:?}");
    }
}

/// Returns random requests and limits that are valid together. `scale` multiplies the amounts.
fn random_resources(rng: &mut Rng, scale: u32) -> Value {
    let mut resources = json!({});
    for (name, unit) in [("cpu", "00m"), ("memory", "Mi")] {
        for (list, range) in [("requests", 1..4), ("limits", 4..8)] {
            if rng.bool() {
                resources[list][name] = format!("{}{unit}", rng.u32(range) * scale).into();
            }
        }
    }
    if resources["limits"]["cpu"].is_string() && rng.bool() {
        resources["limits"]["hugepages-2Mi"] = format!("{}Mi", 2 * scale).into();
    }
    resources
}

fn random_pod(rng: &mut Rng) -> Value {
    let mut container =
        |name: &str| json!({"name": name, "image": "app", "resources": random_resources(rng, 1)});
    let mut spec = json!({"containers": [container("a"), container("b")], "initContainers": [container("i"), container("j")]});
    if rng.bool() {
        spec["initContainers"][rng.usize(..2)]["restartPolicy"] = "Always".into();
    }
    if rng.bool() {
        spec["resources"] = random_resources(rng, 100);
    }
    object("Pod", "p-", json!({"spec": spec}))
}

#[tokio::test]
async fn undefaulted_random_pods_request_what_the_server_stores() {
    let server = Server::start().await;
    let mut rng = Rng::with_seed(1);
    let mut compared = 0;
    for _ in 0..200 {
        let written = random_pod(&mut rng);
        let Ok(stored) = server.create(&written).await else { continue };
        // `effective_requests` applies no defaults to a stored pod, so these are the server's alone.
        let written = parse::<Pod>(written);
        let expected = effective_requests(&parse(stored)).unwrap();
        assert_eq!(effective_requests(&written).unwrap(), expected, "{}", json!(written));
        let found = PodInfo::parse(written).unwrap().requests;
        assert_eq!((found.base.milli_cpu, found.extended), (expected.base.milli_cpu, expected.extended));
        compared += 1;
    }
    assert!(compared > 150, "the server accepted only {compared} pods");
}

#[tokio::test]
async fn undefaulted_bound_pod_gets_zone_label_and_must_be_unique() {
    let server = Server::start().await;
    let node = node("n1", json!({"metadata": {"labels": {"topology.kubernetes.io/zone": "a"}}}));
    let mut bound = pod(json!({}), json!({"nodeName": "n1"}));
    bound["metadata"] = json!({"name": "p"});
    server.create(&node).await.unwrap();
    let stored: Pod = parse(server.create(&bound).await.unwrap());
    let node: Node = parse(node);
    let bound: Pod = parse(bound);

    let snapshot = Snapshot::from_objects([&node], [&bound]).unwrap();
    assert!(stored.metadata.labels.is_some());
    assert_eq!(snapshot.pod("default/p").unwrap().labels(), stored.metadata.labels.as_ref());
    assert!(matches!(Snapshot::from_objects([&node], [&bound, &bound]), Err(Error::Rejected { .. })));
    assert!(matches!(Snapshot::from_objects([&node, &node], []), Err(Error::Rejected { .. })));
}

#[test]
fn admitted_pod_needs_no_classes() {
    let overhead = json!({"cpu": "1"});
    for (admitted, milli_cpu) in [
        (json!({"metadata": {"resourceVersion": "1"}}), 0),
        (json!({"spec": {"preemptionPolicy": "Never"}}), 0),
        (json!({"spec": {"overhead": overhead}}), 1000),
    ] {
        let mut pod =
            pod(json!({}), json!({"priorityClassName": "high", "priority": 7, "runtimeClassName": "vm"}));
        merge(&mut pod, admitted);
        let info = PodInfo::parse(parse(pod.clone())).unwrap_or_else(|error| panic!("{pod}: {error}"));
        assert_eq!((info.priority, info.requests.base.milli_cpu), (7, milli_cpu), "{pod}");
    }
}

#[test]
fn gated_pod_is_not_placed() {
    let snapshot = Snapshot::from_objects([&parse(node("n1", json!({})))], []).unwrap();
    let gated =
        PodInfo::parse(parse(pod(json!({}), json!({"schedulingGates": [{"name": "wait"}]})))).unwrap();
    let profile = Profile::default();
    let mut rng = Rng::with_seed(1);
    let decision = schedule(&snapshot, &gated, &profile, &mut rng);
    assert_eq!(decision.message(), "0/1 nodes are available: waiting for scheduling gates: [wait].");
    assert_eq!(EquivalenceCache::default().schedule(&snapshot, &gated, &profile, &mut rng), decision);
}
