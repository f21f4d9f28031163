//! Applies a [`PidBudget`] to the pods' cgroups.

use std::{sync::atomic::Ordering, time::Duration};

use k8s_openapi::api::core::v1::Pod;
use tokio::time::{Instant, sleep};

use super::ContainerManager;
use crate::{
    Result,
    pod::resources::pod_cgroup_path,
    resources::cgroups::{
        CgroupTree, KUBEPODS, PidBudget, PodPids,
        plan::{BEST_EFFORT, BURSTABLE, pod_pids_limit},
    },
    seam::Resources,
    state::pod_table::PodTable,
};

const UPDATE_INTERVAL: Duration = Duration::from_millis(250);

impl ContainerManager {
    /// Returns the settings of a new pod cgroup. The pod may leak processes before its limit is first updated.
    pub(crate) fn initial_pod_resources(&self, pod: &Pod) -> Resources {
        let mut resources = self.pod_resources(pod);
        if let Some(budget) = self.pid_budget() {
            let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
            resources.pids_limit = budget.limit(0, self.pid_headrooms.lock().get(namespace).copied());
        }
        resources
    }

    /// Returns every pod's PID limit, or `None` to leave the cgroup's as it is, because a budget adjusts it.
    pub(super) fn fixed_pids_limit(&self) -> Option<i64> {
        if self.pid_budget().is_some() {
            return None;
        }
        pod_pids_limit(&self.config, self.pids_ceiling.load(Ordering::Relaxed))
    }

    /// Keeps the pods' PID limits in line with their usage. Returns at once if the node has plenty of PIDs.
    pub(super) async fn update_pid_limits_until(
        &self,
        tree: &CgroupTree,
        table: &PodTable,
        deadline: Instant,
    ) {
        let Some(budget) = self.pid_budget() else { return };
        for group in [BURSTABLE, BEST_EFFORT] {
            if let Err(error) = tree.limit_pids(&self.config.cgroup_path(group), budget.qos_limit).await {
                tracing::warn!(group, %error, "failed to limit the PIDs of a QoS class");
            }
        }

        let kubepods = self.config.cgroup_path(KUBEPODS);
        let mut applied = None;
        while Instant::now() < deadline {
            let pods = self.pod_cgroups(table);
            // An idle node does not read the cgroup of every pod.
            if let Ok(Some(free)) = tree.free_pids(&kubepods).await
                && applied != Some((free, pods.len()))
            {
                applied = Some((free, pods.len()));
                if let Err(error) = self.update_pid_limits(tree, budget, pods).await {
                    tracing::debug!(%error, "failed to update the pods' PID limits, and will retry");
                    applied = None;
                }
            }
            sleep(UPDATE_INTERVAL).await;
        }
    }

    async fn update_pid_limits(
        &self,
        tree: &CgroupTree,
        budget: PidBudget,
        mut pods: Vec<PodPids>,
    ) -> Result<()> {
        for pod in &mut pods {
            pod.used = tree.pids(&pod.cgroup).await?;
        }
        // Reading this last keeps PIDs that were taken meanwhile from counting as both used and free.
        let Some(free) = tree.free_pids(&self.config.cgroup_path(KUBEPODS)).await? else { return Ok(()) };
        let headrooms = budget.headrooms(&pods, free);
        self.pid_headrooms.lock().clone_from(&headrooms);

        // A failure for one pod does not keep the others from being limited. The first error is returned.
        let mut result = Ok(());
        for pod in &pods {
            if let Some(limit) = budget.limit(pod.used, headrooms.get(&pod.namespace).copied()) {
                let limited = tree.limit_pids(&pod.cgroup, limit).await;
                result = result.and(limited);
            }
        }
        result
    }

    fn pid_budget(&self) -> Option<PidBudget> {
        PidBudget::new(&self.config, self.pids_ceiling.load(Ordering::Relaxed))
    }

    /// Returns the cgroups of the pods that run or are about to, without their usage.
    fn pod_cgroups(&self, table: &PodTable) -> Vec<PodPids> {
        let mut pods = Vec::new();
        for pod in table.matching(|pod| !pod.is_terminal) {
            let pod = pod.summary();
            let cgroup = self.config.cgroup_path(&pod_cgroup_path(&pod.pod_ref.uid, pod.qos));
            pods.push(PodPids { namespace: pod.pod_ref.namespace.clone(), cgroup, used: 0 });
        }
        pods
    }
}
