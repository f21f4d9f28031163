//! Reconciles the node allocatable, QoS and pod cgroups.

use std::{sync::atomic::Ordering, time::Duration};

use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::ContainerManager;
use crate::{
    Capacity, Config, PodFilesMode, Result,
    config::MemoryEnforcement,
    pod::{
        resize::is_resize_settled,
        resources::{QosClass, cgroup_parent, pod_cgroup_path},
    },
    resources::cgroups::{
        CgroupTree, MemoryRequests,
        plan::{self, BEST_EFFORT, BURSTABLE, ControlPlaneCgroup, KUBEPODS},
    },
    seam::{CgroupDriver, Resources, Runtime},
    state::{events::Level, metrics::DurationMetric, pod_table::PodTable},
};

/// The minimum interval between CPU weight updates, because pods arrive in bursts.
const WEIGHT_UPDATE_INTERVAL: Duration = Duration::from_millis(100);
/// How long the node's registration waits to learn whether the runtime uses cgroups.
const RUNTIME_TIMEOUT: Duration = Duration::from_millis(250);

struct CgroupReconciler<'a> {
    manager: &'a ContainerManager,
    table: &'a PodTable,
    tree: CgroupTree,
    /// The host's real capacity, regardless of the capacity that the node is configured to report.
    capacity: Capacity,
}

/// The node's Burstable pods that have not terminated.
#[derive(PartialEq, Eq)]
struct BurstablePods {
    cgroups: Vec<String>,
    /// Their total allocated CPU, in millicores.
    cpu_millis: i64,
}

/// The outcome of applying the node allocatable limits.
#[derive(PartialEq, Eq)]
enum Enforcement {
    Applied,
    /// The error is kept as the text for the Event, so that a repeated failure is recorded once.
    Failed(String),
}

/// Reconciles all cgroups every [`Config::relist`], and CPU weights and protected
/// memory whenever pods change. Returns only if pods do not run in this host's cgroups.
pub(crate) async fn run_cgroup_reconciler(manager: &ContainerManager, table: &PodTable, capacity: Capacity) {
    let Some(tree) = open_cgroup_tree(manager).await else { return };
    if let Some(score) = manager.config.oom_score_adj {
        set_oom_score_adj(score);
    }

    let reconciler = CgroupReconciler { manager, table, tree, capacity };
    let mut last_outcome = None;
    loop {
        let outcome = match reconciler.reconcile_node_cgroups().await {
            Ok(()) => Enforcement::Applied,
            Err(error) => Enforcement::Failed(error.to_string()),
        };
        if last_outcome.as_ref() != Some(&outcome) {
            record_enforcement(manager, &outcome);
            last_outcome = Some(outcome);
        }
        reconciler.reconcile_pod_cgroups().await;

        let deadline = Instant::now() + manager.config.relist;
        // Boxing keeps the loop's state out of every simulated node.
        let pid_limits = Box::pin(manager.update_pid_limits_until(&reconciler.tree, table, deadline));
        tokio::join!(reconciler.update_weights_until(deadline), pid_limits);
    }
}

/// Returns whether the reconciler will limit the pods' memory. A runtime that does not answer yet is taken to use
/// cgroups, as real ones do.
pub(crate) async fn memory_enforcement(config: &Config, runtime: &dyn Runtime) -> MemoryEnforcement {
    if config.files == PodFilesMode::Skip {
        return MemoryEnforcement::Absent;
    }

    if !tokio::task::spawn_blocking(can_limit_memory).await.unwrap_or(false) {
        return MemoryEnforcement::Absent;
    }
    match timeout(RUNTIME_TIMEOUT, runtime.capabilities("")).await {
        Ok(Ok(capabilities)) if capabilities.cgroups.is_none() => MemoryEnforcement::Absent,
        _ => MemoryEnforcement::Cgroup,
    }
}

/// Returns whether this process can set memory limits. Does blocking I/O.
fn can_limit_memory() -> bool {
    CgroupTree::open(CgroupDriver::Cgroupfs).is_some_and(|tree| tree.enforces_memory())
}

/// Records the outcome of applying the node allocatable limits as an event.
fn record_enforcement(manager: &ContainerManager, outcome: &Enforcement) {
    let node = &manager.config.node_name;
    match outcome {
        Enforcement::Applied => {
            let message = "Updated Node Allocatable limit across pods".to_owned();
            manager.events.node(node, Level::Normal, "NodeAllocatableEnforced", message);
        }
        Enforcement::Failed(error) => {
            tracing::warn!(error, "failed to update the node's cgroups, retrying periodically");
            let message = format!("Failed to update Node Allocatable Limits: {error}");
            manager.events.node(node, Level::Warning, "FailedNodeAllocatableEnforcement", message);
        }
    }
}

/// Waits for the runtime to report its cgroup driver. Returns `None` if there are no cgroups to manage.
async fn open_cgroup_tree(manager: &ContainerManager) -> Option<CgroupTree> {
    if manager.config.files == PodFilesMode::Skip {
        return None;
    }
    loop {
        match manager.runtime.capabilities("").await {
            Ok(capabilities) => return capabilities.cgroups.and_then(CgroupTree::open),
            Err(error) => tracing::debug!(%error, "waiting for the runtime's cgroup driver"),
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Sets this process's `oom_score_adj`, so that the OOM killer picks it last.
fn set_oom_score_adj(score: i32) {
    if let Err(error) = std::fs::write("/proc/self/oom_score_adj", score.to_string()) {
        // Lowering the score needs `CAP_SYS_RESOURCE`, which a containerized node may lack.
        tracing::debug!(%error, "failed to set the kubelet's OOM score");
    }
}

impl CgroupReconciler<'_> {
    async fn ensure(&self, group: &str, resources: &Resources) -> Result<()> {
        let started = Instant::now();
        let ensured = self.tree.ensure(group, resources).await;
        self.manager.metrics.observe(DurationMetric::CgroupManager, Some("update"), started.elapsed());
        ensured
    }

    async fn reconcile_node_cgroups(&self) -> Result<()> {
        let config = &self.manager.config;
        let requests = self.protected_memory();
        // Set the QoS weights even if the kernel rejects the node allocatable limits.
        let limited = self.update_kubepods(requests).await;
        self.ensure(&config.cgroup_path(BEST_EFFORT), &plan::qos_resources(0, 0)).await?;
        self.update_burstable(&self.burstable_pods(), requests).await?;
        for group in [KUBEPODS, BURSTABLE, BEST_EFFORT] {
            self.tree.avoid_swap(&config.cgroup_path(group)).await?;
        }
        limited
    }

    async fn update_kubepods(&self, requests: MemoryRequests) -> Result<()> {
        let config = &self.manager.config;
        let pids = self.tree.pids_ceiling(&config.cgroup_root).await?;
        if pids > 0 {
            self.manager.pids_ceiling.store(pids, Ordering::Relaxed);
        }

        let group = config.cgroup_path(KUBEPODS);
        let mut limits = plan::kubepods_resources(config, self.capacity, pids, self.control_plane_cgroup());
        let used = self.tree.unreclaimable_memory(&group).await?;
        limits.memory_limit = plan::limit_above_usage(limits.memory_limit, used);

        let unified = requests.kubepods_settings(&config.resource_policies);
        self.ensure(&group, &Resources { unified, ..limits }).await
    }

    fn control_plane_cgroup(&self) -> ControlPlaneCgroup {
        if self.table.matching(|pod| pod.is_static_control_plane).is_empty() {
            ControlPlaneCgroup::System
        } else {
            ControlPlaneCgroup::Kubepods
        }
    }

    fn protected_memory(&self) -> MemoryRequests {
        let requests = MemoryRequests {
            guaranteed: self.requested_memory(QosClass::Guaranteed),
            burstable: self.requested_memory(QosClass::Burstable),
        };
        requests.protected(&self.manager.config.resource_policies)
    }

    fn requested_memory(&self, class: QosClass) -> i64 {
        let pods = self.table.matching(|pod| pod.qos == class && !pod.is_terminal);
        pods.iter().map(|pod| pod.summary().memory_bytes).fold(0, i64::saturating_add)
    }

    fn burstable_pods(&self) -> BurstablePods {
        let pods = self.table.matching(|pod| pod.qos == QosClass::Burstable && !pod.is_terminal);
        let cgroups = pods.iter().map(|pod| {
            self.manager.config.cgroup_path(&pod_cgroup_path(&pod.summary().pod_ref.uid, QosClass::Burstable))
        });
        let cpu_millis =
            pods.iter().map(|pod| pod.summary().allocated_cpu_millis).fold(0, i64::saturating_add);
        BurstablePods { cgroups: cgroups.collect(), cpu_millis }
    }

    /// Updates the Burstable cgroup. Other clusters on this host share it, so their pods count towards the CPU
    /// weight too, and all kubelets write the same one.
    async fn update_burstable(&self, pods: &BurstablePods, requests: MemoryRequests) -> Result<()> {
        let group = self.manager.config.cgroup_path(BURSTABLE);
        let foreign = self.tree.foreign_shares(&group, &pods.cgroups).await?;
        let unified = requests.burstable_settings();
        self.ensure(&group, &Resources { unified, ..plan::qos_resources(pods.cpu_millis, foreign) }).await
    }

    /// Updates the CPU weights and the protected memory whenever the pods change. Errors are ignored, since the
    /// next full cgroup reconciliation reports them.
    async fn update_weights_until(&self, deadline: Instant) {
        let mut applied_to_kubepods = None;
        let mut applied_to_burstable = None;
        while timeout_at(deadline, self.table.changed()).await.is_ok() && Instant::now() < deadline {
            let pods = self.burstable_pods();
            let requests = self.protected_memory();

            let inputs = (requests, self.control_plane_cgroup());
            if applied_to_kubepods != Some(inputs)
                && let Ok(()) = self.update_kubepods(requests).await
            {
                applied_to_kubepods = Some(inputs);
                // The Burstable cgroup depends on the memory requests too.
                applied_to_burstable = None;
            }
            if applied_to_burstable.as_ref() != Some(&pods)
                && let Ok(()) = self.update_burstable(&pods, requests).await
            {
                applied_to_burstable = Some(pods);
            }

            sleep(WEIGHT_UPDATE_INTERVAL).await;
        }
    }

    async fn update_pod(&self, group: &str, mut resources: Resources) -> Result<()> {
        if self.manager.config.pod_pids_limit.is_none() {
            let used = self.tree.pids(group).await?;
            resources.pids_limit = plan::limit_above_usage(resources.pids_limit, used);
        }
        self.ensure(group, &resources).await
    }

    async fn reconcile_pod_cgroups(&self) {
        for stored in self.table.matching(|pod| !pod.is_terminal) {
            // Skip the pod instead of waiting while a resize is in progress, because its worker manages the
            // cgroup then.
            let Ok(_guard) = self.manager.cgroup_lock.try_write() else { continue };

            // Read the pod again under the lock, since it may have been resized after it was listed.
            let pod_ref = &stored.summary().pod_ref;
            let Some(pod) = self.table.get(&pod_ref.uid) else { continue };
            if !is_resize_settled(&pod) {
                continue;
            }

            let group = self.manager.config.cgroup_path(&cgroup_parent(&pod));
            if self.tree.exists(&group).await
                && let Err(error) = self.update_pod(&group, self.manager.pod_resources(&pod)).await
            {
                tracing::warn!(pod = %pod_ref, %error, "failed to reconcile the pod's cgroup, and will retry");
            }
        }
    }
}
