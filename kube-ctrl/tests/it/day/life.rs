//! What people and fate do to a cluster.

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
use super::machines::Machines;
use super::{Failure, HOUR, Size, workloads};

/// How many deployments get another version in an hour.
const ROLLOUTS: usize = 10;
/// How often a drain tries again, every five seconds.
const DRAIN_ROUNDS: usize = 500;

/// A cluster, and what was asked of it.
pub(super) struct Day {
    pub(super) control_plane: ControlPlane,
    pub(super) machines: Arc<Machines>,
    pub(super) asked: Mutex<Asked>,
    random: Mutex<fastrand::Rng>,
    size: Size,
    _end: DropGuard,
}

/// What there should be in the end.
#[derive(Debug, Default)]
pub(super) struct Asked {
    /// Replicas and version of each workload.
    pub(super) workloads: BTreeMap<String, (usize, u32)>,
    /// Hour and minute at which each cron job is due for the first time.
    pub(super) due: BTreeMap<String, (u32, u32)>,
    /// Evictions that a budget has allowed, and those refused.
    pub(super) evictions: (u32, u32),
    /// Budgets that were overdrawn.
    pub(super) violations: Vec<String>,
}

impl Day {
    pub(super) async fn begin(control_plane: ControlPlane, size: Size, seed: u64) -> Result<Self, Failure> {
        let (client, clock, shutdown) =
            (control_plane.admin.clone(), control_plane.clock, CancellationToken::new());
        let machines = Machines::start(client, clock, seed, size.nodes, &shutdown).await?;
        let random = Mutex::new(fastrand::Rng::with_seed(seed));
        Ok(Self {
            control_plane,
            machines,
            asked: Mutex::default(),
            random,
            size,
            _end: shutdown.drop_guard(),
        })
    }

    pub(super) fn api<K>(&self) -> Api<K>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        Api::default_namespaced(self.control_plane.admin.clone())
    }

    async fn create<K>(&self, object: Value) -> Result<(), Failure>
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

    fn draw(&self, below: usize) -> usize {
        self.random.lock().usize(..below)
    }

    /// Creates everything that runs.
    pub(super) async fn furnish(&self) -> Result<(), Failure> {
        let deadline = Instant::now() + Duration::from_secs(600);
        while self.api::<ServiceAccount>().get_opt("default").await?.is_none() {
            if Instant::now() >= deadline {
                return Err("the default service account was not created".into());
            }
            sleep(Duration::from_millis(10)).await;
        }
        for number in 0..self.size.deployments {
            let (name, replicas) = (format!("d-{number:03}"), 1 + self.draw(3));
            self.create::<Deployment>(workloads::deployment(&name, replicas)).await?;
            if number % 10 == 0 {
                self.create::<Service>(workloads::service(&name)).await?;
            }
            self.expect(name, replicas).await?;
        }
        for number in 0..self.size.stateful_sets {
            let (name, replicas) = (format!("s-{number:03}"), 1 + self.draw(2));
            self.create::<StatefulSet>(workloads::stateful_set(&name, replicas)).await?;
            self.expect(name, replicas).await?;
        }
        for number in 0..self.size.cron_jobs {
            let (name, hour, minute) =
                (format!("c-{number:03}"), self.draw(6) as u32, 1 + self.draw(59) as u32);
            self.create::<CronJob>(workloads::cron_job(&name, hour, minute)).await?;
            self.asked.lock().due.insert(name, (hour, minute));
        }
        Ok(())
    }

    /// Takes note of a workload. What has several pods gets a budget.
    async fn expect(&self, name: String, replicas: usize) -> Result<(), Failure> {
        if replicas > 1 {
            self.create::<PodDisruptionBudget>(workloads::budget(&name)).await?;
        }
        self.asked.lock().workloads.insert(name, (replicas, 1));
        Ok(())
    }

    /// What happens within an hour: rollouts, and a node that falls silent or is drained.
    pub(super) async fn hour(&self, hour: u32) -> Result<(), Failure> {
        let node = format!("node-{}", self.draw(self.size.nodes.into()));
        let fate = async {
            match hour % 4 {
                1 => self.machines.silence(&node, HOUR / 2).await,
                3 => self.drain(&node).await,
                _ => Ok(()),
            }
        };
        let rollouts = async {
            for _ in 0..ROLLOUTS.min(self.size.deployments) {
                sleep(Duration::from_secs(self.draw(240) as u64)).await;
                self.update::<Deployment>(&format!("d-{:03}", self.draw(self.size.deployments)), hour + 2)
                    .await?;
            }
            if self.size.stateful_sets > 0 {
                self.update::<StatefulSet>(&format!("s-{:03}", self.draw(self.size.stateful_sets)), hour + 2)
                    .await?;
            }
            Ok::<_, Failure>(())
        };
        let (fate, rollouts) = tokio::join!(fate, rollouts);
        fate.and(rollouts)
    }

    async fn update<K>(&self, name: &str, version: u32) -> Result<(), Failure>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Clone
            + DeserializeOwned
            + std::fmt::Debug,
    {
        let patch = Patch::Merge(workloads::update(version));
        self.api::<K>().patch(name, &PatchParams::default(), &patch).await?;
        if let Some((_, known)) = self.asked.lock().workloads.get_mut(name) {
            *known = version;
        }
        Ok(())
    }

    /// Takes all pods from a node, as fast as their budgets allow, and opens it again.
    async fn drain(&self, node: &str) -> Result<(), Failure> {
        self.machines.cordon(node, true).await?;
        for _ in 0..DRAIN_ROUNDS {
            let mut left = self.machines.on(node);
            left.retain(|pod| {
                pod.status.as_ref().and_then(|status| status.phase.as_deref()) != Some("Succeeded")
            });
            if left.is_empty() {
                return self.machines.cordon(node, false).await;
            }
            for pod in left.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
                self.evict(pod).await?;
            }
            sleep(Duration::from_secs(5)).await;
        }
        Err(format!("{node} cannot be drained").into())
    }

    async fn evict(&self, pod: &Pod) -> Result<(), Failure> {
        let name = pod.name_any();
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
        let (pods, params) = (self.api::<Pod>(), PostParams::default());
        match pods.create_subresource::<_, Value>("eviction", &name, &params, &eviction).await {
            Ok(_) => {
                self.asked.lock().evictions.0 += 1;
                self.check_budget(pod).await
            }
            Err(kube::Error::Api(status)) if status.code == 429 => {
                self.asked.lock().evictions.1 += 1;
                Ok(())
            }
            // It has gone by itself, or somebody else was faster.
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// After an eviction, no more than one pod of its workload may be missing.
    async fn check_budget(&self, pod: &Pod) -> Result<(), Failure> {
        let Some(app) = pod.labels().get("app") else { return Ok(()) };
        let Some((replicas, _)) =
            self.asked.lock().workloads.get(app).copied().filter(|(replicas, _)| *replicas > 1)
        else {
            return Ok(());
        };
        let pods = self.api::<Pod>().list(&ListParams::default().labels(&format!("app={app}"))).await?;
        let healthy =
            pods.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none() && is_ready(pod)).count();
        if healthy + 1 < replicas {
            self.asked
                .lock()
                .violations
                .push(format!("{app}: {healthy} of {replicas} pods are left after an eviction"));
        }
        Ok(())
    }

    /// No cron job is due any more.
    pub(super) async fn suspend(&self) -> Result<(), Failure> {
        let (crons, patch) = (self.api::<CronJob>(), Patch::Merge(json!({"spec": {"suspend": true}})));
        let names: Vec<String> = self.asked.lock().due.keys().cloned().collect();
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
