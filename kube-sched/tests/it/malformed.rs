//! Tests with objects that fail to deserialize.

use serde_json::json;

use crate::api::FakeApi;
use crate::{node, pod, run_until, written};

/// The list paths of the watched kinds other than nodes and pods.
const OTHER_LIST_PATHS: [&str; 16] = [
    "/api/v1/namespaces",
    "/api/v1/persistentvolumeclaims",
    "/api/v1/persistentvolumes",
    "/api/v1/replicationcontrollers",
    "/api/v1/services",
    "/apis/apps/v1/replicasets",
    "/apis/apps/v1/statefulsets",
    "/apis/policy/v1/poddisruptionbudgets",
    "/apis/resource.k8s.io/v1/deviceclasses",
    "/apis/resource.k8s.io/v1/resourceclaims",
    "/apis/resource.k8s.io/v1/resourceslices",
    "/apis/scheduling.k8s.io/v1alpha1/workloads",
    "/apis/storage.k8s.io/v1/csidrivers",
    "/apis/storage.k8s.io/v1/csinodes",
    "/apis/storage.k8s.io/v1/csistoragecapacities",
    "/apis/storage.k8s.io/v1/storageclasses",
];

#[tokio::test(start_paused = true)]
async fn malformed_objects_do_not_block_scheduling() {
    let malformed = || json!({"metadata": {"namespace": "ns", "name": "odd", "labels": 7}, "spec": "x"});
    let api = FakeApi::new(
        vec![malformed(), node("n1", "2")],
        vec![malformed(), pod("p", "2", "default-scheduler")],
    );
    let api = OTHER_LIST_PATHS.into_iter().fold(api, |api, path| api.with(path, malformed()));
    run_until(&api, |api| !written(api, "POST", "/binding").is_empty()).await;
    assert_eq!(written(&api, "POST", "/binding")[0]["target"]["name"], "n1");
}
