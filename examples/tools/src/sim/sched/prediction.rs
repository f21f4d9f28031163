//! Builds a scheduler snapshot from the API server, and predicts a pod's placement with the scheduling library.

use std::collections::BTreeMap;
use std::sync::Arc;

use fastrand::Rng;
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube_cluster::Failure;
use kube_sched::framework::{Cycle, Profile, Registry};
use kube_sched::internal::SelectingKind;
use kube_sched::{NodeInfo, PodInfo, Settings, Snapshot, schedule};
use serde_json::{Value, from_value, json};

use super::cluster::RandomCluster;
use super::harness::RawApiClient;

/// The scheduling library's predicted decision for a pod.
#[derive(Debug, Default)]
pub(super) struct SchedulingPrediction {
    /// The weighted scores, keyed by plugin name and node name.
    pub(super) scores: BTreeMap<(String, String), i64>,
    /// The nodes tied for the highest total score.
    pub(super) best_nodes: Vec<String>,
    /// All feasible nodes.
    pub(super) feasible: Vec<String>,
    /// The preemption candidates tied for the lowest cost, each as a node and its victims.
    pub(super) preemption_candidates: Vec<(String, Vec<String>)>,
}

/// Parses the generated cluster's scheduler profile as our scheduler would.
pub(super) fn profile(cluster: &RandomCluster) -> Result<Profile, Failure> {
    let settings = json!({"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration",
        "percentageOfNodesToScore": 100, "profiles": cluster.profiles});
    let settings = Settings::from_yaml(&settings.to_string(), &Registry::default())?;
    Ok(settings.scheduler.profiles.into_iter().next().ok_or("there is no profile")?)
}

/// Predicts the scheduling decision for a pod that was created after the snapshot was taken.
pub(super) fn predict(
    snapshot: &Snapshot,
    profile: &Profile,
    mut pod: Value,
) -> Result<SchedulingPrediction, Failure> {
    pod["status"] = json!({});
    pod["spec"]["nodeName"].take();
    let pod = PodInfo::parse(from_value::<Pod>(pod)?)?;
    let decision = schedule(snapshot, &pod, profile, &mut Rng::with_seed(0));
    let name = |id| snapshot.view(id).name().to_owned();
    let feasible: Vec<_> = decision.feasible.iter().map(|id| name(*id)).collect();
    let best = decision.totals.iter().max().copied();
    let mut prediction =
        SchedulingPrediction { best_nodes: feasible.clone(), ..SchedulingPrediction::default() };
    if feasible.len() > 1 {
        let totals = feasible.iter().zip(&decision.totals);
        prediction.best_nodes =
            totals.filter(|(_, total)| Some(**total) == best).map(|(node, _)| node.clone()).collect();
    }
    for scores in &decision.scores {
        let by_node = feasible.iter().zip(&scores.weighted);
        prediction
            .scores
            .extend(by_node.map(|(node, score)| ((scores.plugin.to_owned(), node.clone()), *score)));
    }
    if decision.preemption.is_some() {
        let cycle = Cycle { snapshot, pod: &pod };
        let mut candidates = Vec::new();
        for plugin in profile.plugins.iter().filter_map(|enabled| enabled.plugin.as_post_filter()) {
            candidates.extend(plugin.ways_out(&cycle, profile, &decision.refused));
        }
        let key = |candidate: &kube_sched::framework::Preemption| {
            candidate.victims.iter().map(|key| key.to_string()).collect()
        };
        prediction.preemption_candidates =
            candidates.iter().map(|candidate| (name(candidate.node), key(candidate))).collect();
    }
    prediction.feasible = feasible;
    Ok(prediction)
}

/// Lists all objects that affect scheduling and builds a snapshot from them.
pub(super) async fn snapshot(api: &RawApiClient) -> Result<Snapshot, Failure> {
    let mut snapshot = Snapshot::new();
    for object in api.list("/api/v1/namespaces").await? {
        let namespace: Namespace = from_value(object)?;
        let name = namespace.metadata.name.unwrap_or_default();
        snapshot.upsert_namespace(&name, namespace.metadata.labels.unwrap_or_default());
    }
    for object in api.list("/api/v1/nodes").await? {
        snapshot.upsert_node(Arc::new(NodeInfo::parse(&from_value::<Node>(object)?)?));
    }
    for object in api.list("/api/v1/pods").await? {
        let pod = Arc::new(PodInfo::parse(from_value::<Pod>(object)?)?);
        match pod.nominated_node().map(Into::into) {
            Some(node) if pod.node_name.is_none() => snapshot.nominate(pod, node),
            _ if !pod.is_finished() => snapshot.upsert_pod(pod),
            _ => {}
        }
    }
    load_storage(api, &mut snapshot).await?;
    load_devices(api, &mut snapshot).await?;
    for object in api.list("/apis/policy/v1/poddisruptionbudgets").await? {
        let (namespace, name) = key(&object);
        snapshot.upsert_budget(&namespace, &name, &from_value(object)?);
    }
    for (kind, path) in [
        (SelectingKind::Service, "/api/v1/services"),
        (SelectingKind::ReplicaSet, "/apis/apps/v1/replicasets"),
        (SelectingKind::StatefulSet, "/apis/apps/v1/statefulsets"),
    ] {
        for object in api.list(path).await? {
            let (namespace, name) = key(&object);
            let selector = object["spec"]["selector"].clone();
            let selector =
                if kind == SelectingKind::Service { json!({"matchLabels": selector}) } else { selector };
            let selector: LabelSelector = from_value(selector)?;
            kube_sched::internal::upsert_selecting(&mut snapshot, kind, &namespace, &name, Some(&selector));
        }
    }
    Ok(snapshot)
}

fn key(object: &Value) -> (String, String) {
    let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default().to_owned();
    (text("namespace"), text("name"))
}

async fn load_storage(api: &RawApiClient, snapshot: &mut Snapshot) -> Result<(), Failure> {
    let storage = snapshot.storage_mut();
    for object in api.list("/api/v1/persistentvolumes").await? {
        storage.upsert_volume(from_value(object)?);
    }
    for object in api.list("/api/v1/persistentvolumeclaims").await? {
        storage.upsert_claim(from_value(object)?);
    }
    for object in api.list("/apis/storage.k8s.io/v1/storageclasses").await? {
        storage.upsert_class(from_value(object)?);
    }
    for object in api.list("/apis/storage.k8s.io/v1/csinodes").await? {
        storage.upsert_csi_node(from_value(object)?);
    }
    for object in api.list("/apis/storage.k8s.io/v1/csidrivers").await? {
        storage.upsert_csi_driver(from_value(object)?);
    }
    for object in api.list("/apis/storage.k8s.io/v1/csistoragecapacities").await? {
        storage.upsert_capacity(from_value(object)?);
    }
    Ok(())
}

async fn load_devices(api: &RawApiClient, snapshot: &mut Snapshot) -> Result<(), Failure> {
    let devices = snapshot.devices_mut();
    for object in api.list("/apis/resource.k8s.io/v1/deviceclasses").await? {
        devices.upsert_class(from_value(object)?);
    }
    for object in api.list("/apis/resource.k8s.io/v1/resourceslices").await? {
        devices.upsert_slice(&from_value(object)?);
    }
    for object in api.list("/apis/resource.k8s.io/v1/resourceclaims").await? {
        devices.upsert_claim(from_value(object)?);
    }
    Ok(())
}
