//! Tests the failures that a `TestCluster` presents to the code under test: injected faults, dropped watches
//! and RBAC denials.

use futures::StreamExt;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube_cluster::Result;
use kube_cluster::testing::Fault;

use crate::operator::{CRD, DATABASE, run_operator};
use crate::start_cluster;

fn status_code<T>(result: kube::Result<T>) -> u16 {
    match result {
        Ok(_) => 200,
        Err(kube::Error::Api(status)) => status.code,
        Err(other) => panic!("{other}"),
    }
}

#[tokio::test(start_paused = true)]
async fn injected_fault_matches_resource_verb_and_count() {
    let cluster = start_cluster().await;
    cluster.inject(Fault::too_many_requests().on("pods").verbs(["list"]).times(2));
    let list = async |client| status_code(Api::<Pod>::all(client).list(&Default::default()).await);
    assert_eq!(status_code(Api::<Deployment>::all(cluster.client()).list(&Default::default()).await), 200);
    assert_eq!(list(cluster.admin()).await, 200);
    assert_eq!(
        [list(cluster.client()).await, list(cluster.client()).await, list(cluster.client()).await],
        [429, 429, 200]
    );
}

#[tokio::test(start_paused = true)]
async fn operator_recovers_from_injected_conflicts() -> Result<()> {
    let cluster = start_cluster().await;
    cluster.apply(CRD).await?;
    cluster.inject(Fault::conflict().on("deployments").times(3));
    tokio::spawn(run_operator(cluster.client()));
    cluster.apply(DATABASE).await?;
    cluster.wait_ready::<Deployment>("db").await?;
    assert_eq!(cluster.pending_faults(), 0);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn drop_watches_ends_only_existing_watches() -> Result<()> {
    let cluster = start_cluster().await;
    let pods = Api::<Pod>::all(cluster.client());
    let mut dropped = pods.watch(&Default::default(), "0").await?.boxed();
    cluster.drop_watches();
    let mut later = pods.watch(&Default::default(), "0").await?.boxed();
    cluster.apply(&crate::pod_manifest("", "")).await?;
    assert!(dropped.next().await.is_none() && later.next().await.is_some());
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn service_account_client_is_subject_to_rbac() -> Result<()> {
    let cluster = start_cluster().await;
    let pods = Api::<Pod>::all(cluster.service_account_client("default", "operator"));
    assert_eq!(status_code(pods.list(&Default::default()).await), 403);
    cluster
        .apply(
            "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: b},
              roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view},
              subjects: [{kind: ServiceAccount, name: operator, namespace: default}]}",
        )
        .await?;
    assert_eq!(status_code(pods.list(&Default::default()).await), 200);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn kubelet_restores_own_node_conditions_and_preserves_others() -> Result<()> {
    use k8s_openapi::api::core::v1::Node;
    use kube::api::Patch;
    use serde_json::json;

    let cluster = start_cluster().await;
    let (nodes, name) = (Api::<Node>::all(cluster.admin()), cluster.nodes()[0].name());
    let is_condition_true = |node: &Node, kind: &str| {
        let conditions = node.status.as_ref().and_then(|status| status.conditions.as_ref());
        conditions
            .into_iter()
            .flatten()
            .any(|condition| condition.type_ == kind && condition.status == "True")
    };
    for (kind, status) in [("KernelDeadlock", "True"), ("Ready", "Unknown"), ("KernelDeadlock", "False")] {
        let patch = json!({"status": {"conditions": [{"type": kind, "status": status}]}});
        nodes.patch_status(name, &Default::default(), &Patch::Strategic(patch)).await?;
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        assert!(is_condition_true(&nodes.get(name).await?, "Ready"), "after {kind}={status}");
    }
    tokio::time::sleep(std::time::Duration::from_secs(320)).await;
    assert!(!is_condition_true(&nodes.get(name).await?, "KernelDeadlock"));
    Ok(())
}
