//! Assigns CPUs, memory and devices to pods.

use k8s_openapi::api::core::v1::Pod;
use tokio::time::Instant;

use super::ContainerManager;
use crate::{
    Error, Result, TopologyManagerPolicy, TopologyManagerScope,
    pod::{spec::pod_ref, termination::PodRejection},
    resources::resource_managers::{PodPlan, Rejection, needs_assignment},
    seam::Resources,
    state::metrics::ResourceCounter,
};

impl ContainerManager {
    /// Allocates a new pod's CPUs, memory and devices. Returns the rejection if that fails.
    pub(crate) async fn admit(&self, pod: &Pod) -> Option<PodRejection> {
        let manager = &self.resource_manager;
        let policies = &self.config.resource_policies;
        let unexpected = |error: Error| PodRejection::new("UnexpectedAdmissionError", error.to_string());
        if !policies.aligns() && !needs_assignment(policies, pod) {
            return self.devices.admit(pod).await.err().map(unexpected);
        }
        let _guard = manager.admission.lock().await;
        let started = Instant::now();
        let planned = self.plan(pod);
        self.metrics.observe_topology_admission(started.elapsed());
        for counter in self.counters(&planned) {
            self.metrics.count_resource_event(counter);
        }
        let PodPlan { assignments, affinities } = match planned {
            Ok(plan) => plan,
            Err(rejection) => return Some(PodRejection::new(rejection.reason(), rejection.to_string())),
        };
        if let Err(error) = self.devices.admit_aligned(pod, &affinities).await {
            return Some(unexpected(error));
        }
        manager.record(&pod_ref(pod).uid, assignments).await.err().map(unexpected)
    }

    /// Assigns CPUs and memory to a pod that got none at admission: a static pod, or one that started under other
    /// policies. They are aligned with the devices that it has.
    pub(super) async fn assign_if_missing(&self, pod: &Pod) -> Result<()> {
        let manager = &self.resource_manager;
        let uid = pod_ref(pod).uid;
        if manager.is_assigned(&uid) || !needs_assignment(&self.config.resource_policies, pod) {
            return Ok(());
        }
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

    /// Returns the counters that an admission increments, once for each increment.
    fn counters(&self, planned: &Result<PodPlan, Rejection>) -> Vec<ResourceCounter> {
        use ResourceCounter::{
            Aligned, CpuErrors, CpuRequests, MemoryErrors, MemoryRequests, Misaligned, TopologyErrors,
        };
        let policies = &self.config.resource_policies;
        let scope = if policies.topology_scope == TopologyManagerScope::Pod { "pod" } else { "container" };
        let is_single_node = policies.topology_manager == TopologyManagerPolicy::SingleNumaNode;
        let plan = match planned {
            Ok(plan) => plan,
            Err(Rejection::Topology) if is_single_node => {
                return vec![TopologyErrors, Misaligned(scope, "numa_node")];
            }
            Err(Rejection::Topology) => return vec![TopologyErrors],
            Err(Rejection::TooFewCpus { .. }) => return vec![CpuRequests, CpuErrors],
            Err(Rejection::TooLittleMemory) => return vec![MemoryRequests, MemoryErrors],
            Err(_) => return vec![CpuRequests, CpuErrors, Misaligned("container", "physical_cpu")],
        };
        let with_cpus = plan.assignments.iter().filter(|one| !one.cpus.is_empty()).count();
        let with_memory = plan.assignments.iter().filter(|one| !one.memory.nodes.is_empty()).count();
        let aligned = if scope == "pod" { plan.affinities.len().min(1) } else { plan.affinities.len() };
        let counts = [
            (CpuRequests, with_cpus),
            (MemoryRequests, with_memory),
            (Aligned("container", "physical_cpu"), if policies.full_cores_only { with_cpus } else { 0 }),
            (Aligned(scope, "numa_node"), if is_single_node { aligned } else { 0 }),
        ];
        counts.into_iter().flat_map(|(counter, count)| std::iter::repeat_n(counter, count)).collect()
    }
}
