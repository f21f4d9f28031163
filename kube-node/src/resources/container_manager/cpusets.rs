//! Keeps the cpusets of running containers in line with the assignments.

use std::collections::BTreeSet;

use tokio::time::{MissedTickBehavior, interval};

use super::ContainerManager;
use crate::{
    Error, Result,
    pod::{
        names,
        resize::{initial_allocation, with_allocation},
        resources::QosClass,
        uid::PodUid,
    },
    seam::{ContainerFilter, ContainerState, Resources},
    state::{events::Level, pod_table::PodTable},
};

impl ContainerManager {
    /// Releases the assignments of terminated pods and updates running containers, after each change and
    /// periodically. Returns only if nothing is pinned on this node.
    pub(crate) async fn run_cpuset_reconciler(&self, table: &PodTable) {
        let manager = &self.resource_manager;
        let policies = &self.config.resource_policies;
        if !policies.pins_cpus() && !policies.pins_memory() {
            return;
        }
        let mut stages = self.stages.subscribe();
        let mut ticks = interval(policies.reconcile_period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut checked = BTreeSet::new();
        loop {
            tokio::select! {
                biased;
                () = manager.changed.notified() => {
                    if let Err(error) = manager.save().await {
                        tracing::warn!(%error, "failed to checkpoint the assignments of CPUs and memory");
                    }
                }
                _ = ticks.tick() => self.assign_running_pods(table, &mut checked).await,
                Ok(()) = stages.changed() => {
                    // If this releases anything, it notifies `changed`, and the containers are updated then.
                    manager.release_terminated(&self.stages);
                    continue;
                }
            }

            if policies.pins_cpus() {
                self.metrics.set_cpu_pools(manager.cpu_pools());
            }
            if let Err(error) = self.update_containers().await {
                tracing::warn!(%error, "failed to update the containers' cpusets, and will retry");
            }
        }
    }

    /// Assigns CPUs and memory to pods that started without. `checked` has the UIDs of the pods that need no
    /// further attempt, or have had their warning.
    async fn assign_running_pods(&self, table: &PodTable, checked: &mut BTreeSet<PodUid>) {
        checked.retain(|uid| self.stages.is_running(uid.as_str()));

        let started = table
            .matching(|pod| pod.qos == QosClass::Guaranteed && pod.start_time.is_some() && !pod.is_terminal);
        for stored in started {
            let uid = stored.summary().pod_ref.uid.as_str();
            if !self.stages.is_running(uid) || checked.contains(uid) {
                continue;
            }
            checked.insert(PodUid::from(uid));

            let pod = stored.get();
            let allocated = with_allocation(&pod, &initial_allocation(&pod));
            if let Err(error) = self.assign_if_missing(&allocated).await {
                let text = format!("The pod's running containers stay on shared CPUs and memory: {error}");
                self.events.pod(&pod, None, Level::Warning, "FailedPinning", text);
            }
        }
    }

    /// Updates the running containers whose cpuset is not known to be current. A container that fails is logged
    /// and tried again next time.
    pub(super) async fn update_containers(&self) -> Result<()> {
        let manager = &self.resource_manager;
        let mut applied = manager.applied.lock().await;
        let filter = ContainerFilter { state: Some(ContainerState::Running), ..ContainerFilter::default() };
        let running = self.runtime.containers(&filter).await?;
        applied.retain(|id, _| running.iter().any(|container| container.id == *id));
        for container in running {
            // A shared runtime also lists the containers of other kubelets.
            let uid = container.labels.get(names::POD_UID).filter(|uid| self.stages.is_running(uid));
            let Some(uid) = uid else { continue };
            let cpuset = manager.cpuset(uid, &container.name);
            if cpuset == Resources::default() || applied.get(&container.id) == Some(&cpuset) {
                continue;
            }
            // The outcome is unknown if this future is dropped during the update.
            applied.remove(&container.id);
            match self.runtime.update_container(&container.id, &cpuset).await {
                Ok(()) => {
                    applied.insert(container.id, cpuset);
                }
                // The container has exited or been removed since it was listed.
                Err(Error::NotFound { .. } | Error::Conflict(_)) => {}
                Err(error) => {
                    tracing::warn!(container = %container.id, %error, "failed to update a cpuset, and will retry");
                }
            }
        }
        Ok(())
    }
}
