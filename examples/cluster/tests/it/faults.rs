//! Tests the failures that a `TestCluster` presents to the code under test: injected faults, dropped watches
//! and RBAC denials.

use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::Api;
use kube::api::WatchEvent;
use kube_cluster::Result;
use kube_cluster::testing::Fault;
use tokio::time::{Instant, sleep, timeout};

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

async fn create_config_map(client: kube::Client, name: &str) -> u16 {
    let map = serde_saphyr::from_str(&crate::config_map(name)).unwrap();
    status_code(Api::<ConfigMap>::default_namespaced(client).create(&Default::default(), &map).await)
}

#[tokio::test(start_paused = true)]
async fn fault_after_commit_hits_named_object_and_is_logged() -> Result<()> {
    let cluster = start_cluster().await;
    cluster.inject(Fault::timeout().on("configmaps").named("default/b").after_commit().times(2));
    for name in ["a", "b", "b"] {
        create_config_map(cluster.client(), name).await;
    }
    cluster.get::<ConfigMap>("b").await?;
    let log = Vec::from_iter(
        cluster.requests()?.iter().map(|request| request.to_string().split_once(' ').unwrap().1.to_owned()),
    );
    assert_eq!(
        log,
        [
            "create configmaps default/a: 201",
            "create configmaps default/b: 504 (fault)",
            "create configmaps default/b: 409"
        ]
    );
    assert_eq!(cluster.pending_faults(), 1);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn delay_holds_request_or_response() {
    let cluster = start_cluster().await;
    let delay = Duration::from_secs(10);
    for (name, fault) in [("request", Fault::delay(delay)), ("response", Fault::delay(delay).after_commit())]
    {
        cluster.inject(fault);
        let start = Instant::now();
        let created = tokio::spawn(create_config_map(cluster.client(), name));
        sleep(delay / 2).await;
        assert_eq!(cluster.get::<ConfigMap>(name).await.is_ok(), name == "response");
        assert!(created.await.unwrap() == 200 && start.elapsed() >= delay, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn abandoned_request_is_logged() -> Result<()> {
    let cluster = start_cluster().await;
    cluster.inject(Fault::delay(Duration::from_secs(10)).after_commit());
    assert!(timeout(Duration::from_secs(5), create_config_map(cluster.client(), "a")).await.is_err());
    cluster.get::<ConfigMap>("a").await?;
    let log = cluster.requests()?;
    assert!(matches!(&log[..], [only] if only.name == "a" && only.code == 0), "{log:?}");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn gone_fault_makes_operator_list_again() -> Result<()> {
    let cluster = start_cluster().await;
    cluster.apply(CRD).await?;
    cluster.spawn(run_operator(cluster.client()));
    sleep(Duration::from_secs(1)).await;
    cluster.inject(Fault::gone().on("databases"));
    sleep(Duration::from_secs(60)).await;
    let verbs = Vec::from_iter(cluster.requests()?.into_iter().map(|request| request.verb));
    assert_eq!(verbs, ["list", "watch", "watch", "list", "watch"]);
    Ok(())
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "invalid fault: unknown verb")]
async fn fault_with_unknown_verb_panics() {
    start_cluster().await.inject(Fault::unavailable().verbs(["post"]));
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "does not serve the resources [\"databasez\"]")]
async fn fault_for_resource_that_never_exists_panics_on_drop() {
    let cluster = start_cluster().await;
    cluster.inject(Fault::conflict().on("databases"));
    cluster.inject(Fault::conflict().on("databasez"));
    cluster.apply(CRD).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn api_server_restart_ends_and_expires_watches() -> Result<()> {
    let cluster = start_cluster().await;
    let pods = Api::<Pod>::all(cluster.client());
    let version = pods.list(&Default::default()).await?.metadata.resource_version.unwrap();
    let mut open = pods.watch(&Default::default(), &version).await?.boxed();
    cluster.apply(&crate::config_map("a")).await?;
    let during = async {
        sleep(Duration::from_secs(1)).await;
        create_config_map(cluster.client(), "b").await
    };
    let (restarted, code) = tokio::join!(cluster.restart_api_server(Duration::from_secs(20)), during);
    assert!(restarted.is_ok() && code == 503 && open.next().await.is_none());
    let resumed = pods.watch(&Default::default(), &version).await?.boxed().next().await;
    assert!(matches!(&resumed, Some(Ok(WatchEvent::Error(status))) if status.code == 410), "{resumed:?}");
    cluster.apply(&crate::deployment_manifest("web", 2)).await?;
    cluster.wait_ready::<Deployment>("web").await.map(drop)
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
    let nodes = Api::<Node>::all(cluster.admin());
    let name = cluster.nodes()[0].name();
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
