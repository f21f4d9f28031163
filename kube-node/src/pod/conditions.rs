//! Computes the pod conditions that the kubelet owns.

use k8s_openapi::api::core::v1::{ContainerStatus, PodCondition};

use super::{
    phase::{PodPhase, is_terminal_phase},
    plan::PodSyncInput,
    restart_all,
    spec::{ContainerKind, PodContainer},
    status::{api_time, reported},
    termination::NODE_SHUTDOWN_MESSAGE,
};

/// The condition of a pod whose resize the kubelet has not admitted.
pub(crate) const RESIZE_PENDING: &str = "PodResizePending";
/// The condition of a pod whose resize is admitted but not yet applied.
const RESIZE_IN_PROGRESS: &str = "PodResizeInProgress";
const READY_TO_START_CONTAINERS: &str = "PodReadyToStartContainers";

/// A computed pod condition, before its transition time is derived from the previous status.
struct ComputedCondition {
    kind: &'static str,
    status: bool,
    reason: Option<&'static str>,
    message: Option<String>,
}

impl ComputedCondition {
    /// Returns a condition with the status `True`.
    fn met(kind: &'static str) -> Self {
        Self { kind, status: true, reason: None, message: None }
    }

    /// Returns a condition with the status `False`.
    fn unmet(kind: &'static str) -> Self {
        Self { kind, status: false, reason: None, message: None }
    }

    fn with_reason(self, reason: &'static str) -> Self {
        Self { reason: Some(reason), ..self }
    }

    fn with_message(self, message: impl Into<String>) -> Self {
        Self { message: Some(message.into()), ..self }
    }

    /// Converts to the API's type. The transition time changes only when the condition's status does.
    fn into_api(self, input: &PodSyncInput<'_>, old: &[PodCondition]) -> PodCondition {
        let status = if self.status { "True" } else { "False" };
        let transition_time = match old.iter().find(|condition| condition.type_ == self.kind) {
            Some(before) if before.status == status => before.last_transition_time.clone(),
            _ => None,
        };

        // A resize in progress refers to the generation that was allocated, and the spec may be newer.
        let observed_generation = match input.state.resize.generation {
            Some(allocated) if self.kind == RESIZE_IN_PROGRESS => Some(allocated),
            _ => input.pod.metadata.generation,
        };

        PodCondition {
            type_: self.kind.to_owned(),
            status: status.to_owned(),
            reason: self.reason.map(str::to_owned),
            message: self.message,
            last_transition_time: transition_time.or_else(|| Some(api_time(input.now))),
            last_probe_time: None,
            observed_generation,
        }
    }
}

/// Returns the kubelet's pod conditions, followed by those of other components.
pub(crate) fn compute(
    input: &PodSyncInput<'_>,
    phase: PodPhase,
    init: &[ContainerStatus],
    apps: &[ContainerStatus],
    old: &[PodCondition],
) -> Vec<PodCondition> {
    let containers_ready = containers_ready(input, phase, init, apps);
    let common = [
        ready_to_start_containers(input),
        initialized(input, phase, init),
        ready(input, &containers_ready, old),
        containers_ready,
        ComputedCondition::met("PodScheduled"),
    ];
    let computed = common.into_iter().chain(optional_conditions(input, phase));
    let mut conditions: Vec<PodCondition> =
        computed.map(|condition| condition.into_api(input, old)).collect();

    // A resize condition that was not computed again has ended. All others stay.
    let mut others = Vec::new();
    for condition in old {
        let is_replaced = conditions.iter().any(|new| new.type_ == condition.type_);
        if !is_replaced && !is_resize_condition(&condition.type_) {
            others.push(condition.clone());
        }
    }

    conditions.extend(others);
    conditions
}

/// Returns whether a pod has conditions of this type only during an in-place resize.
pub(super) fn is_resize_condition(kind: &str) -> bool {
    kind == RESIZE_PENDING || kind == RESIZE_IN_PROGRESS
}

/// Returns whether a new pod still waits for its volumes. Its sandbox is created meanwhile to save time, but is
/// not reported, because upstream creates it afterwards.
pub(super) fn awaits_volumes(input: &PodSyncInput<'_>) -> bool {
    !input.state.volumes.is_mounted()
        && input.observed.containers().is_empty()
        && !was_true(input, READY_TO_START_CONTAINERS)
}

fn ready_to_start_containers(input: &PodSyncInput<'_>) -> ComputedCondition {
    let message = if input.observed.sandbox().is_none() {
        "no pod sandbox exists"
    } else if input.observed.ready_sandbox().is_none() {
        "pod sandbox is not ready"
    } else if awaits_volumes(input) {
        "volumes are not mounted"
    } else {
        return ComputedCondition::met(READY_TO_START_CONTAINERS);
    };
    ComputedCondition::unmet(READY_TO_START_CONTAINERS)
        .with_reason("PodSandboxNotReady")
        .with_message(message)
}

fn initialized(input: &PodSyncInput<'_>, phase: PodPhase, init: &[ContainerStatus]) -> ComputedCondition {
    let kind = "Initialized";
    if phase == PodPhase::Succeeded {
        return ComputedCondition::met(kind).with_reason("PodCompleted");
    }

    // As upstream, a pod stays initialized when its init containers are removed or run again.
    if was_true(input, kind) || input.has_started_app() {
        return ComputedCondition::met(kind);
    }

    let incomplete: Vec<&str> = input
        .containers
        .iter()
        .filter(|container| container.kind.is_init() && !has_initialized(container, init))
        .map(PodContainer::name)
        .collect();
    if incomplete.is_empty() {
        return ComputedCondition::met(kind);
    }

    ComputedCondition::unmet(kind)
        .with_reason("ContainersNotInitialized")
        .with_message(format!("containers with incomplete status: [{}]", incomplete.join(" ")))
}

/// Returns whether a sidecar has started, or an init container has completed, which its status reports as `ready`.
fn has_initialized(container: &PodContainer, statuses: &[ContainerStatus]) -> bool {
    let Some(status) = statuses.iter().find(|status| status.name == container.name()) else { return false };
    if container.kind == ContainerKind::Sidecar { status.started == Some(true) } else { status.ready }
}

fn containers_ready(
    input: &PodSyncInput<'_>,
    phase: PodPhase,
    init: &[ContainerStatus],
    apps: &[ContainerStatus],
) -> ComputedCondition {
    let kind = "ContainersReady";
    match phase {
        PodPhase::Succeeded => return ComputedCondition::unmet(kind).with_reason("PodCompleted"),
        PodPhase::Failed => return ComputedCondition::unmet(kind).with_reason("PodFailed"),
        PodPhase::Pending | PodPhase::Running => {}
    }
    if input.state.suspension.is_some() {
        return ComputedCondition::unmet(kind).with_reason("NodeShutdown");
    }

    let mut unready = Vec::new();
    for container in input.containers.iter().filter(|container| container.kind.is_long_running()) {
        let is_ready = init.iter().chain(apps).any(|status| status.name == container.name() && status.ready);
        if !is_ready {
            unready.push(container.name());
        }
    }
    if unready.is_empty() {
        return ComputedCondition::met(kind);
    }

    ComputedCondition::unmet(kind)
        .with_reason("ContainersNotReady")
        .with_message(format!("containers with unready status: [{}]", unready.join(" ")))
}

/// Computes `Ready`, which requires `ContainersReady` and all readiness gates.
fn ready(
    input: &PodSyncInput<'_>,
    containers_ready: &ComputedCondition,
    old: &[PodCondition],
) -> ComputedCondition {
    let kind = "Ready";
    if !containers_ready.status {
        return ComputedCondition { kind, message: containers_ready.message.clone(), ..*containers_ready };
    }

    let gates = input.pod.spec.as_ref().and_then(|spec| spec.readiness_gates.as_deref()).unwrap_or_default();
    let problems: Vec<String> =
        gates.iter().filter_map(|gate| readiness_gate_problem(&gate.condition_type, old)).collect();
    if problems.is_empty() {
        return ComputedCondition::met(kind);
    }

    ComputedCondition::unmet(kind).with_reason("ReadinessGatesNotReady").with_message(problems.join(", "))
}

/// Returns the message for a readiness gate whose condition is missing or not true.
fn readiness_gate_problem(gate: &str, conditions: &[PodCondition]) -> Option<String> {
    let Some(condition) = conditions.iter().find(|condition| condition.type_ == gate) else {
        return Some(format!("corresponding condition of pod readiness gate {gate:?} does not exist."));
    };
    if condition.status == "True" {
        return None;
    }
    Some(format!("the status of pod readiness gate {gate:?} is not \"True\", but {}", condition.status))
}

/// Returns the conditions that most pods lack.
fn optional_conditions(input: &PodSyncInput<'_>, phase: PodPhase) -> Vec<ComputedCondition> {
    let mut conditions = Vec::new();
    if input.may_restart_all() {
        conditions.push(all_containers_restarting(input, phase));
    }

    // Only a pod that has ended can be disrupted, and it is not resized any more.
    if is_terminal_phase(phase) {
        if let Some(message) = disruption_message(input, phase) {
            let disruption = ComputedCondition::met("DisruptionTarget").with_reason("TerminationByKubelet");
            conditions.push(disruption.with_message(message));
        }
        return conditions;
    }

    let resize = &input.state.resize;
    if let Some(pending) = &resize.pending {
        let condition = ComputedCondition::met(RESIZE_PENDING).with_reason(pending.reason.as_str());
        conditions.push(condition.with_message(&pending.message));
    }
    if resize.generation.is_some() {
        let mut condition = ComputedCondition::met(RESIZE_IN_PROGRESS);
        if let Some(error) = &resize.error {
            condition = condition.with_reason("Error").with_message(error);
        }
        conditions.push(condition);
    }
    conditions
}

fn all_containers_restarting(input: &PodSyncInput<'_>, phase: PodPhase) -> ComputedCondition {
    let kind = restart_all::RESTARTING_CONDITION;
    match phase {
        PodPhase::Succeeded => ComputedCondition::unmet(kind).with_reason("PodCompleted"),
        PodPhase::Failed => ComputedCondition::unmet(kind).with_reason("PodFailed"),
        _ if input.is_between_rounds() => ComputedCondition::met(kind)
            .with_reason("RestartAllContainersStarted")
            .with_message("container exited with restart policy rule"),
        _ => ComputedCondition::unmet(kind),
    }
}

/// Returns why a pod in a terminal phase has ended through no fault of its own. A Job's `podFailurePolicy` can
/// ignore such a failure.
fn disruption_message<'a>(input: &PodSyncInput<'a>, phase: PodPhase) -> Option<&'a str> {
    if let Some(termination) = &input.state.termination {
        return termination.request.is_disruption.then_some(termination.request.message.as_str());
    }

    let is_disrupted = phase == PodPhase::Failed
        && input.containers.iter().any(|container| was_interrupted(input, container));
    is_disrupted.then_some(NODE_SHUTDOWN_MESSAGE)
}

/// Returns whether a node shutdown has stopped a container whose exit code decides the pod's phase.
fn was_interrupted(input: &PodSyncInput<'_>, container: &PodContainer) -> bool {
    let Some(latest) = input.observed.latest(container.name()) else { return false };
    matches!(container.kind, ContainerKind::Init | ContainerKind::App)
        && input.state.containers.interrupted.contains(&latest.id)
}

/// Returns whether a condition is true in the last reported status.
fn was_true(input: &PodSyncInput<'_>, kind: &str) -> bool {
    reported::conditions(input.pod)
        .iter()
        .any(|condition| condition.type_ == kind && condition.status == "True")
}
