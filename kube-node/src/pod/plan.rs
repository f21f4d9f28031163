//! What to do next for a pod.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;

use super::{
    backoff::Backoff,
    observed::{Busy, EVICTED, Memory, Observed, Volumes, is_alive},
    phase::{is_final, phase, says_over},
    resize, restart_all,
    security::has_own_users,
    spec::{Kind, PodContainer, RestartPolicy, pod_policy},
    stop::{Order, forget, remove_evicted, stop, stop_one},
};
use crate::seam::{ContainerId, ContainerState, ContainerStatus, SandboxId, SandboxState};

/// Grace for a pod that vanished from the API without telling one.
const LEAST_GRACE: i64 = 1;
/// Ten years: the API takes periods that no calendar has.
const LONGEST_GRACE: i64 = 315_360_000;

fn seconds(grace: i64) -> SignedDuration {
    SignedDuration::from_secs(grace.clamp(LEAST_GRACE, LONGEST_GRACE))
}

/// What the API server wants of a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wish {
    /// It should run.
    Run,
    /// It should end: until `deadline` politely.
    Stop { deadline: Timestamp },
    /// It does not exist any more; as `Stop`, and nothing of it may stay.
    Gone { deadline: Timestamp },
}

/// One thing to do. The driver runs each as its own task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    Mount,
    RunSandbox {
        attempt: u32,
    },
    /// Pull, create, start, postStart.
    Start {
        name: String,
        attempt: u32,
    },
    /// preStop of a container that has to go on until others have ended.
    PreStop {
        id: ContainerId,
        name: String,
        grace: Duration,
        message: String,
    },
    /// preStop, stop.
    Stop {
        id: ContainerId,
        name: String,
        grace: Duration,
        message: String,
        hooks: bool,
        /// Whether another instance takes its place, whatever the restart policy.
        replaced: bool,
    },
    /// Other resources for running containers.
    Resize(Vec<resize::Change>),
    RemoveContainer(ContainerId),
    StopSandbox(SandboxId),
    RemoveSandbox(SandboxId),
    Unmount,
    /// Delete the pod from the API with grace 0.
    DeletePod,
    /// Nothing is left: the worker ends.
    Forget,
}

/// What to do now, and when to look again at the latest.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) actions: Vec<Action>,
    pub(crate) wake: Option<Timestamp>,
}

impl Plan {
    pub(super) fn wake_at(&mut self, at: Timestamp) {
        self.wake = Some(self.wake.map_or(at, |w| w.min(at)));
    }
}

/// What plans are made from.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Input<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) containers: &'a [PodContainer],
    pub(crate) observed: &'a Observed,
    pub(crate) memory: &'a Memory,
    pub(crate) now: Timestamp,
}

impl Input<'_> {
    /// Whether a container has a process but has not started yet: its `postStart` hook may still run.
    pub(crate) fn starts(&self, c: &ContainerStatus) -> bool {
        c.state == ContainerState::Running && self.memory.starting(&c.name)
    }

    /// Whether this kubelet or an earlier one has evicted the pod.
    pub(crate) fn is_evicted(&self) -> bool {
        let reported = self.pod.status.as_ref().filter(|status| says_over(status));
        self.memory.ended.as_ref().is_some_and(|ending| ending.reason == EVICTED)
            || reported.is_some_and(|status| status.reason.as_deref() == Some(EVICTED))
    }
}

/// Seconds that a pod has to end if nobody says otherwise.
pub(crate) fn own_grace(pod: &Pod) -> i64 {
    pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds).unwrap_or(30)
}

/// What the API server wants: `vanished` is when the pod was seen to be gone.
pub(crate) fn wish(input: &Input<'_>, vanished: Option<Timestamp>, ended_at: Option<Timestamp>) -> Wish {
    let meta = &input.pod.metadata;
    let told = meta.deletion_grace_period_seconds;
    let own = own_grace(input.pod);
    let ending = input.memory.ended.as_ref().and_then(|ending| ending.grace);
    if let Some(since) = vanished {
        let grace = told.unwrap_or(LEAST_GRACE).clamp(LEAST_GRACE, own.max(LEAST_GRACE));
        return Wish::Gone { deadline: since + seconds(grace) };
    }
    if let Some(at) = &meta.deletion_timestamp {
        // The deletion timestamp is the time of the request plus the grace period.
        let late = input.now + seconds(told.unwrap_or(own));
        let deadline = at.0.max(input.now + SignedDuration::from_secs(LEAST_GRACE)).min(late);
        // The node may have less time than who deleted the pod.
        let sooner = ended_at.zip(ending).map(|(at, grace)| at + seconds(grace));
        return Wish::Stop { deadline: sooner.map_or(deadline, |sooner| sooner.min(deadline)) };
    }
    let Some(at) = ended_at else { return Wish::Run };
    Wish::Stop { deadline: at + seconds(ending.unwrap_or(own)) }
}

/// Decides what to do next.
pub(crate) fn plan(input: &Input<'_>, wish: Wish) -> Plan {
    let mut plan = Plan::default();
    match wish {
        Wish::Run if is_final(phase(input)) => {
            stop(input, &mut plan, input.now + SignedDuration::from_secs(30));
            remove_evicted(input, &mut plan);
        }
        Wish::Run => run(input, &mut plan),
        Wish::Stop { deadline } => {
            if stop(input, &mut plan, deadline) && input.pod.metadata.deletion_timestamp.is_some() {
                push_unless_busy(input, &mut plan, Busy::Delete, Action::DeletePod);
            }
            remove_evicted(input, &mut plan);
        }
        Wish::Gone { deadline } => {
            if stop(input, &mut plan, deadline) {
                forget(input, &mut plan);
            }
        }
    }
    plan
}

fn push_unless_busy(input: &Input<'_>, plan: &mut Plan, key: Busy, action: Action) {
    if !input.memory.busy.contains(&key) {
        plan.actions.push(action);
    }
}

/// Brings the pod closer to running.
fn run(input: &Input<'_>, plan: &mut Plan) {
    remove_old(input, plan);
    mount(input, plan);
    if !restart_all::clear(input, plan) {
        return;
    }
    // The IDs of a user namespace come with the pod's directory.
    if has_own_users(input.pod) && input.memory.volumes != Volumes::Mounted {
        return;
    }
    let Some(sandbox) = input.observed.ready_sandbox() else {
        return new_sandbox(input, plan);
    };
    if input.memory.volumes != Volumes::Mounted {
        return;
    }
    let sandbox = sandbox.id.clone();
    let kept = input.observed.containers().iter().filter_map(|ended| kept_until(input, ended));
    kept.for_each(|until| plan.wake_at(until));
    restart_unhealthy(input, plan);
    resize(input, plan);
    if start_init(input, plan, &sandbox) {
        start_apps(input, plan, &sandbox);
    }
    start_ephemeral(input, plan, &sandbox);
}

/// Of each container the newest instance and the newest ended one before it are kept, for its logs and its last state.
fn remove_old(input: &Input<'_>, plan: &mut Plan) {
    for container in input.containers {
        let ended = input.observed.instances(container.name()).skip(1).filter(|c| !is_alive(c));
        for old in ended.skip(1).filter(|c| !input.memory.touching(c)) {
            plan.actions.push(Action::RemoveContainer(old.id.clone()));
        }
    }
    if input.memory.sandbox_busy() || input.memory.any_container_op() {
        return;
    }
    let current = input.observed.ready_sandbox().map(|s| &s.id);
    let outdated = input.observed.sandboxes().iter().skip(1).find(|s| {
        // Without a ready one the newest may still become ready; those that are dead pile up where none lives long.
        (current.is_some() || s.state == SandboxState::NotReady)
            && !input.observed.containers().iter().any(|c| c.sandbox == s.id)
    });
    plan.actions.extend(outdated.map(|s| Action::RemoveSandbox(s.id.clone())));
}

fn mount(input: &Input<'_>, plan: &mut Plan) {
    let memory = input.memory;
    if memory.volumes == Volumes::Mounted || memory.busy.contains(&Busy::Volumes) {
        return;
    }
    match memory.mount_retry.filter(|at| *at > input.now) {
        Some(at) => plan.wake_at(at),
        None => plan.actions.push(Action::Mount),
    }
}

/// Makes a sandbox where there is none, after everything in broken ones has been stopped.
fn new_sandbox(input: &Input<'_>, plan: &mut Plan) {
    let (observed, memory) = (input.observed, input.memory);
    let mut alive = memory.any_container_op() || memory.sandbox_busy();
    for status in observed.containers().iter().filter(|c| is_alive(c)) {
        alive = true;
        let message = "Pod sandbox changed, it will be killed and re-created.".to_owned();
        let deadline = input.now + SignedDuration::from_secs(30);
        stop_one(input, plan, status, Order { deadline, message, replaced: false });
    }
    let removing = plan.actions.iter().any(|action| matches!(action, Action::RemoveSandbox(_)));
    if alive || removing {
        return;
    }
    if let Some(at) = memory.sandbox_retry.filter(|at| *at > input.now) {
        return plan.wake_at(at);
    }
    let attempt = observed.sandbox().map_or(0, |s| s.attempt + 1);
    plan.actions.push(Action::RunSandbox { attempt });
}

/// Stops containers that a probe found unhealthy, whose image changed, or that get other resources only so; their end then leads to a new start.
fn restart_unhealthy(input: &Input<'_>, plan: &mut Plan) {
    let grace = input.pod.spec.as_ref().and_then(|s| s.termination_grace_period_seconds).unwrap_or(30);
    for container in input.containers {
        let Some(status) = input.observed.latest(container.name()).filter(|c| is_alive(c)) else { continue };
        if input.memory.touching(status) {
            continue;
        }
        let health = input.memory.health.get(&status.id);
        let name = container.name();
        let (message, grace, replaced) = match health.and_then(|h| h.restart.as_ref()) {
            _ if changed(input, container, status) => {
                (format!("Container {name} definition changed, will be restarted"), grace, true)
            }
            Some((message, own)) => (message.clone(), own.unwrap_or(grace), false),
            None if resize::restarts(input, container, status) => {
                (format!("Container {name} resize requires restart"), grace, true)
            }
            None => continue,
        };
        let deadline = input.now + seconds(grace);
        stop_one(input, plan, status, Order { deadline, message, replaced });
    }
}

/// Gives running containers the resources that they may use now.
fn resize(input: &Input<'_>, plan: &mut Plan) {
    let changes = resize::changes(input);
    if !changes.is_empty() || resize::whole_differs(input) {
        push_unless_busy(input, plan, Busy::Resize, Action::Resize(changes));
    }
}

/// How long the status shows an ended container as it was while another instance is about to take its place. Upstream's kubelet tells nothing of a
/// pod while it restarts a container by itself, and so clients that change an image find the pod as ready as before.
const KEPT: SignedDuration = SignedDuration::from_secs(1);

/// Until when an ended container is shown as it was.
pub(super) fn kept_until(input: &Input<'_>, ended: &ContainerStatus) -> Option<Timestamp> {
    let is_replaced = ended.state == ContainerState::Exited && input.memory.replaced.contains(&ended.id);
    let until = ended.finished_at.unwrap_or(ended.created_at) + KEPT;
    (is_replaced && until > input.now).then_some(until)
}

fn changed(input: &Input<'_>, container: &PodContainer, status: &ContainerStatus) -> bool {
    let stated = input.observed.hash(&status.id);
    // An init container does its work once, with the image that it began with.
    matches!(container.kind, Kind::App | Kind::Sidecar)
        && stated.is_some_and(|hash| *hash != container.hash())
}

/// Starts init containers one after the other; true when they let the app containers start.
fn start_init(input: &Input<'_>, plan: &mut Plan, sandbox: &SandboxId) -> bool {
    let in_sandbox = |c: &&ContainerStatus| c.sandbox == *sandbox;
    let apps = input.containers.iter().filter(|c| c.kind == Kind::App);
    let initialised = apps.clone().any(|c| input.current(c.name()).filter(in_sandbox).is_some());
    for container in input.containers.iter().filter(|c| matches!(c.kind, Kind::Init | Kind::Sidecar)) {
        if container.kind == Kind::Init && initialised {
            continue;
        }
        let latest = input.current(container.name()).filter(in_sandbox);
        let done = match (container.kind, latest) {
            (Kind::Init, Some(c)) => c.state == ContainerState::Exited && c.exit_code == 0,
            (_, Some(c)) => c.state == ContainerState::Running && input.memory.is_started(&c.id),
            (_, None) => false,
        };
        if !done {
            start(input, plan, container, sandbox);
            if !initialised {
                return false;
            }
        }
    }
    true
}

/// Starts app containers in order; one that is being started holds up those after it, one that cannot start does not.
fn start_apps(input: &Input<'_>, plan: &mut Plan, sandbox: &SandboxId) {
    for container in input.containers.iter().filter(|c| c.kind == Kind::App) {
        start(input, plan, container, sandbox);
        let begun =
            matches!(plan.actions.last(), Some(Action::Start { name, .. }) if name == container.name());
        if begun || input.memory.starting(container.name()) {
            return;
        }
    }
}

fn start_ephemeral(input: &Input<'_>, plan: &mut Plan, sandbox: &SandboxId) {
    for container in input.containers.iter().filter(|c| c.kind == Kind::Ephemeral) {
        if input.observed.latest(container.name()).is_none() {
            start(input, plan, container, sandbox);
        }
    }
}

/// Starts a container when it should run, does not, and need not wait.
fn start(input: &Input<'_>, plan: &mut Plan, container: &PodContainer, sandbox: &SandboxId) {
    let (name, memory) = (container.name(), input.memory);
    if memory.starting(name) || input.observed.is_running(name) {
        return;
    }
    if input.observed.instances(name).any(|c| memory.touching(c)) {
        return;
    }
    let latest = input.observed.latest(name);
    if let Some(ended) = latest.filter(|c| c.state == ContainerState::Exited) {
        let moved = ended.sandbox != *sandbox && pod_policy(input.pod) != RestartPolicy::Never;
        let again = restarts(input, container, ended) || (moved && container.kind != Kind::App);
        if !again {
            return;
        }
        if let Some(until) = crash_wait(input, ended) {
            return plan.wake_at(until);
        }
    }
    if let Some(problem) = memory.problems.get(name).filter(|p| p.until > input.now) {
        if let Some((at, ..)) = problem.later.as_ref().filter(|(at, ..)| *at > input.now) {
            plan.wake_at(*at);
        }
        return plan.wake_at(problem.until);
    }
    if let Some(created) = latest.filter(|c| c.state == ContainerState::Created) {
        // Left behind by an agent that ended between creating and starting.
        return plan.actions.push(Action::RemoveContainer(created.id.clone()));
    }
    plan.actions
        .push(Action::Start { name: name.to_owned(), attempt: memory.next_attempt(input.observed, name) });
}

/// Whether another instance follows an ended one.
pub(super) fn restarts(input: &Input<'_>, container: &PodContainer, ended: &ContainerStatus) -> bool {
    input.memory.replaced.contains(&ended.id)
        || container.restarts_after(ended.exit_code)
        || (container.kind != Kind::Ephemeral && input.is_superseded(ended))
}

/// Until when an ended container waits because it keeps ending.
pub(crate) fn crash_wait(input: &Input<'_>, ended: &ContainerStatus) -> Option<Timestamp> {
    if input.memory.replaced.contains(&ended.id) {
        return None;
    }
    let failed = ended.finished_at.unwrap_or(ended.created_at);
    Backoff::until(input.memory.crashes.get(&ended.name), failed, input.now)
}
