//! Tests the DRA lifecycle of a ResourceClaim generated from a ResourceClaimTemplate, from allocation to release.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::resource::v1::{DeviceClass, ResourceClaim, ResourceClaimTemplate, ResourceSlice};
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube_ctrl::ControllerManager;
use kube_sched::Scheduler;
use serde_json::{from_value, json};
use tokio_util::sync::CancellationToken;

use crate::server::{TIMEOUT, TestApiServer, create, create_node, wait_until_bound};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Creates a node with one device, its DeviceClass, and a ResourceClaimTemplate that requests the device.
async fn create_node_with_device(server: &TestApiServer) {
    let client = &server.client;
    create_node(client).await;
    let classes: Api<DeviceClass> = Api::all(client.clone());
    let class = from_value(json!({"metadata": {"name": "gpu"}, "spec": {}})).unwrap();
    classes.create(&PostParams::default(), &class).await.unwrap();
    let slices: Api<ResourceSlice> = Api::all(client.clone());
    let slice = json!({"metadata": {"name": "n-gpu"}, "spec": {"driver": "gpu.example.com", "nodeName": "n",
        "pool": {"name": "n", "generation": 1, "resourceSliceCount": 1}, "devices": [{"name": "gpu-0"}]}});
    slices.create(&PostParams::default(), &from_value(slice).unwrap()).await.unwrap();
    let request = json!({"name": "r", "exactly": {"deviceClassName": "gpu"}});
    let template =
        json!({"metadata": {"name": "one-gpu"}, "spec": {"spec": {"devices": {"requests": [request]}}}});
    create::<ResourceClaimTemplate>(client, template).await;
}

fn pod_with_claim(name: &str) -> serde_json::Value {
    let claims = json!([{"name": "gpu", "resourceClaimTemplateName": "one-gpu"}]);
    let container = json!({"name": "c", "image": "pause", "resources": {"claims": [{"name": "gpu"}]}});
    json!({"metadata": {"name": name}, "spec": {"containers": [container], "resourceClaims": claims}})
}

/// Polls the ResourceClaims until they satisfy `predicate`, and returns them.
async fn wait_for_claims(
    server: &TestApiServer,
    predicate: impl Fn(&[ResourceClaim]) -> bool,
) -> Vec<ResourceClaim> {
    let api: Api<ResourceClaim> = Api::default_namespaced(server.client.clone());
    let poll = async {
        loop {
            let claims = api.list(&ListParams::default()).await.unwrap().items;
            if predicate(&claims) {
                return claims;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(TIMEOUT, poll).await.expect("the claims are never as they should be")
}

fn reserved_for(claim: &ResourceClaim) -> Vec<&str> {
    let status = claim.status.as_ref();
    let consumers = status.and_then(|status| status.reserved_for.as_deref()).unwrap_or_default();
    consumers.iter().map(|user| user.name.as_str()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dra_reallocates_device_to_next_pod_with_claim_template() {
    let server = TestApiServer::start().await;
    create_node_with_device(&server).await;
    let shutdown = CancellationToken::new();
    let _shutdown_guard = shutdown.clone().drop_guard();
    let controllers = ["resourceclaim-controller", "garbage-collector-controller"];
    let config = kube_ctrl::Config {
        controllers: controllers.map(str::to_owned).into(),
        ..kube_ctrl::Config::default()
    };
    tokio::spawn(ControllerManager::new(server.client.clone(), config).run(shutdown.clone()));
    let scheduler = Scheduler::new(server.client.clone(), kube_sched::Config::default()).unwrap();
    tokio::spawn(scheduler.run(shutdown));

    create::<Pod>(&server.client, pod_with_claim("first")).await;
    let first = wait_until_bound(&server.client, "first").await;
    let claims_of_first =
        wait_for_claims(&server, |claims| claims.iter().any(|claim| reserved_for(claim) == ["first"])).await;
    let [claim] = claims_of_first.as_slice() else { panic!("{claims_of_first:?}") };
    let statuses = first.status.unwrap().resource_claim_statuses.unwrap();
    assert_eq!(statuses[0].resource_claim_name, claim.metadata.name);
    assert!(claim.metadata.name.as_deref().unwrap().starts_with("first-gpu-"));
    let allocation = claim.status.as_ref().unwrap().allocation.as_ref().unwrap();
    assert_eq!(allocation.devices.as_ref().unwrap().results.as_ref().unwrap()[0].device, "gpu-0");

    // The device stays allocated until the first pod succeeds, and is then allocated to the second pod.
    create::<Pod>(&server.client, pod_with_claim("second")).await;
    wait_for_claims(&server, |claims| claims.len() == 2).await;
    let pods: Api<Pod> = Api::default_namespaced(server.client.clone());
    let done = Patch::Merge(json!({"status": {"phase": "Succeeded"}}));
    pods.patch_status("first", &PatchParams::default(), &done).await.unwrap();
    wait_until_bound(&server.client, "second").await;
    let remaining =
        wait_for_claims(&server, |claims| claims.len() == 1 && reserved_for(&claims[0]) == ["second"]).await;
    assert!(remaining[0].metadata.name.as_deref().unwrap().starts_with("second-gpu-"));

    // Deleting a pod also deletes its generated ResourceClaim.
    let now = DeleteParams { grace_period_seconds: Some(0), ..DeleteParams::default() };
    pods.delete("second", &now).await.unwrap();
    wait_for_claims(&server, <[_]>::is_empty).await;
}
