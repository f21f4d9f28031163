//! DRA tests against a real API server. The tests stand in for the drivers and the ResourceClaim controller.

use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::resource::v1::{DeviceClass, ResourceClaim, ResourceSlice};
use kube::Api;
use kube::api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams, PostParams};
use kube::runtime::wait::await_condition;
use serde_json::{Value, from_value, json};

use crate::cluster::{TestCluster, node_of, scheduled_condition};

const DRIVER: &str = "gpu.example.com";

impl TestCluster {
    fn device_claims(&self) -> Api<ResourceClaim> {
        Api::default_namespaced(self.client.clone())
    }

    /// Creates a DeviceClass, and a ResourceSlice with one device for each of these nodes.
    async fn create_devices(&self, nodes: &[&str]) {
        let selectors = json!([{"cel": {"expression": format!("device.driver == '{DRIVER}'")}}]);
        let class: DeviceClass =
            from_value(json!({"metadata": {"name": "gpu"}, "spec": {"selectors": selectors}}))
                .expect("valid");
        Api::all(self.client.clone()).create(&PostParams::default(), &class).await.expect("created");
        for node in nodes {
            let slice: ResourceSlice = from_value(json!({"metadata": {"name": format!("{node}-{DRIVER}")}, "spec": {
                "driver": DRIVER, "nodeName": node, "pool": {"name": node, "generation": 1, "resourceSliceCount": 1},
                "devices": [{"name": "gpu-0", "attributes": {"model": {"string": "A100"}}, "capacity": {"memory": {"value": "40Gi"}}}]}}))
            .expect("valid");
            Api::all(self.client.clone()).create(&PostParams::default(), &slice).await.expect("created");
        }
    }

    async fn create_device_claim(&self, name: &str) {
        let memory = format!("device.capacity['{DRIVER}'].memory.compareTo(quantity('20Gi')) >= 0");
        let exactly = json!({"deviceClassName": "gpu", "selectors": [{"cel": {"expression": memory}}]});
        let claim = json!({"metadata": {"name": name}, "spec": {"devices": {"requests": [{"name": "r", "exactly": exactly}]}}});
        let claim = from_value(claim).expect("valid");
        self.device_claims().create(&PostParams::default(), &claim).await.expect("created");
    }

    async fn create_with_device(&self, name: &str, claim: &str) {
        let claims = json!([{"name": "gpu", "resourceClaimName": claim}]);
        self.create_with(name, "100m", json!({"resourceClaims": claims})).await;
    }

    async fn set_claim_status(&self, name: &str, status: Value) {
        let patch = Patch::Merge(json!({"status": status}));
        self.device_claims().patch_status(name, &PatchParams::default(), &patch).await.expect("patched");
    }

    async fn wait_for_claim(&self, name: &str, predicate: impl Fn(&Value) -> bool) -> Value {
        let is_satisfied =
            |claim: Option<&ResourceClaim>| claim.is_some_and(|claim| predicate(&json!(claim)));
        let waiting = await_condition(self.device_claims(), name, is_satisfied);
        let claim = tokio::time::timeout(std::time::Duration::from_secs(30), waiting).await;
        json!(claim.expect("in time").expect("a watch").expect("a claim"))
    }
}

/// Whether the message of the pod's `PodScheduled` condition contains this text.
fn has_scheduling_message(pod: &Pod, text: &str) -> bool {
    scheduled_condition(pod)
        .is_some_and(|condition| condition.message.as_deref().unwrap_or_default().contains(text))
}

fn reserved_for(claim: &Value) -> Vec<&str> {
    let users = claim["status"]["reservedFor"].as_array();
    users.into_iter().flatten().filter_map(|user| user["name"].as_str()).collect()
}

#[tokio::test]
async fn dra_allocates_device_and_blocks_second_claim_until_released() {
    let cluster = TestCluster::start().await;
    cluster.ready_node("n", "4").await;
    cluster.create_devices(&["n"]).await;
    cluster.create_device_claim("c1").await;
    cluster.create_with_device("p1", "c1").await;
    let first = cluster.wait_until_bound("p1").await;
    let claim = cluster.wait_for_claim("c1", |claim| !claim["status"]["allocation"].is_null()).await;
    let allocation = &claim["status"]["allocation"];
    let result = json!({"request": "r", "driver": DRIVER, "pool": "n", "device": "gpu-0"});
    assert_eq!(allocation["devices"]["results"], json!([result]));
    assert_eq!(allocation["nodeSelector"]["nodeSelectorTerms"][0]["matchFields"][0]["values"], json!(["n"]));
    assert_eq!(claim["metadata"]["finalizers"], json!(["resource.kubernetes.io/delete-protection"]));
    let user = json!({"resource": "pods", "name": "p1", "uid": first.metadata.uid});
    assert_eq!(claim["status"]["reservedFor"], json!([user]));
    cluster.create_device_claim("c2").await;
    cluster.create_with_device("p2", "c2").await;
    cluster
        .wait_for_pod("p2", |pod| {
            has_scheduling_message(
                pod,
                "0/1 nodes are available: 1 cannot allocate all claims. still not schedulable, preemption:",
            )
        })
        .await;
    // Another pod can share the first pod's claim.
    cluster.create_with_device("sharer", "c1").await;
    cluster.wait_until_bound("sharer").await;
    let shared = cluster.wait_for_claim("c1", |claim| reserved_for(claim).len() == 2).await;
    assert_eq!(reserved_for(&shared), ["p1", "sharer"]);
    for name in ["p1", "sharer"] {
        let now = DeleteParams { grace_period_seconds: Some(0), ..DeleteParams::default() };
        cluster.pods().delete(name, &now).await.expect("deleted");
    }
    cluster.set_claim_status("c1", json!({"allocation": null, "reservedFor": null})).await;
    assert_eq!(node_of(&cluster.wait_until_bound("p2").await), Some("n"));
    cluster.stop().await;
}

#[tokio::test]
async fn dra_pod_waits_for_claim_class_and_device() {
    let cluster = TestCluster::start().await;
    cluster.ready_node("n", "4").await;
    cluster.create_with_device("p", "c").await;
    // Once the pod `plain` is bound, the scheduler has processed the earlier pod `p`. That pod is gated on
    // its missing claim, so it gets no `PodScheduled` condition.
    cluster.create_with("plain", "100m", json!({})).await;
    cluster.wait_until_bound("plain").await;
    assert!(scheduled_condition(&cluster.pods().get("p").await.expect("it is there")).is_none());
    cluster.create_device_claim("c").await;
    cluster
        .wait_for_pod("p", |pod| has_scheduling_message(pod, "request r: device class gpu does not exist"))
        .await;
    cluster.create_devices(&["n"]).await;
    cluster.wait_until_bound("p").await;
    cluster.stop().await;
}

#[tokio::test]
async fn dra_deallocates_claim_on_cordoned_node() {
    let cluster = TestCluster::start().await;
    for node in ["n1", "n2"] {
        cluster.ready_node(node, "4").await;
    }
    cluster.create_devices(&["n1", "n2"]).await;
    let nodes: Api<Node> = Api::all(cluster.client.clone());
    let cordon = Patch::Merge(json!({"spec": {"unschedulable": true}}));
    nodes.patch("n1", &PatchParams::default(), &cordon).await.expect("cordoned");
    cluster.create_device_claim("c").await;
    let only = json!({"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}]}]});
    let result = json!({"request": "r", "driver": DRIVER, "pool": "n1", "device": "gpu-0"});
    cluster
        .set_claim_status(
            "c",
            json!({"allocation": {"devices": {"results": [result]}, "nodeSelector": only}}),
        )
        .await;
    cluster.create_with_device("p", "c").await;
    assert_eq!(node_of(&cluster.wait_until_bound("p").await), Some("n2"));
    let claim = cluster.wait_for_claim("c", |claim| reserved_for(claim) == ["p"]).await;
    assert_eq!(claim["status"]["allocation"]["devices"]["results"][0]["pool"], "n2");
    cluster.stop().await;
}

#[tokio::test]
async fn device_taint_rule_blocks_allocation_until_deleted() {
    let cluster = TestCluster::start_at(kube_api::Level::V1_37, kube_sched::Config::default()).await;
    let kind = kube::core::GroupVersionKind::gvk("resource.k8s.io", "v1", "DeviceTaintRule");
    let rules: Api<DynamicObject> = Api::all_with(cluster.client.clone(), &ApiResource::from_gvk(&kind));
    let rule = json!({"metadata": {"name": "r"},
        "spec": {"deviceSelector": {"pool": "n"}, "taint": {"key": "broken", "effect": "NoSchedule"}}});
    rules.create(&PostParams::default(), &from_value(rule).expect("valid")).await.expect("created");
    cluster.ready_node("n", "4").await;
    cluster.create_devices(&["n"]).await;
    // Binding this pod gives the scheduler time to observe the device.
    cluster.create_with("plain", "100m", json!({})).await;
    cluster.wait_until_bound("plain").await;
    cluster.create_device_claim("c").await;
    cluster.create_with_device("p", "c").await;
    cluster.wait_for_pod("p", |pod| has_scheduling_message(pod, "cannot allocate all claims")).await;
    rules.delete("r", &DeleteParams::default()).await.expect("deleted");
    cluster.wait_until_bound("p").await;
    cluster.stop().await;
}

#[tokio::test]
async fn dra_binding_conditions_delay_bind_and_retry_on_failure() {
    let cluster = TestCluster::start_at(kube_api::Level::V1_37, kube_sched::Config::default()).await;
    cluster.ready_node("n", "4").await;
    cluster.create_devices(&[]).await;
    let device = json!({"name": "d", "capacity": {"memory": {"value": "40Gi"}}, "bindsToNode": true,
        "bindingConditions": ["Attached"], "bindingFailureConditions": ["Failed"]});
    let slice = json!({"metadata": {"name": "s"}, "spec": {"driver": DRIVER, "allNodes": true,
        "pool": {"name": "p", "generation": 1, "resourceSliceCount": 1}, "devices": [device]}});
    let slice: ResourceSlice = from_value(slice).expect("valid");
    Api::all(cluster.client.clone()).create(&PostParams::default(), &slice).await.expect("created");
    cluster.create_device_claim("c").await;
    cluster.create_with_device("p", "c").await;
    for condition in ["Failed", "Attached"] {
        let claim = cluster
            .wait_for_claim("c", |claim| reserved_for(claim) == ["p"] && claim["status"]["devices"].is_null())
            .await;
        let allocation = &claim["status"]["allocation"];
        assert_eq!(allocation["devices"]["results"][0]["bindingConditions"], json!(["Attached"]));
        assert_eq!(
            allocation["nodeSelector"]["nodeSelectorTerms"][0]["matchFields"][0]["values"],
            json!(["n"])
        );
        assert_eq!(node_of(&cluster.pods().get("p").await.expect("it is there")), None);
        let conditions = json!([{"type": condition, "status": "True", "reason": "R", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]);
        cluster.set_claim_status("c", json!({"devices": [{"driver": DRIVER, "pool": "p", "device": "d", "conditions": conditions}]})).await;
    }
    cluster.wait_until_bound("p").await;
    cluster.stop().await;
}

/// Starts a cluster whose only node has one device, which provides the extended resource `example.com/gpu`.
async fn extended_resource_cluster() -> TestCluster {
    let cluster = TestCluster::start_at(kube_api::Level::V1_37, kube_sched::Config::default()).await;
    cluster.ready_node("n", "4").await;
    cluster.create_devices(&["n"]).await;
    let resources = json!({"limits": {"example.com/gpu": "1"}});
    let containers = json!([{"name": "c", "image": "pause", "resources": resources}]);
    cluster
        .create_with("p", "1", json!({"containers": containers, "schedulingGates": [{"name": "test"}]}))
        .await;
    let patch = Patch::Merge(json!({"spec": {"extendedResourceName": "example.com/gpu"}}));
    Api::<DeviceClass>::all(cluster.client.clone())
        .patch("gpu", &PatchParams::default(), &patch)
        .await
        .expect("patched");
    cluster
}

async fn ungate(cluster: &TestCluster, pod: &str) {
    let patch = Patch::Merge(json!({"spec": {"schedulingGates": null}}));
    cluster.pods().patch(pod, &PatchParams::default(), &patch).await.expect("ungated");
}

#[tokio::test]
async fn dra_creates_claim_for_extended_resource() {
    let cluster = extended_resource_cluster().await;
    ungate(&cluster, "p").await;
    let status = json!(cluster.wait_until_bound("p").await)["status"]["extendedResourceClaimStatus"].take();
    let mapping = json!({"containerName": "c", "resourceName": "example.com/gpu", "requestName": "container-0-request-0"});
    assert_eq!(status["requestMappings"], json!([mapping]));
    let name = status["resourceClaimName"].as_str().expect("a name");
    let claim = cluster.wait_for_claim(name, |claim| reserved_for(claim) == ["p"]).await;
    assert_eq!(claim["status"]["allocation"]["devices"]["results"][0]["device"], "gpu-0");
    cluster.stop().await;
}

#[tokio::test]
async fn dra_replaces_extended_resource_claim_of_failed_attempt() {
    let cluster = extended_resource_cluster().await;
    let uid = cluster.pods().get("p").await.expect("it is there").metadata.uid.expect("a UID");
    let name = format!("p-extended-resources-{}", uid.chars().rev().take(8).collect::<String>());
    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": uid, "controller": true});
    let annotations = json!({"resource.kubernetes.io/extended-resource-claim": "true"});
    let stale = json!({"metadata": {"name": name, "ownerReferences": [owner], "annotations": annotations}, "spec": {}});
    let stale = cluster
        .device_claims()
        .create(&PostParams::default(), &from_value(stale).expect("valid"))
        .await
        .expect("created");
    ungate(&cluster, "p").await;
    cluster.wait_until_bound("p").await;
    let claim = cluster.wait_for_claim(&name, |claim| reserved_for(claim) == ["p"]).await;
    assert_ne!(claim["metadata"]["uid"], json!(stale.metadata.uid));
    cluster.stop().await;
}
