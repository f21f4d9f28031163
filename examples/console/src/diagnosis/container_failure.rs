//! Explains why a container does not start, does not stay up, or is not ready.

use std::fmt;

use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStateWaiting, Event, Probe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube_api_values::quantity::parse_nanos;
use kube_ctrl_informer::Field;

use super::container::Role;
use super::object::{EventExt, PodExt, SpecAndStatus, explanation, is_before, timestamp};
use super::text::counted;
use super::{Container, Finding, Observed, Severity, image, log, ports, references};

/// The exit code of a process that SIGKILL has ended.
const KILLED: i32 = 137;
/// The exit code of a process that SIGTERM has ended.
const TERMINATED: i32 = 143;
/// The lifetime after which the kubelet resets a container's restart back-off.
const STABLE_SECONDS: i64 = 600;
/// The time by which an instance must exceed twice the lifetime of the last one to count as recovered.
const RECOVERY_MARGIN_SECONDS: i64 = 5;
/// The amount below which a memory quantity is taken to have a mistaken unit.
const MIN_PLAUSIBLE_BYTES: f64 = 65536.0;

#[derive(Clone, Copy)]
enum ProbeType {
    Startup,
    Readiness,
    Liveness,
}

impl ProbeType {
    fn spec<'a>(self, container: &'a Container<'_>) -> Option<&'a Probe> {
        match self {
            Self::Startup => container.spec.startup_probe.as_ref(),
            Self::Readiness => container.spec.readiness_probe.as_ref(),
            Self::Liveness => container.spec.liveness_probe.as_ref(),
        }
    }

    /// Returns the start of the message of the kubelet's `Unhealthy` Events.
    fn event_prefix(self) -> &'static str {
        match self {
            Self::Startup => "Startup probe ",
            Self::Readiness => "Readiness probe ",
            Self::Liveness => "Liveness probe ",
        }
    }
}

impl fmt::Display for ProbeType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Startup => "startup",
            Self::Readiness => "readiness",
            Self::Liveness => "liveness",
        })
    }
}

/// Returns why the container cannot start or stay up.
pub(super) fn check(container: &Container<'_>, observed: &Observed) -> Option<Finding> {
    if let Some(exit) = container.terminated() {
        if is_expected_exit(container, exit) {
            return None;
        }
        return Some(crash(container, exit, observed));
    }

    let waiting = container.waiting()?;
    let finding = match waiting.reason.as_deref().unwrap_or_default() {
        "" | "ContainerCreating" | "PodInitializing" => return None,
        "CrashLoopBackOff" | "RunContainerError" => match container.last_exit() {
            Some(exit) => crash(container, exit, observed),
            None => start_failure(container, waiting_message(waiting), observed),
        },
        "PostStartHookError" => {
            let message =
                log::redacted(container.pod, waiting.message.as_deref().unwrap_or_default(), observed);
            container.with_log(post_start_failure(container).detail(&message))
        }
        "ErrImagePull" | "ImagePullBackOff" | "ErrImageNeverPull" | "InvalidImageName" => {
            image::pull_failure(container, waiting_message(waiting), observed)
        }
        "CreateContainerConfigError" => {
            let environment = references::of_environment(&container.spec);
            references::first_broken(container.pod, &environment, observed)
                .unwrap_or_else(|| cannot_start(container).detail(waiting_message(waiting)))
        }
        _ => start_failure(container, waiting_message(waiting), observed),
    };
    Some(finding)
}

/// Returns why a running container holds up its pod's readiness.
pub(super) fn check_readiness(container: &Container<'_>, observed: &Observed) -> Option<Finding> {
    // An init container holds up its pod for as long as it runs.
    if !container.is_running() || (container.status.ready && container.role != Role::Init) {
        return None;
    }

    let title = container.title();
    let is_starting = container.status.started == Some(false) && container.spec.startup_probe.is_some();
    let probe = if is_starting { ProbeType::Startup } else { ProbeType::Readiness };

    // An Event from before the start is about an earlier instance.
    if let Some(event) = last_probe_failure(container, probe, observed)
        && !is_before(event.last_seen(), container.running_since())
    {
        let finding = Finding::error(format!("{title} fails its {probe} probe"))
            .detail(&probe_output(container, probe, event, observed))
            .remedy("Compare the probe's port, path or command with what the program serves.");
        return Some(container.with_log(finding.about_probe()));
    }

    if let Some(exit) = container.last_exit()
        && exit.exit_code != 0
    {
        return Some(crash(container, exit, observed));
    }

    let finding = if container.role == Role::Init {
        Finding::warning(format!("{title} has not finished yet"))
    } else {
        Finding::warning(format!("{title} has not passed its {probe} probe yet")).about_probe()
    };
    Some(container.with_log(finding))
}

/// Returns a note on the last restart of a running container, or a warning if it is between two crashes.
pub(super) fn check_restarts(container: &Container<'_>, observed: &Observed) -> Option<Finding> {
    let exit = container.last_exit()?;
    if is_crash_looping(container, exit, observed) {
        return Some(crash(container, exit, observed).with_severity(Severity::Warning));
    }

    let restarts = counted(container.restarts(), "restart");
    let text = format!("{} had {restarts}, the last after {}", container.title(), describe_exit(exit));
    Some(container.with_log_of_last_exit(Finding::info(text)))
}

/// Finds a probe for a port that the container does not declare, although it declares others.
pub(super) fn undeclared_probe_port(container: &Container<'_>) -> Option<Finding> {
    let declared = container.spec.ports.items();
    let first_declared = declared.first()?.container_port;

    for probe in [ProbeType::Startup, ProbeType::Readiness, ProbeType::Liveness] {
        if let Some(port) = probe.spec(container).and_then(probe_port)
            && !declared.iter().any(|declared| ports::refers_to(&port, declared))
        {
            let port = ports::quoted(&port);
            let text = format!("its {probe}Probe uses port {port}, while it declares port {first_declared}");
            return Some(Finding::info(text));
        }
    }
    None
}

/// Finds a memory limit that can only be a mistaken unit, such as `128m` or `128`.
pub(super) fn mistaken_memory_limit(container: &Container<'_>) -> Option<Finding> {
    mistaken_memory_unit(container, "limit", container.limit("memory")?)
}

/// Finds a memory request such as `128m`. A request without a unit is not reported, however small it is.
pub(super) fn mistaken_memory_request(container: &Container<'_>) -> Option<Finding> {
    let request = container.request("memory")?;
    if !request.ends_with('m') {
        return None;
    }
    mistaken_memory_unit(container, "request", request)
}

/// Describes a terminated state, such as `exit code 137 (OOMKilled)`.
pub(crate) fn describe_exit(exit: &ContainerStateTerminated) -> String {
    let code = exit.exit_code;
    let meaning = match exit.reason.as_deref() {
        // The generic reasons say no more than the code does.
        None | Some("" | "Error") => conventional_meaning(code),
        Some("Completed") => None,
        Some(reason) => Some(reason),
    };

    match meaning {
        Some(meaning) => format!("exit code {code} ({meaning})"),
        None => format!("exit code {code}"),
    }
}

/// Returns the meaning that shells give to an exit code. For a signal, the code is 128 plus its number.
fn conventional_meaning(code: i32) -> Option<&'static str> {
    match code {
        126 => Some("not executable"),
        127 => Some("command not found"),
        134 => Some("SIGABRT"),
        KILLED => Some("SIGKILL"),
        139 => Some("SIGSEGV"),
        TERMINATED => Some("SIGTERM"),
        _ => None,
    }
}

fn is_expected_exit(container: &Container<'_>, exit: &ContainerStateTerminated) -> bool {
    match container.role {
        // A sidecar is stopped when its pod finishes.
        Role::Sidecar => container.pod.phase() == "Failed",
        Role::App => exit.exit_code == 0 && container.pod.spec().restart_policy.as_deref() != Some("Always"),
        Role::Init | Role::Ephemeral => exit.exit_code == 0,
    }
}

/// Whether the last instance was short-lived, and the running one has not clearly outlived it.
fn is_crash_looping(container: &Container<'_>, exit: &ContainerStateTerminated, observed: &Observed) -> bool {
    let is_node_restart = exit.reason.as_deref() == Some("Unknown");
    if container.restarts() <= 1 || is_node_restart {
        return false;
    }

    let Some(started) = &exit.started_at else { return false };
    let Some(finished) = &exit.finished_at else { return false };
    let Some(uptime) = observed.age(container.running_since()) else { return false };

    let lifetime = finished.0.as_second() - started.0.as_second();
    lifetime < STABLE_SECONDS && uptime < 2 * lifetime + RECOVERY_MARGIN_SECONDS
}

fn mistaken_memory_unit(container: &Container<'_>, noun: &str, quantity: &str) -> Option<Finding> {
    let bytes = parse_nanos(quantity)? as f64 / 1e9;
    if bytes <= 0.0 || bytes >= MIN_PLAUSIBLE_BYTES {
        return None;
    }

    let text = format!("the memory {noun} of {} is {quantity}, which means {bytes} bytes", container.title());
    Some(Finding::error(text).remedy("Write Mi for mebibytes, as in 128Mi. The suffix m means thousandths."))
}

/// Explains an exit that was not expected.
fn crash(container: &Container<'_>, exit: &ContainerStateTerminated, observed: &Observed) -> Finding {
    let reason = exit.reason.as_deref().unwrap_or_default();
    if matches!(reason, "StartError" | "ContainerCannotRun") {
        return start_failure(container, explanation(exit.message.as_deref(), Some(reason)), observed);
    }

    let title = container.title();
    let restarts = match container.restarts() {
        0 => String::new(),
        count => format!(" ({})", counted(count, "restart")),
    };

    let finding = if reason == "OOMKilled" {
        let limit = container.limit("memory").map_or_default(|limit| format!(" at its limit of {limit}"));
        Finding::error(format!("{title} ran out of memory{limit} and was killed{restarts}"))
            .remedy("Raise the memory limit, or make the program use less.")
    } else if was_killed_by_hook(container, exit, observed) {
        post_start_failure(container)
    } else if let Some(probe) = fatal_probe(container, exit, observed) {
        let output = last_probe_failure(container, probe, observed)
            .map_or_default(|event| probe_output(container, probe, event, observed));
        Finding::error(format!("{title} was killed for failing its {probe} probe{restarts}"))
            .detail(&output)
            .remedy("Check the probe's port and path, or give a slow start more time with a startup probe.")
            .about_probe()
    } else if exit.exit_code == 0 {
        let remedy = "Run the program in the foreground, or use a Job for work that ends. \
            A program that reads its input needs stdin and tty.";
        Finding::error(format!("{title} exits with code 0, but is expected to keep running{restarts}"))
            .remedy(remedy)
    } else {
        let message = log::redacted(container.pod, exit.message.as_deref().unwrap_or_default(), observed);
        Finding::error(format!("{title} failed with {}{restarts}", describe_exit(exit))).detail(&message)
    };
    container.with_log_of_last_exit(finding)
}

/// Explains the runtime's refusal to create or start the container.
fn start_failure(container: &Container<'_>, message: &str, observed: &Observed) -> Finding {
    // The runtime may quote the environment, or the command with its variables expanded.
    let finding = cannot_start(container).detail(&log::redacted(container.pod, message, observed));

    let program = container.spec.command.items().first();
    if program.is_some_and(|program| program.contains(' ')) {
        finding.remedy("No shell splits the command. List each argument by itself, or run it with sh -c.")
    } else {
        finding.remedy("Check the container's command and mounts against its image.")
    }
}

fn cannot_start(container: &Container<'_>) -> Finding {
    Finding::error(format!("{} cannot start", container.title()))
}

fn waiting_message(waiting: &ContainerStateWaiting) -> &str {
    explanation(waiting.message.as_deref(), waiting.reason.as_deref())
}

fn post_start_failure(container: &Container<'_>) -> Finding {
    Finding::error(format!("the postStart hook of {} fails, so the container is killed", container.title()))
        .remedy("Correct the hook. It starts together with the program, which may not be up yet.")
}

fn was_killed_by_hook(
    container: &Container<'_>,
    exit: &ContainerStateTerminated,
    observed: &Observed,
) -> bool {
    // A failed probe kills the container too, so the later of the two Events decides.
    let last_cause = container
        .events(observed)
        .into_iter()
        .find(|event| event.reason() == "FailedPostStartHook" || event.message().contains(" probe"));

    // A program that crashes by itself also makes its hook fail, but exits with its own code.
    matches!(exit.exit_code, 0 | KILLED | TERMINATED)
        && last_cause.is_some_and(|event| event.reason() == "FailedPostStartHook")
}

/// Returns the probe whose failure made the kubelet end this instance.
fn fatal_probe(
    container: &Container<'_>,
    exit: &ContainerStateTerminated,
    observed: &Observed,
) -> Option<ProbeType> {
    let kill = container.events(observed).into_iter().find(|event| event.reason() == "Killing")?;

    // Events are rate limited, so an exit by a signal counts even if the last kill on record is older.
    let is_signaled = matches!(exit.exit_code, KILLED | TERMINATED);
    if !is_signaled && is_before(kill.last_seen(), timestamp(exit.started_at.as_ref())) {
        return None;
    }

    [ProbeType::Liveness, ProbeType::Startup]
        .into_iter()
        .find(|probe| kill.message().contains(&format!("{probe} probe")))
}

fn last_probe_failure<'o>(
    container: &Container<'_>,
    probe: ProbeType,
    observed: &'o Observed,
) -> Option<&'o Event> {
    container
        .events(observed)
        .into_iter()
        .find(|event| event.reason() == "Unhealthy" && event.message().starts_with(probe.event_prefix()))
}

/// Returns the probe's own message from the Event about its failure.
fn probe_output(container: &Container<'_>, probe: ProbeType, failure: &Event, observed: &Observed) -> String {
    let message = failure.message().trim_prefix(probe.event_prefix()).trim_prefix("failed:");

    // The message of a command is its output, and so is redacted like a log.
    if probe.spec(container).is_some_and(|spec| spec.exec.is_some()) {
        return log::redacted(container.pod, message, observed);
    }
    message.to_owned()
}

fn probe_port(probe: &Probe) -> Option<IntOrString> {
    if let Some(http) = &probe.http_get {
        return Some(http.port.clone());
    }
    if let Some(tcp) = &probe.tcp_socket {
        return Some(tcp.port.clone());
    }
    probe.grpc.as_ref().map(|grpc| IntOrString::Int(grpc.port))
}
