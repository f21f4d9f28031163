//! Assigns CPUs, memory and devices to pods.

use k8s_openapi::api::core::v1::Pod;
use tokio::time::Instant;

use super::ContainerManager;
use crate::{
    Error, Result, TopologyManagerPolicy, TopologyManagerScope,
    pod::{spec::pod_ref, termination::PodRejection},
    resources::resource_managers::{PodPlan, Rejection, needs_assignment},
    seam::Resources,
    state::metrics::{Alignment, ResourceCounter},
};

impl ContainerManager {
    /// Allocates a new pod's CPUs, memory and devices. Returns the rejection if that fails.
    pub(crate) async fn admit(&self, pod: &Pod) -> Option<PodRejection> {
        let manager = &self.resource_manager;
        let policies = &self.config.resource_policies;
        if !policies.aligns() && !needs_assignment(policies, pod) {
            return self.devices.admit(pod).await.err().map(unexpected_rejection);
        }

        let _guard = manager.admission.lock().await;
        let started = Instant::now();
        let planned = self.plan(pod);
        self.metrics.observe_topology_admission(started.elapsed());

        let plan = match planned {
            Ok(plan) => plan,
            Err(rejection) => {
                self.count_rejection(&rejection);
                return Some(PodRejection::new(rejection.reason(), rejection.to_string()));
            }
        };
        self.count_plan(&plan);

        if let Err(error) = self.devices.admit_aligned(pod, &plan.affinities).await {
            return Some(unexpected_rejection(error));
        }
        manager.record(&pod_ref(pod).uid, plan.assignments).await.err().map(unexpected_rejection)
    }

    /// Assigns CPUs and memory to a pod that got none at admission: a static pod, or one that started under other
    /// policies. They are aligned with the devices that it has.
    pub(super) async fn assign_if_missing(&self, pod: &Pod) -> Result<()> {
        let manager = &self.resource_manager;
        let uid = pod_ref(pod).uid;
        if manager.is_assigned(&uid) || !needs_assignment(&self.config.resource_policies, pod) {
            return Ok(());
        }

        // The pod's worker and the cpuset reconciler both get here, so check again under the lock.
        let _guard = manager.admission.lock().await;
        if manager.is_assigned(&uid) {
            return Ok(());
        }

        let plan = self
            .plan(pod)
            .map_err(|rejection| Error::Failed(format!("{}: {rejection}", rejection.reason())))?;
        manager.record(&uid, plan.assignments).await
    }

    /// Adds the cpuset to the resources of a container that is about to be created. Other containers leave its
    /// exclusive CPUs first.
    pub(crate) async fn pin_container(
        &self,
        pod: &Pod,
        container: &str,
        resources: &mut Resources,
    ) -> Result<()> {
        self.assign_if_missing(pod).await?;
        let manager = &self.resource_manager;
        let uid = pod_ref(pod).uid;
        if manager.has_exclusive_cpus(&uid) {
            self.update_containers().await?;
        }
        *resources = resources.merged_with(&manager.cpuset(&uid, container));
        Ok(())
    }

    fn plan(&self, pod: &Pod) -> Result<PodPlan, Rejection> {
        self.resource_manager.release_terminated(&self.stages);
        self.resource_manager.plan(&pod_ref(pod).uid, pod, self.devices.numa_inventory(pod))
    }

    /// Updates the resource managers' metrics for a pod that could be placed.
    fn count_plan(&self, plan: &PodPlan) {
        let policies = &self.config.resource_policies;
        for assignment in &plan.assignments {
            if !assignment.cpus.is_empty() {
                self.metrics.count_resource_event(ResourceCounter::CpuRequests);
                if policies.full_cores_only {
                    self.metrics.count_resource_event(ResourceCounter::Aligned(Alignment::ContainerToCores));
                }
            }
            if !assignment.memory.nodes.is_empty() {
                self.metrics.count_resource_event(ResourceCounter::MemoryRequests);
            }
        }

        // Only this policy guarantees an alignment to NUMA nodes. With the pod scope, a pod counts once.
        if policies.topology_manager == TopologyManagerPolicy::SingleNumaNode {
            let is_pod_scope = policies.topology_scope == TopologyManagerScope::Pod;
            let aligned = if is_pod_scope { plan.affinities.len().min(1) } else { plan.affinities.len() };
            for _ in 0..aligned {
                self.metrics.count_resource_event(ResourceCounter::Aligned(self.numa_alignment()));
            }
        }
    }

    /// Updates the resource managers' metrics for a pod that could not be placed.
    fn count_rejection(&self, rejection: &Rejection) {
        use ResourceCounter::{
            CpuErrors, CpuRequests, MemoryErrors, MemoryRequests, Misaligned, TopologyErrors,
        };

        let policy = &self.config.resource_policies.topology_manager;
        let counters = match rejection {
            Rejection::Topology if *policy == TopologyManagerPolicy::SingleNumaNode => {
                vec![TopologyErrors, Misaligned(self.numa_alignment())]
            }
            Rejection::Topology => vec![TopologyErrors],
            Rejection::TooFewCpus { .. } => vec![CpuRequests, CpuErrors],
            Rejection::TooLittleMemory => vec![MemoryRequests, MemoryErrors],
            Rejection::PartialCore { .. } | Rejection::TooFewCores { .. } => {
                vec![CpuRequests, CpuErrors, Misaligned(Alignment::ContainerToCores)]
            }
        };
        for counter in counters {
            self.metrics.count_resource_event(counter);
        }
    }

    /// Returns the alignment to a NUMA node in the topology manager's scope.
    fn numa_alignment(&self) -> Alignment {
        if self.config.resource_policies.topology_scope == TopologyManagerScope::Pod {
            Alignment::PodToNumaNode
        } else {
            Alignment::ContainerToNumaNode
        }
    }
}

fn unexpected_rejection(error: Error) -> PodRejection {
    PodRejection::new("UnexpectedAdmissionError", error.to_string())
}
