//! Simulated kubelets and scheduler, with node outages and cordoning.

use std::collections::{BTreeSet, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use kube_ctrl::Clock;
use kube_ctrl::runner::{Informer, Informers, Key};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::SimulationError;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(120);

/// The simulated kubelets of all nodes, and the scheduler.
pub(super) struct SimulatedNodes {
    client: Client,
    clock: Clock,
    seed: u64,
    names: Vec<String>,
    pub(super) pods: Informer<Pod>,
    state: Mutex<SimulatedKubeletState>,
}

#[derive(Default)]
struct SimulatedKubeletState {
    /// The unreachable nodes, which send no heartbeats.
    unreachable: BTreeSet<String>,
    cordoned: BTreeSet<String>,
    /// The pods for which a sync is already scheduled.
    pending_syncs: HashSet<Key>,
    allocated_ips: u32,
}

/// The next transition in a simulated pod's lifecycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PodTransition {
    Bind,
    Start,
    End,
    Stop,
    Remove,
}

fn node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

fn next_transition(pod: &Pod) -> Option<PodTransition> {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default();
    let has_ended = matches!(phase, "Succeeded" | "Failed");
    let restart = pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref());
    match phase {
        _ if pod.metadata.deletion_timestamp.is_some() && !has_ended => Some(PodTransition::Stop),
        // A terminating pod with a grace period of zero only waits for its finalizers.
        _ if pod.metadata.deletion_timestamp.is_some() => {
            (pod.metadata.deletion_grace_period_seconds != Some(0)).then_some(PodTransition::Remove)
        }
        _ if has_ended => None,
        _ if node_of(pod).is_none() => Some(PodTransition::Bind),
        "Running" => (restart == Some("Never")).then_some(PodTransition::End),
        _ => Some(PodTransition::Start),
    }
}

impl SimulatedNodes {
    /// Registers the nodes and runs their kubelets until `shutdown`.
    pub(super) async fn start(
        client: Client,
        clock: Clock,
        seed: u64,
        count: u16,
        shutdown: &CancellationToken,
    ) -> Result<Arc<Self>, SimulationError> {
        let informers = Informers::new(client.clone(), seed);
        let pods = informers.get::<Pod>();
        let names = (0..count).map(|number| format!("node-{number}")).collect();
        let machines = Arc::new(Self { client, clock, seed, names, pods, state: Mutex::default() });
        let handle = machines.clone();
        machines.pods.on_change(move |change| {
            change.new.iter().for_each(|pod| handle.schedule_sync(Key::of(pod.as_ref())))
        });
        informers.start(&TaskTracker::new(), shutdown);
        for name in &machines.names {
            machines.register(name).await?;
            tokio::spawn(
                shutdown.clone().run_until_cancelled_owned(machines.clone().run_heartbeat(name.clone())),
            );
        }
        Ok(machines)
    }

    async fn register(&self, name: &str) -> Result<(), SimulationError> {
        let nodes = Api::<Node>::all(self.client.clone());
        let node = serde_json::from_value(json!({"metadata": {"name": name}}))?;
        nodes.create(&PostParams::default(), &node).await?;
        let lease = json!({"metadata": {"name": name}, "spec": {"holderIdentity": name, "renewTime": MicroTime(self.clock.now())}});
        self.leases().create(&PostParams::default(), &serde_json::from_value(lease)?).await?;
        self.report_ready(name).await
    }

    fn leases(&self) -> Api<Lease> {
        Api::namespaced(self.client.clone(), "kube-node-lease")
    }

    async fn report_ready(&self, name: &str) -> Result<(), SimulationError> {
        let now = self.clock.now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        let ready = json!({"type": "Ready", "status": "True", "reason": "KubeletReady", "lastHeartbeatTime": now, "lastTransitionTime": now});
        let status = Patch::Merge(json!({"status": {"conditions": [ready]}}));
        Api::<Node>::all(self.client.clone()).patch_status(name, &PatchParams::default(), &status).await?;
        Ok(())
    }

    async fn run_heartbeat(self: Arc<Self>, name: String) {
        loop {
            sleep(HEARTBEAT_INTERVAL).await;
            if !self.state.lock().unreachable.contains(&name) {
                let renewal = Patch::Merge(json!({"spec": {"renewTime": MicroTime(self.clock.now())}}));
                // A failed Lease renewal is retried with the next heartbeat.
                _ = self.leases().patch(&name, &PatchParams::default(), &renewal).await;
            }
        }
    }

    /// Schedules a sync of a pod within a few seconds, unless one is already scheduled.
    fn schedule_sync(self: &Arc<Self>, key: Key) {
        if self.state.lock().pending_syncs.insert(key.clone()) {
            let this = self.clone();
            tokio::spawn(async move {
                sleep(Duration::from_millis(this.seeded_random((&key.name, this.clock.now()), 500..3500)))
                    .await;
                this.state.lock().pending_syncs.remove(&key);
                if let Some(pod) = this.pods.get(&key) {
                    // An error means that the pod has changed in the meantime, and that change triggers
                    // another sync.
                    _ = this.advance(&pod).await;
                }
            });
        }
    }

    /// Returns a pseudo-random number in `range`, determined by the input and the seed.
    fn seeded_random(&self, input: impl Hash, range: std::ops::Range<u64>) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.seed, input).hash(&mut hasher);
        fastrand::Rng::with_seed(hasher.finish()).u64(range)
    }

    async fn advance(&self, pod: &Pod) -> kube::Result<()> {
        let is_unreachable = node_of(pod).is_some_and(|node| self.state.lock().unreachable.contains(node));
        let Some(step) = next_transition(pod).filter(|_| !is_unreachable) else { return Ok(()) };
        let namespace = pod.namespace().unwrap_or_default();
        let pods = Api::<Pod>::namespaced(self.client.clone(), &namespace);
        let name = pod.name_any();
        let now = self.clock.now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        let condition = |ready| json!([{"type": "Ready", "status": ready, "lastTransitionTime": now}]);
        let status = match step {
            PodTransition::Bind => {
                let target = json!({"apiVersion": "v1", "kind": "Node", "name": self.pick_node(&name)});
                let binding = json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": name}, "target": target});
                return pods
                    .create_subresource::<_, Value>("binding", &name, &PostParams::default(), &binding)
                    .await
                    .map(drop);
            }
            PodTransition::Remove => {
                return pods.delete(&name, &DeleteParams::default().grace_period(0)).await.map(drop);
            }
            PodTransition::Start => {
                let address = self.allocate_pod_ip();
                json!({"phase": "Running", "podIP": address, "podIPs": [{"ip": address}], "conditions": condition("True")})
            }
            PodTransition::End => json!({"phase": "Succeeded", "conditions": condition("False")}),
            PodTransition::Stop => json!({"phase": "Failed", "conditions": condition("False")}),
        };
        pods.patch_status(&name, &PatchParams::default(), &Patch::Merge(json!({"status": status})))
            .await
            .map(drop)
    }

    fn allocate_pod_ip(&self) -> String {
        let mut state = self.state.lock();
        state.allocated_ips += 1;
        let [_, high, middle, low] = state.allocated_ips.to_be_bytes();
        format!("10.{high}.{middle}.{low}")
    }

    /// Picks a reachable, uncordoned node for a pod.
    fn pick_node(&self, pod: &str) -> String {
        let state = self.state.lock();
        let is_free = |name: &&String| !state.unreachable.contains(*name) && !state.cordoned.contains(*name);
        let free: Vec<&String> = self.names.iter().filter(is_free).collect();
        free.get(self.seeded_random(pod, 0..free.len().max(1) as u64) as usize)
            .map(|name| (*name).clone())
            .unwrap_or_default()
    }

    /// Returns the pods that are bound to a node.
    pub(super) fn pods_on(&self, node: &str) -> Vec<Arc<Pod>> {
        let mut pods = self.pods.list();
        pods.retain(|pod| node_of(pod) == Some(node));
        pods
    }

    /// Makes a node unreachable for `time`: its heartbeats stop and its pods make no progress.
    pub(super) async fn simulate_outage(
        self: &Arc<Self>,
        node: &str,
        time: Duration,
    ) -> Result<(), SimulationError> {
        self.state.lock().unreachable.insert(node.to_owned());
        sleep(time).await;
        self.state.lock().unreachable.remove(node);
        self.report_ready(node).await?;
        self.pods_on(node).iter().for_each(|pod| self.schedule_sync(Key::of(pod.as_ref())));
        Ok(())
    }

    /// Cordons or uncordons a node.
    pub(super) async fn cordon(&self, node: &str, unschedulable: bool) -> Result<(), SimulationError> {
        if unschedulable {
            self.state.lock().cordoned.insert(node.to_owned());
        } else {
            self.state.lock().cordoned.remove(node);
        }
        let patch = Patch::Merge(json!({"spec": {"unschedulable": unschedulable}}));
        Api::<Node>::all(self.client.clone()).patch(node, &PatchParams::default(), &patch).await?;
        Ok(())
    }
}

#[cfg(test)]
#[test]
fn simulated_pod_follows_lifecycle_transitions() {
    let check = |pod: Value, expected| {
        let pod: Pod = serde_json::from_value(pod).unwrap();
        assert_eq!(next_transition(&pod), expected, "{pod:?}");
    };
    check(json!({"spec": {"containers": []}}), Some(PodTransition::Bind));
    check(json!({"spec": {"containers": [], "nodeName": "a"}}), Some(PodTransition::Start));
    let running = |restart: &str| json!({"spec": {"containers": [], "nodeName": "a", "restartPolicy": restart}, "status": {"phase": "Running"}});
    check(running("Always"), None);
    check(running("Never"), Some(PodTransition::End));
    let mut terminating = running("Always");
    terminating["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    check(terminating.clone(), Some(PodTransition::Stop));
    terminating["status"]["phase"] = "Failed".into();
    check(terminating, Some(PodTransition::Remove));
}
