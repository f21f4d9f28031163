//! The probe results of a pod's running containers.

use k8s_openapi::api::core::v1::{Pod, Probe};
use vecmap::VecMap;

use crate::{
    pod::{
        observed::ObservedPod,
        spec::{ContainerKind, PodContainer},
        status::reported,
    },
    seam::ContainerId,
};

/// The type of a probe: startup, liveness or readiness.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProbeType {
    Startup,
    Liveness,
    Readiness,
}

impl ProbeType {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Startup => "Startup",
            Self::Liveness => "Liveness",
            Self::Readiness => "Readiness",
        }
    }
}

/// The probe results of a running container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ContainerProbeState {
    /// Whether the postStart hook has finished and the startup probe, if any, has succeeded.
    pub(crate) started: bool,
    /// Whether the readiness probe succeeds, or there is none.
    pub(crate) ready: bool,
    /// Whether the readiness probe has produced a result.
    probed: bool,
    /// Set if the liveness or startup probe failed, so that the container has to be stopped.
    pub(crate) failure: Option<ProbeFailure>,
}

/// A failed liveness or startup probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProbeFailure {
    /// The cause as the `Killing` event gives it.
    pub(crate) cause: &'static str,
    /// The probe's own `terminationGracePeriodSeconds`.
    pub(crate) grace: Option<i64>,
}

impl ContainerProbeState {
    /// Returns the state of a newly observed container: its last reported status, or else the defaults before
    /// any probe.
    fn initial(pod: &Pod, container: &PodContainer, id: &ContainerId) -> Self {
        let status = reported::by_id(pod, id);
        let spec = &container.spec;
        let started =
            spec.startup_probe.is_none() || status.is_some_and(|status| status.started == Some(true));
        let ready = spec.readiness_probe.is_none() || status.is_some_and(|status| status.ready);

        // An init container is ready only once it has completed.
        Self { started, ready: ready && container.kind != ContainerKind::Init, ..Self::default() }
    }

    /// Records that the container has to be stopped because `probe` has failed. No later success undoes this.
    fn fail(&mut self, cause: &'static str, probe: Option<&Probe>) {
        let grace = probe.and_then(|probe| probe.termination_grace_period_seconds);
        self.failure = Some(ProbeFailure { cause, grace });
    }
}

/// The probe results by container instance, like upstream's results managers.
#[derive(Debug, Clone, Default)]
pub(crate) struct ProbeResults(VecMap<ContainerId, ContainerProbeState>);

impl ProbeResults {
    pub(crate) fn get(&self, id: &ContainerId) -> Option<&ContainerProbeState> {
        self.0.get(id)
    }

    pub(crate) fn is_started(&self, id: &ContainerId) -> bool {
        self.get(id).is_some_and(|state| state.started)
    }

    pub(crate) fn failure(&self, id: &ContainerId) -> Option<&ProbeFailure> {
        self.get(id)?.failure.as_ref()
    }

    /// Returns the state of a running container, and starts to track it if it is new.
    pub(crate) fn track(
        &mut self,
        pod: &Pod,
        container: &PodContainer,
        id: &ContainerId,
    ) -> &ContainerProbeState {
        self.0.entry(id.clone()).or_insert_with(|| ContainerProbeState::initial(pod, container, id))
    }

    pub(crate) fn retain(&mut self, is_running: impl Fn(&ContainerId) -> bool) {
        self.0.retain(|id, _| is_running(id));
    }

    /// Applies a probe's result. One for an instance that is no longer tracked is ignored.
    pub(crate) fn record(
        &mut self,
        container: &PodContainer,
        id: &ContainerId,
        kind: ProbeType,
        success: bool,
    ) {
        let Some(state) = self.0.get_mut(id) else { return };
        let spec = &container.spec;

        match kind {
            ProbeType::Startup if success => state.started = true,
            ProbeType::Startup => state.fail("failed startup probe", spec.startup_probe.as_ref()),
            ProbeType::Liveness if success => {}
            ProbeType::Liveness => state.fail("failed liveness probe", spec.liveness_probe.as_ref()),
            // A container that is not ready keeps running.
            ProbeType::Readiness => {
                state.ready = success;
                state.probed = true;
            }
        }
    }

    /// Adopts `started` and `ready` from a status that arrived after the containers were observed, where no probe
    /// has given a result yet.
    pub(crate) fn adopt_reported(&mut self, pod: &Pod, containers: &[PodContainer], observed: &ObservedPod) {
        for container in containers {
            let Some(status) = observed.latest(container.name()) else { continue };
            let Some(state) = self.0.get_mut(&status.id) else { continue };

            let reported = ContainerProbeState::initial(pod, container, &status.id);
            state.started |= reported.started;
            state.ready |= reported.ready && !state.probed;
        }
    }
}
