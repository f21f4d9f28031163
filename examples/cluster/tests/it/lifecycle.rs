//! Tests how a cluster starts, reports failures, stops, and restarts over its store.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenReview};
use k8s_openapi::api::certificates::v1::ClusterTrustBundle;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, ServiceAccount};
use kube::Api;
use kube::api::DynamicObject;
use kube_api::kinds::{Kind, Kinds};
use kube_cluster::testing::{ChangeAction, Level};
use kube_cluster::{Cluster, Result, TestCluster};
use kube_ctrl::runner::{Key, Plan, Reconcile, Wiring};
use kube_store::{AutoCompaction, MemoryStore, Store};
use serde_json::{from_value, json};
use tokio::time::sleep;

use crate::operator::{CRD, DATABASE, database_resource};
use crate::{config_map, pod_manifest, start_cluster};

#[tokio::test(start_paused = true)]
async fn cluster_with_only_own_kinds_starts() -> Result<()> {
    let kinds = Kind::from_crd(&serde_saphyr::from_str(CRD).unwrap()).unwrap();
    let kinds = Arc::new(Kinds::new(kinds.into_iter().map(Arc::new)));
    let builder = || {
        let kinds = kinds.clone();
        TestCluster::builder().with(|cluster| cluster.api_server(|api| api.kinds(kinds)))
    };
    let cluster = builder().start().await?;
    cluster.apply(DATABASE).await?;
    Api::<DynamicObject>::default_namespaced_with(cluster.client(), &database_resource()).get("db").await?;
    let error = cluster.wait_deleted::<Pod>("p").await.unwrap_err().to_string();
    assert!(error.contains("v1 Pod is not served"), "{error}");
    let error = builder().nodes(1).start().await.unwrap_err().to_string();
    assert!(error.contains("does not serve nodes"), "{error}");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn kind_of_later_version_says_how_to_select_it() -> Result<()> {
    let cluster = TestCluster::builder().level(Level::V1_35).start().await?;
    let manifest = "{apiVersion: certificates.k8s.io/v1, kind: ClusterTrustBundle, metadata: {name: b}}";
    for error in [
        cluster.apply(manifest).await.unwrap_err(),
        cluster.wait_ready::<ClusterTrustBundle>("b").await.unwrap_err(),
        Api::<ClusterTrustBundle>::all(cluster.client()).get("b").await.unwrap_err().into(),
    ] {
        assert!(error.to_string().contains(".level(Level::V1_37)"), "{error}");
    }
    TestCluster::builder().level(Level::V1_37).start().await?.wait_deleted::<ClusterTrustBundle>("b").await
}

struct PanickingController;

impl Reconcile for PanickingController {
    type View = ();

    fn name(&self) -> &'static str {
        "fragile"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.watch::<Pod>(|_| vec![Key::cluster("any")]);
    }

    async fn observe(&self, _: &Key) -> kube_ctrl::Result<Option<()>> {
        Ok(Some(()))
    }

    fn plan(&self, (): &(), _: Timestamp) -> Plan {
        panic!("boom")
    }
}

#[tokio::test(start_paused = true)]
async fn wait_reports_panic_of_controller_and_of_operator() -> Result<()> {
    let cluster =
        TestCluster::builder().with(|cluster| cluster.controller(|_| PanickingController)).start().await?;
    cluster.apply(&pod_manifest("", "")).await?;
    let error = cluster.wait_ready::<Pod>("never").await.unwrap_err().to_string();
    assert_eq!(error, "kube-controller-manager: fragile panicked: boom");

    let cluster = start_cluster().await;
    cluster.spawn(async { panic!("boom") });
    let error = cluster.wait_ready::<Pod>("never").await.unwrap_err().to_string();
    assert!(error.starts_with("the code under test: ") && error.contains("boom"), "{error}");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn dropped_cluster_refuses_requests() {
    let client = start_cluster().await.client();
    let error = Api::<Pod>::all(client).list(&Default::default()).await.unwrap_err().to_string();
    assert!(error.contains("the cluster has been dropped"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn restart_over_store_repeats_no_uid_and_no_time() -> Result<()> {
    let store = Arc::new(MemoryStore::new());
    let mut uids = BTreeSet::new();
    let mut last = Timestamp::MIN;
    for run in 0..3 {
        let cluster = TestCluster::builder().with(|cluster| cluster.store(store.clone())).start().await?;
        assert!(cluster.clock().now() > last);
        for number in 0..20 {
            cluster.apply(&config_map(&format!("map-{run}-{number}"))).await?;
            let map = cluster.get::<ConfigMap>(&format!("map-{run}-{number}")).await?;
            assert!(uids.insert(map.metadata.uid), "run {run}");
        }
        sleep(Duration::from_secs(60)).await;
        last = cluster.clock().now();
        cluster.stop().await?;
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn own_store_is_compacted_unless_disabled() -> Result<()> {
    for (interval, is_compacted) in [(None, true), (Some(Duration::ZERO), false)] {
        let config = kube_store::Config { auto_compaction: AutoCompaction::Off, ..Default::default() };
        let store = Arc::new(MemoryStore::with_config(config).unwrap());
        let builder = Cluster::builder().store(store.clone()).without_controllers().without_scheduler();
        let _cluster =
            interval.into_iter().fold(builder, kube_cluster::Builder::compaction_interval).start().await?;
        sleep(Duration::from_secs(601)).await;
        assert_eq!(store.status().await.unwrap().compacted > 0, is_compacted);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn replaced_api_config_keeps_clock_and_seed() -> Result<()> {
    let create = async || {
        let builder =
            TestCluster::builder().with(|cluster| cluster.api_server(|api| api.config(Default::default())));
        let cluster = builder.start().await?;
        cluster.apply(&config_map("map")).await?;
        cluster.get::<ConfigMap>("map").await.map(|map| map.metadata)
    };
    let first = create().await?;
    let second = create().await?;
    assert_eq!(first.uid, second.uid);
    assert!(first.creation_timestamp.unwrap().0.to_string().starts_with("2030-01-01"));
    Ok(())
}

async fn assert_issues_tokens() -> Result<()> {
    let cluster = start_cluster().await;
    let root_ca = cluster.wait_for("kube-root-ca.crt", |_: &ConfigMap| true).await?;
    assert!(root_ca.data.unwrap()["ca.crt"].starts_with("-----BEGIN CERTIFICATE-----"));
    cluster.wait_for("default", |_: &ServiceAccount| true).await?;
    let accounts = Api::<ServiceAccount>::default_namespaced(cluster.client());
    let issued =
        accounts.create_token_request("default", &Default::default(), &TokenRequest::default()).await?;
    let review = from_value(json!({"spec": {"token": json!(issued)["status"]["token"]}})).unwrap();
    let review = Api::<TokenReview>::all(cluster.client()).create(&Default::default(), &review).await?;
    assert_eq!(json!(review)["status"]["user"]["username"], "system:serviceaccount:default:default");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn tokens_and_root_ca_exist_with_paused_time() -> Result<()> {
    assert_issues_tokens().await
}

#[tokio::test]
async fn tokens_and_root_ca_exist_with_real_time() -> Result<()> {
    assert_issues_tokens().await
}

#[tokio::test(start_paused = true)]
async fn pod_needs_no_default_service_account() -> Result<()> {
    let cluster = TestCluster::builder().controllers(["*", "-serviceaccount-controller"]).start().await?;
    cluster.apply(&pod_manifest("", "")).await?;
    cluster.wait_ready::<Pod>("p").await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn history_outlives_compaction_and_refuses_truncation() -> Result<()> {
    let cluster = TestCluster::builder().history_limit(200).start().await?;
    cluster.apply(&pod_manifest("", "")).await?;
    cluster.wait_ready::<Pod>("p").await?;
    Api::<Pod>::default_namespaced(cluster.admin()).delete("p", &Default::default()).await?;
    sleep(Duration::from_secs(700)).await;
    let mut phases =
        Vec::from_iter(cluster.history_of::<Pod>("p").await?.into_iter().filter_map(|pod| pod.status?.phase));
    phases.dedup();
    assert_eq!(phases, ["Pending", "Running", "Succeeded"]);
    let last = cluster.history().await?.into_iter().rfind(|change| change.kind == "Pod").unwrap();
    assert_eq!((last.action, last.name.as_str()), (ChangeAction::Deleted, "p"));

    sleep(Duration::from_secs(2000)).await;
    assert!(cluster.history().await.unwrap_err().to_string().contains("history_limit"));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn apply_dir_installs_definitions_first_and_names_bad_file() -> Result<()> {
    let cluster = start_cluster().await;
    let dir = tempfile::tempdir().unwrap();
    assert!(cluster.apply_dir(dir.path()).await.unwrap_err().to_string().contains("no manifests"));
    std::fs::create_dir(dir.path().join("crds")).unwrap();
    for (name, text) in [("a.yml", DATABASE), ("crds/database.yaml", CRD), ("README.md", "a: [")] {
        std::fs::write(dir.path().join(name), text).unwrap();
    }
    cluster.apply_dir(dir.path()).await?;
    assert!(cluster.history().await?.iter().any(|change| change.kind == "Database"));
    std::fs::write(dir.path().join("bad.json"), "{}").unwrap();
    let error = cluster.apply_dir(dir.path()).await.unwrap_err().to_string();
    assert!(error.ends_with("bad.json: error validating manifest: apiVersion not set"), "{error}");
    Ok(())
}
