//! Drives the simulated cluster through rollouts, node outages and drains.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{Pod, Service, ServiceAccount};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use kube::{Resource, ResourceExt};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::control_plane::ControlPlane;
use super::nodes::SimulatedNodes;
use super::{HOUR, SimulationError, SimulationSize, workloads};

/// The number of Deployment rollouts per simulated hour.
const ROLLOUTS_PER_HOUR: usize = 10;
/// The maximum number of eviction rounds in a drain, five seconds apart.
const DRAIN_ROUNDS: usize = 500;

/// A simulated cluster and its expected final state.
pub(super) struct ClusterSimulation {
    pub(super) control_plane: ControlPlane,
    pub(super) nodes: Arc<SimulatedNodes>,
    pub(super) expected: Mutex<ExpectedClusterState>,
    random: Mutex<fastrand::Rng>,
    size: SimulationSize,
    _shutdown_guard: DropGuard,
}

/// The expected final state of the cluster, and the eviction results so far.
#[derive(Debug, Default)]
pub(super) struct ExpectedClusterState {
    /// The replica count and image version of each workload.
    pub(super) workloads: BTreeMap<String, (usize, u32)>,
    /// The hour and minute of each CronJob's first scheduled run.
    pub(super) first_runs: BTreeMap<String, (u32, u32)>,
    /// The numbers of evictions that PodDisruptionBudgets allowed and denied.
    pub(super) evictions: (u32, u32),
    /// Descriptions of the PodDisruptionBudget violations observed.
    pub(super) violations: Vec<String>,
}

impl ClusterSimulation {
    pub(super) async fn start(
        control_plane: ControlPlane,
        size: SimulationSize,
        seed: u64,
    ) -> Result<Self, SimulationError> {
        let client = control_plane.admin.clone();
        let clock = control_plane.clock;
        let shutdown = CancellationToken::new();
        let machines = SimulatedNodes::start(client, clock, seed, size.nodes, &shutdown).await?;
        let random = Mutex::new(fastrand::Rng::with_seed(seed));
        Ok(Self {
            control_plane,
            nodes: machines,
            expected: Mutex::default(),
            random,
            size,
            _shutdown_guard: shutdown.drop_guard(),
        })
    }

    pub(super) fn api<K>(&self) -> Api<K>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        Api::default_namespaced(self.control_plane.admin.clone())
    }

    async fn create<K>(&self, object: Value) -> Result<(), SimulationError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
        K: Clone + DeserializeOwned + Serialize + std::fmt::Debug,
    {
        self.api::<K>().create(&PostParams::default(), &serde_json::from_value(object)?).await?;
        Ok(())
    }

    pub(super) fn hours(&self) -> u32 {
        self.size.hours
    }

    fn random_below(&self, below: usize) -> usize {
        self.random.lock().usize(..below)
    }

    /// Creates all workloads and Services.
    pub(super) async fn create_workloads(&self) -> Result<(), SimulationError> {
        let deadline = Instant::now() + Duration::from_secs(600);
        while self.api::<ServiceAccount>().get_opt("default").await?.is_none() {
            if Instant::now() >= deadline {
                return Err("the default service account was not created".into());
            }
            sleep(Duration::from_millis(10)).await;
        }
        for number in 0..self.size.deployments {
            let name = format!("d-{number:03}");
            let replicas = 1 + self.random_below(3);
            self.create::<Deployment>(workloads::deployment(&name, replicas)).await?;
            if number % 10 == 0 {
                self.create::<Service>(workloads::service(&name)).await?;
            }
            self.track_workload(name, replicas).await?;
        }
        for number in 0..self.size.stateful_sets {
            let name = format!("s-{number:03}");
            let replicas = 1 + self.random_below(2);
            self.create::<StatefulSet>(workloads::stateful_set(&name, replicas)).await?;
            self.track_workload(name, replicas).await?;
        }
        for number in 0..self.size.cron_jobs {
            let name = format!("c-{number:03}");
            let hour = self.random_below(6) as u32;
            let minute = 1 + self.random_below(59) as u32;
            self.create::<CronJob>(workloads::cron_job(&name, hour, minute)).await?;
            self.expected.lock().first_runs.insert(name, (hour, minute));
        }
        Ok(())
    }

    /// Records a workload's expected state, and creates a PodDisruptionBudget if it has several replicas.
    async fn track_workload(&self, name: String, replicas: usize) -> Result<(), SimulationError> {
        if replicas > 1 {
            self.create::<PodDisruptionBudget>(workloads::budget(&name)).await?;
        }
        self.expected.lock().workloads.insert(name, (replicas, 1));
        Ok(())
    }

    /// Simulates one hour: rollouts and, every second hour, a node outage or a drain.
    pub(super) async fn run_hour(&self, hour: u32) -> Result<(), SimulationError> {
        let node = format!("node-{}", self.random_below(self.size.nodes.into()));
        let disruption = async {
            match hour % 4 {
                1 => self.nodes.simulate_outage(&node, HOUR / 2).await,
                3 => self.drain(&node).await,
                _ => Ok(()),
            }
        };
        let rollouts = async {
            for _ in 0..ROLLOUTS_PER_HOUR.min(self.size.deployments) {
                sleep(Duration::from_secs(self.random_below(240) as u64)).await;
                self.update::<Deployment>(
                    &format!("d-{:03}", self.random_below(self.size.deployments)),
                    hour + 2,
                )
                .await?;
            }
            if self.size.stateful_sets > 0 {
                self.update::<StatefulSet>(
                    &format!("s-{:03}", self.random_below(self.size.stateful_sets)),
                    hour + 2,
                )
                .await?;
            }
            Ok::<_, SimulationError>(())
        };
        let (disruption, rollouts) = tokio::join!(disruption, rollouts);
        disruption.and(rollouts)
    }

    async fn update<K>(&self, name: &str, version: u32) -> Result<(), SimulationError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Clone
            + DeserializeOwned
            + std::fmt::Debug,
    {
        let patch = Patch::Merge(workloads::update(version));
        self.api::<K>().patch(name, &PatchParams::default(), &patch).await?;
        if let Some((_, expected_version)) = self.expected.lock().workloads.get_mut(name) {
            *expected_version = version;
        }
        Ok(())
    }

    /// Cordons a node, evicts its pods as fast as their PodDisruptionBudgets allow, and uncordons it.
    async fn drain(&self, node: &str) -> Result<(), SimulationError> {
        self.nodes.cordon(node, true).await?;
        for _ in 0..DRAIN_ROUNDS {
            let mut remaining = self.nodes.pods_on(node);
            remaining.retain(|pod| {
                pod.status.as_ref().and_then(|status| status.phase.as_deref()) != Some("Succeeded")
            });
            if remaining.is_empty() {
                return self.nodes.cordon(node, false).await;
            }
            for pod in remaining.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
                self.evict(pod).await?;
            }
            sleep(Duration::from_secs(5)).await;
        }
        Err(format!("{node} cannot be drained").into())
    }

    async fn evict(&self, pod: &Pod) -> Result<(), SimulationError> {
        let name = pod.name_any();
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
        let pods = self.api::<Pod>();
        let params = PostParams::default();
        match pods.create_subresource::<_, Value>("eviction", &name, &params, &eviction).await {
            Ok(_) => {
                self.expected.lock().evictions.0 += 1;
                self.check_budget(pod).await
            }
            Err(kube::Error::Api(status)) if status.code == 429 => {
                self.expected.lock().evictions.1 += 1;
                Ok(())
            }
            // The pod was already deleted, or the eviction lost a race with another write.
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Records a violation if more than one pod of the workload is unavailable after an eviction.
    async fn check_budget(&self, pod: &Pod) -> Result<(), SimulationError> {
        let Some(app) = pod.labels().get("app") else { return Ok(()) };
        let Some((replicas, _)) =
            self.expected.lock().workloads.get(app).copied().filter(|(replicas, _)| *replicas > 1)
        else {
            return Ok(());
        };
        let pods = self.api::<Pod>().list(&ListParams::default().labels(&format!("app={app}"))).await?;
        let healthy =
            pods.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none() && is_ready(pod)).count();
        if healthy + 1 < replicas {
            self.expected
                .lock()
                .violations
                .push(format!("{app}: {healthy} of {replicas} pods are left after an eviction"));
        }
        Ok(())
    }

    /// Suspends all CronJobs.
    pub(super) async fn suspend_cron_jobs(&self) -> Result<(), SimulationError> {
        let crons = self.api::<CronJob>();
        let patch = Patch::Merge(json!({"spec": {"suspend": true}}));
        let names: Vec<String> = self.expected.lock().first_runs.keys().cloned().collect();
        for name in names {
            crons.patch(&name, &PatchParams::default(), &patch).await?;
        }
        Ok(())
    }
}

fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_ref());
    conditions.into_iter().flatten().any(|condition| condition.type_ == "Ready" && condition.status == "True")
}
