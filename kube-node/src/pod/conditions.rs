//! Computes the pod conditions that the kubelet owns.

use k8s_openapi::api::core::v1::{ContainerStatus, PodCondition};

use super::{
    phase::{PodPhase, is_terminal_phase},
    plan::PodSyncInput,
    restart_all,
    spec::{ContainerKind, PodContainer},
    status::api_time,
    termination::NODE_SHUTDOWN_MESSAGE,
};

/// The conditions that a pod has only during an in-place resize.
pub(crate) const RESIZE_CONDITIONS: [&str; 2] = ["PodResizePending", "PodResizeInProgress"];

/// A computed pod condition, before its transition time is derived from the previous status.
struct ComputedPodCondition {
    kind: &'static str,
    status: bool,
    reason: Option<&'static str>,
    message: Option<String>,
}

/// Returns the kubelet's pod conditions, followed by those of other components. A transition time changes
/// only when the condition's status does.
pub(crate) fn compute(
    input: &PodSyncInput<'_>,
    phase: PodPhase,
    init: &[ContainerStatus],
    apps: &[ContainerStatus],
    old: &[PodCondition],
) -> Vec<PodCondition> {
    let containers_ready = containers_ready(input, phase, init, apps);
    let ready = match containers_ready.status {
        false => ComputedPodCondition {
            kind: "Ready",
            message: containers_ready.message.clone(),
            ..containers_ready
        },
        true => readiness_gates_condition(input, old),
    };
    let computed = [
        sandbox_condition(input),
        initialized(input, phase, init),
        ready,
        containers_ready,
        simple_condition("PodScheduled", true),
    ];
    let computed = computed
        .into_iter()
        .chain(restart_all_condition(input, phase))
        .chain(transient_conditions(input, phase));
    let mut conditions: Vec<PodCondition> = computed.map(|f| to_pod_condition(input, f, old)).collect();
    let is_foreign = |c: &&PodCondition| {
        !RESIZE_CONDITIONS.contains(&c.type_.as_str()) && !conditions.iter().any(|n| n.type_ == c.type_)
    };
    let others = old.iter().filter(is_foreign).cloned().collect::<Vec<_>>();
    conditions.extend(others);
    conditions
}

/// Returns the conditions that most pods lack: `DisruptionTarget`, `PodResizePending` and `PodResizeInProgress`.
fn transient_conditions(
    input: &PodSyncInput<'_>,
    phase: PodPhase,
) -> impl Iterator<Item = ComputedPodCondition> {
    let active = |kind, reason, message| ComputedPodCondition { kind, status: true, reason, message };
    let state = input.state;
    let disruption = disruption_message(input, phase)
        .map(|message| active("DisruptionTarget", Some("TerminationByKubelet"), Some(message.to_owned())));
    let refusal = state.resize.pending.as_ref().filter(|_| !is_terminal_phase(phase));
    let pending =
        refusal.map(|r| active(RESIZE_CONDITIONS[0], Some(r.reason.as_str()), Some(r.message.clone())));
    let in_progress = (!is_terminal_phase(phase) && state.resize.generation.is_some()).then(|| {
        let error = state.resize.error.clone();
        active(RESIZE_CONDITIONS[1], error.as_ref().map(|_| "Error"), error)
    });
    disruption.into_iter().chain(pending).chain(in_progress)
}

/// Returns why the pod has ended through no fault of its own. A Job's `podFailurePolicy` can ignore such a failure.
fn disruption_message<'a>(input: &PodSyncInput<'a>, phase: PodPhase) -> Option<&'a str> {
    if !is_terminal_phase(phase) {
        return None;
    }
    if let Some(termination) = &input.state.termination {
        return termination.is_disruption.then_some(&termination.message);
    }

    let was_interrupted = |container: &PodContainer| {
        let latest = input.observed.latest(container.name());
        matches!(container.kind, ContainerKind::Init | ContainerKind::App)
            && latest.is_some_and(|latest| input.state.containers.interrupted.contains(&latest.id))
    };
    let is_disrupted = phase == PodPhase::Failed && input.containers.iter().any(was_interrupted);
    is_disrupted.then_some(NODE_SHUTDOWN_MESSAGE)
}

/// Returns whether a new pod still waits for its volumes. Its sandbox is created meanwhile to save time, but is
/// not reported, because upstream creates it afterwards.
pub(super) fn awaits_volumes(input: &PodSyncInput<'_>) -> bool {
    !input.state.volumes.is_mounted()
        && input.observed.containers().is_empty()
        && !was_true(input, "PodReadyToStartContainers")
}

fn was_true(input: &PodSyncInput<'_>, kind: &str) -> bool {
    let mut reported = input.pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    reported.any(|c| c.type_ == kind && c.status == "True")
}

fn sandbox_condition(input: &PodSyncInput<'_>) -> ComputedPodCondition {
    let kind = "PodReadyToStartContainers";
    let message = match (input.observed.sandbox(), input.observed.ready_sandbox()) {
        (_, Some(_)) if awaits_volumes(input) => "volumes are not mounted",
        (_, Some(_)) => return simple_condition(kind, true),
        (Some(_), None) => "pod sandbox is not ready",
        (None, None) => "no pod sandbox exists",
    };
    ComputedPodCondition {
        kind,
        status: false,
        reason: Some("PodSandboxNotReady"),
        message: Some(message.to_owned()),
    }
}

fn restart_all_condition(input: &PodSyncInput<'_>, phase: PodPhase) -> Option<ComputedPodCondition> {
    let kind = restart_all::RESTARTING_CONDITION;
    let status = input.is_between_rounds() && !is_terminal_phase(phase);
    let message = status.then(|| "container exited with restart policy rule".to_owned());
    let reason = match phase {
        PodPhase::Succeeded => Some("PodCompleted"),
        PodPhase::Failed => Some("PodFailed"),
        _ => status.then_some("RestartAllContainersStarted"),
    };
    input.may_restart_all().then_some(ComputedPodCondition { kind, status, reason, message })
}

fn simple_condition(kind: &'static str, status: bool) -> ComputedPodCondition {
    ComputedPodCondition { kind, status, reason: None, message: None }
}

fn to_pod_condition(
    input: &PodSyncInput<'_>,
    computed: ComputedPodCondition,
    old: &[PodCondition],
) -> PodCondition {
    let status = if computed.status { "True" } else { "False" };
    let before = old.iter().find(|c| c.type_ == computed.kind);
    let same = before.filter(|c| c.status == status);
    let allocated_at = input.state.resize.generation.filter(|_| computed.kind == RESIZE_CONDITIONS[1]);
    PodCondition {
        type_: computed.kind.to_owned(),
        status: status.to_owned(),
        reason: computed.reason.map(str::to_owned),
        message: computed.message,
        last_transition_time: same
            .and_then(|c| c.last_transition_time.clone())
            .or_else(|| Some(api_time(input.now))),
        last_probe_time: None,
        observed_generation: allocated_at.or(input.pod.metadata.generation),
    }
}

fn format_names<'a>(list: impl Iterator<Item = &'a PodContainer>) -> Option<String> {
    let names: Vec<&str> = list.map(PodContainer::name).collect();
    (!names.is_empty()).then(|| format!("[{}]", names.join(" ")))
}

fn containers_ready(
    input: &PodSyncInput<'_>,
    phase: PodPhase,
    init: &[ContainerStatus],
    apps: &[ContainerStatus],
) -> ComputedPodCondition {
    let kind = "ContainersReady";
    let done = |reason| ComputedPodCondition { kind, status: false, reason: Some(reason), message: None };
    match phase {
        PodPhase::Succeeded => return done("PodCompleted"),
        PodPhase::Failed => return done("PodFailed"),
        _ if input.state.suspension.is_some() => return done("NodeShutdown"),
        _ => {}
    }
    let is_ready = |c: &PodContainer| init.iter().chain(apps).any(|s| s.name == c.spec.name && s.ready);
    let counted =
        input.containers.iter().filter(|c| matches!(c.kind, ContainerKind::Sidecar | ContainerKind::App));
    match format_names(counted.filter(|c| !is_ready(c))) {
        None => simple_condition(kind, true),
        Some(unready) => ComputedPodCondition {
            kind,
            status: false,
            reason: Some("ContainersNotReady"),
            message: Some(format!("containers with unready status: {unready}")),
        },
    }
}

fn initialized(input: &PodSyncInput<'_>, phase: PodPhase, init: &[ContainerStatus]) -> ComputedPodCondition {
    let kind = "Initialized";
    if phase == PodPhase::Succeeded {
        return ComputedPodCondition { kind, status: true, reason: Some("PodCompleted"), message: None };
    }
    let mut apps = input.containers.iter().filter(|c| c.kind == ContainerKind::App);
    // As upstream, a pod stays initialized when its init containers are removed or run again.
    if was_true(input, kind)
        || apps.any(|c| input.observed.latest(c.name()).is_some_and(|s| s.started_at.is_some()))
    {
        return simple_condition(kind, true);
    }
    let complete = |c: &PodContainer| {
        let status = init.iter().find(|s| s.name == c.spec.name);
        status
            .is_some_and(|s| if c.kind == ContainerKind::Sidecar { s.started == Some(true) } else { s.ready })
    };
    let counted =
        input.containers.iter().filter(|c| matches!(c.kind, ContainerKind::Sidecar | ContainerKind::Init));
    match format_names(counted.filter(|c| !complete(c))) {
        None => simple_condition(kind, true),
        Some(incomplete) => ComputedPodCondition {
            kind,
            status: false,
            reason: Some("ContainersNotInitialized"),
            message: Some(format!("containers with incomplete status: {incomplete}")),
        },
    }
}

/// Computes `Ready` from the readiness gates, for a pod whose containers are all ready.
fn readiness_gates_condition(input: &PodSyncInput<'_>, old: &[PodCondition]) -> ComputedPodCondition {
    let gates = input.pod.spec.as_ref().and_then(|s| s.readiness_gates.as_deref()).unwrap_or_default();
    let problems = gates.iter().filter_map(|gate| {
        let name = &gate.condition_type;
        match old.iter().find(|c| c.type_ == *name) {
            None => Some(format!("corresponding condition of pod readiness gate {name:?} does not exist.")),
            Some(c) if c.status != "True" => {
                Some(format!("the status of pod readiness gate {name:?} is not \"True\", but {}", c.status))
            }
            Some(_) => None,
        }
    });
    let problems: Vec<String> = problems.collect();
    match problems.is_empty() {
        true => simple_condition("Ready", true),
        false => ComputedPodCondition {
            kind: "Ready",
            status: false,
            reason: Some("ReadinessGatesNotReady"),
            message: Some(problems.join(", ")),
        },
    }
}
