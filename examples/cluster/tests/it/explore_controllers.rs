//! Runs `explore` on the built-in StatefulSet, Job and volume controllers.

use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kube::{Api, ResourceExt};
use kube_cluster::testing::Script;
use kube_cluster::testing::explore::{Explorer, State};
use kube_cluster::{Failure, Result, TestCluster};
use kube_ctrl::{Config, ControllerManager};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

const GARBAGE_COLLECTOR: &str = "garbage-collector-controller";
/// The controllers without which no pod starts.
const POD_PREREQUISITES: [&str; 2] =
    ["node-lifecycle-controller", "root-ca-certificate-publisher-controller"];
const VOLUME_CONTROLLERS: [&str; 4] = [
    "persistentvolume-binder-controller",
    "persistentvolume-protection-controller",
    "persistentvolumeclaim-protection-controller",
    "ephemeral-volume-controller",
];

/// Explores `controllers` as the operator, in a cluster that runs the controllers `others`.
fn explore_controllers(
    controllers: &'static [&'static str],
    others: Vec<&'static str>,
    scenario: impl AsyncFn(&TestCluster) -> Result<(), Failure> + Send + Sync + 'static,
) -> Explorer {
    let operator = move |client, clock| async move {
        let config = Config {
            controllers: controllers.iter().map(ToString::to_string).collect(),
            clock,
            ..Config::default()
        };
        let shutdown = CancellationToken::new();
        let _stop_on_crash = shutdown.clone().drop_guard();
        ControllerManager::new(client, config).run(shutdown).await.unwrap();
    };
    Explorer::new(operator, scenario)
        .cluster(move |builder| builder.controllers([&others[..], &POD_PREREQUISITES].concat()))
        .settle_time(Duration::from_secs(30))
}

fn claim_spec(class: &str) -> Value {
    json!({"accessModes": ["ReadWriteOnce"], "storageClassName": class, "resources": {"requests": {"storage": "1Gi"}}})
}

fn stateful_sets() -> Explorer {
    let scenario = async |cluster: &TestCluster| {
        for (replicas, image) in [(2, "old"), (2, "new"), (1, "new"), (2, "new")] {
            let template = json!({"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "c", "image": image}]}});
            let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": {
                "replicas": replicas, "selector": {"matchLabels": {"app": "db"}}, "template": template,
                "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete", "whenDeleted": "Delete"},
                "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim_spec("local-path")}]}});
            cluster.apply(&set.to_string()).await?;
            cluster.wait_ready::<StatefulSet>("db").await?;
        }
        Ok(())
    };
    let one_at_a_time = |state: &State| {
        Ok(state.list::<Pod>()?.iter().filter(|pod| pod.metadata.deletion_timestamp.is_some()).count() <= 1)
    };
    let others = [&VOLUME_CONTROLLERS[..], &[GARBAGE_COLLECTOR]].concat();
    explore_controllers(&["statefulset-controller"], others, scenario)
        .invariant("one pod terminates at a time", one_at_a_time)
}

fn job(name: &str, image: &str, mut spec: Value) -> String {
    spec["template"] =
        json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": image}]}});
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}).to_string()
}

fn jobs() -> Explorer {
    let scenario = async |cluster: &TestCluster| {
        let run_for = Some(Duration::from_secs(3));
        cluster.script("works", Script { run_for, ..Script::default() });
        cluster.script("fails", Script { run_for, exit_code: 1, ..Script::default() });
        cluster.apply(&job("plain", "works", json!({"completions": 3, "parallelism": 2}))).await?;
        cluster.wait_ready::<Job>("plain").await?;
        cluster
            .apply(&job("indexed", "works", json!({"completions": 2, "completionMode": "Indexed"})))
            .await?;
        cluster.wait_ready::<Job>("indexed").await?;
        cluster.apply(&job("failing", "fails", json!({"backoffLimit": 1}))).await?;
        cluster
            .wait_for::<Job>("failing", |job| {
                job.status.as_ref().is_some_and(|status| status.failed == Some(2))
            })
            .await?;
        Ok(())
    };
    let respects_parallelism = |state: &State| {
        let is_active =
            |pod: &&&Value| matches!(pod["status"]["phase"].as_str(), Some("Pending" | "Running"));
        Ok(state.objects("pods").iter().filter(is_active).count() <= 2)
    };
    explore_controllers(&["job-controller"], Vec::new(), scenario)
        .invariant("at most two pods are active", respects_parallelism)
}

/// Binds two PVCs to static PVs, releases one, and provisions an ephemeral volume for a pod.
async fn use_volumes(cluster: &TestCluster) -> Result<(), Failure> {
    for (name, size) in [("small", "1Gi"), ("large", "2Gi")] {
        let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "static", "capacity": {"storage": size},
            "hostPath": {"path": "/data"}});
        let volume =
            json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec});
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
            "spec": claim_spec("static")});
        cluster.apply(&format!("{volume}\n---\n{claim}")).await?;
        cluster.wait_ready::<PersistentVolumeClaim>(name).await?;
    }
    Api::<PersistentVolumeClaim>::default_namespaced(cluster.admin())
        .delete("small", &Default::default())
        .await?;
    let volume =
        json!({"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": claim_spec("local-path")}}});
    cluster.apply(&crate::pod_manifest("", &format!("volumes: [{volume}]"))).await?;
    cluster.wait_ready::<Pod>("p").await?;
    Api::<Pod>::default_namespaced(cluster.admin()).delete("p", &Default::default()).await?;
    Ok(cluster.wait_deleted::<PersistentVolumeClaim>("p-v").await?)
}

fn bindings_are_mutual(state: &State) -> Result<bool> {
    for claim in state.list::<PersistentVolumeClaim>()? {
        let Some(name) = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_ref()) else { continue };
        let bound_to = state.get::<PersistentVolume>(name)?.and_then(|volume| volume.spec?.claim_ref?.uid);
        if bound_to != claim.uid() {
            return Ok(false);
        }
    }
    Ok(true)
}

fn volumes() -> Explorer {
    explore_controllers(&VOLUME_CONTROLLERS, vec![GARBAGE_COLLECTOR], use_volumes)
        .invariant("a bound PVC's PV refers to it", bindings_are_mutual)
}

#[test]
fn built_in_controllers_survive_a_sample() {
    for explorer in [stateful_sets(), jobs(), volumes()] {
        assert_eq!(explorer.budget(2).run().unwrap().runs(), 2);
    }
}

#[test]
fn pvc_of_a_deleted_pod_is_not_recreated_while_the_pod_watch_lags() {
    assert_eq!(volumes().replay("lag@pods:2").run().unwrap().runs(), 1);
}

/// Runs all perturbations, or the first `EXPLORE_BUDGET`.
#[track_caller]
fn sweep(explorer: Explorer) {
    let budget = std::env::var("EXPLORE_BUDGET").map_or(usize::MAX, |runs| runs.parse().unwrap());
    let report = explorer.budget(budget).run().unwrap();
    assert_eq!(report.runs(), report.planned().min(budget), "{report}");
}

#[test]
#[ignore = "takes minutes"]
fn full_sweep_of_stateful_sets() {
    sweep(stateful_sets());
}

#[test]
#[ignore = "takes minutes"]
fn full_sweep_of_jobs() {
    sweep(jobs());
}

#[test]
#[ignore = "takes minutes"]
fn full_sweep_of_volumes() {
    sweep(volumes());
}
