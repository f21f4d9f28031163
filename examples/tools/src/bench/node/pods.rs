//! Creates the benchmark's pods and times their startup.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, WatchEvent, WatchParams};
use kube::{Api, Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::machine::WORKLOAD;
use super::node_under_test::{NODE, NodeUnderTest, TIMEOUT};
use crate::Failure;

/// The StorageClass of the pre-provisioned PVs for upstream's kubelet, which has no provisioner.
const PREPROVISIONED_CLASS: &str = "premade";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum PodVolumes {
    /// Only the ServiceAccount token, which every pod has.
    Token,
    /// The token and a new PVC. On our node the PVC uses the default class. On upstream's it binds to a
    /// `local` PV created before timing starts, as if provisioning were instant.
    Claim,
    /// The token, a PVC, a memory-backed `emptyDir`, and a ConfigMap with a `subPath`.
    All,
}

pub(super) struct PodLauncher<'a> {
    node: &'a NodeUnderTest,
    pods: Api<Pod>,
    claims: Api<PersistentVolumeClaim>,
}

/// A counter that keeps pod names unique.
static SERIAL: AtomicU32 = AtomicU32::new(0);

impl<'a> PodLauncher<'a> {
    pub(super) fn new(node: &'a NodeUnderTest) -> Self {
        let client = || node.client.clone();
        Self { node, pods: Api::default_namespaced(client()), claims: Api::default_namespaced(client()) }
    }

    /// Creates `count` pods concurrently. Returns the time from the first request until a watch has seen all
    /// of them `Running`.
    pub(super) async fn start(&self, count: u8, volumes: PodVolumes) -> Result<Duration, Failure> {
        let serial = SERIAL.fetch_add(1, Ordering::Relaxed);
        let mut waiting: BTreeSet<String> = (0..count).map(|number| format!("p{serial}-{number}")).collect();
        let names = waiting.clone();
        self.prepare(&names, volumes).await?;
        let version =
            self.pods.list(&ListParams::default()).await?.metadata.resource_version.unwrap_or_default();
        let mut changes = self.pods.watch(&WatchParams::default(), &version).await?.boxed();
        let started = Instant::now();
        let running = async {
            while !waiting.is_empty() {
                let change = changes.try_next().await?.ok_or_else(|| format!("not Running: {waiting:?}"))?;
                if let WatchEvent::Modified(pod) = change
                    && pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Running"))
                {
                    waiting.remove(&pod.name_any());
                }
            }
            Ok(started.elapsed())
        };
        Ok(tokio::try_join!(running, try_join_all(names.iter().map(|name| self.create(name, volumes))))?.0)
    }

    async fn prepare(&self, names: &BTreeSet<String>, volumes: PodVolumes) -> Result<(), Failure> {
        let client = || self.node.client.clone();
        apply::<ConfigMap>(Api::default_namespaced(client()), "settings", json!({"data": {"a": "1"}}))
            .await?;
        if volumes == PodVolumes::Token || !self.node.uses_preprovisioned_pvs {
            return Ok(());
        }
        let class = json!({"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"});
        apply::<StorageClass>(Api::all(client()), PREPROVISIONED_CLASS, class).await?;
        let node_selector_term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [NODE]}]});
        for name in names {
            let path = self.node.root.with_file_name(name);
            std::fs::create_dir(&path)?;
            let spec = json!({"storageClassName": PREPROVISIONED_CLASS, "capacity": {"storage": "1Mi"}, "accessModes": ["ReadWriteOnce"],
                "local": {"path": path}, "nodeAffinity": {"required": {"nodeSelectorTerms": [node_selector_term]}}});
            apply::<PersistentVolume>(Api::all(client()), name, json!({"spec": spec})).await?;
        }
        // Gives the PV controller time to mark the PVs `Available`.
        sleep(Duration::from_millis(500)).await;
        Ok(())
    }

    async fn create(&self, name: &str, volumes: PodVolumes) -> Result<(), Failure> {
        if volumes != PodVolumes::Token {
            let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}},
                "storageClassName": self.node.uses_preprovisioned_pvs.then_some(PREPROVISIONED_CLASS)});
            let claim = serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec}))?;
            self.claims.create(&Default::default(), &claim).await?;
        }
        self.pods.create(&Default::default(), &serde_json::from_value(pod(name, volumes))?).await?;
        Ok(())
    }

    /// Deletes all pods and PVCs, and waits until they are gone.
    pub(super) async fn delete(&self) -> Result<(), Failure> {
        let params = DeleteParams::default();
        let all = ListParams::default();
        self.pods.delete_collection(&params, &all).await?;
        self.claims.delete_collection(&params, &all).await?;
        let gone = async {
            while self.pods.list_metadata(&all).await?.items.len()
                + self.claims.list_metadata(&all).await?.items.len()
                > 0
            {
                sleep(Duration::from_millis(200)).await;
            }
            Ok(())
        };
        timeout(TIMEOUT, gone).await.map_err(|_| "deleted pods or claims do not go")?
    }
}

fn pod(name: &str, volumes: PodVolumes) -> Value {
    let all = [
        (
            json!({"name": "data", "persistentVolumeClaim": {"claimName": name}}),
            json!({"name": "data", "mountPath": "/data"}),
        ),
        (
            json!({"name": "tmp", "emptyDir": {"medium": "Memory"}}),
            json!({"name": "tmp", "mountPath": "/tmp"}),
        ),
        (
            json!({"name": "settings", "configMap": {"name": "settings"}}),
            json!({"name": "settings", "mountPath": "/a", "subPath": "a"}),
        ),
    ];
    let count = match volumes {
        PodVolumes::Token => 0,
        PodVolumes::Claim => 1,
        PodVolumes::All => all.len(),
    };
    let (volumes, mounts): (Vec<_>, Vec<_>) = all.into_iter().take(count).unzip();
    json!({"metadata": {"name": name}, "spec": {
        "nodeSelector": {"kubernetes.io/hostname": NODE}, "terminationGracePeriodSeconds": 1, "volumes": volumes,
        "containers": [{"name": "c", "image": WORKLOAD.0, "volumeMounts": mounts}]}})
}

async fn apply<K>(api: Api<K>, name: &str, mut object: Value) -> Result<(), Failure>
where
    K: Resource<DynamicType = ()> + Clone + std::fmt::Debug + Serialize + DeserializeOwned,
{
    object["apiVersion"] = K::api_version(&()).into();
    object["kind"] = K::kind(&()).into();
    object["metadata"] = json!({"name": name});
    api.patch(name, &PatchParams::apply("bench"), &Patch::Apply(object)).await?;
    Ok(())
}
