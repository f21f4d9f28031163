//! A uniform view of a pod's init, sidecar, app and ephemeral containers.

use std::borrow::Cow;

use k8s_openapi::api::core::v1::{
    Container, ContainerExtendedResourceRequest, EphemeralContainer, Pod, PodSpec, SecurityContext,
};
use sha2::{Digest, Sha256};

use crate::seam::PodRef;

const RESTART_ALL: &str = "RestartAllContainers";
/// The lowest priority of critical pods, which are terminated last.
pub(crate) const SYSTEM_CRITICAL_PRIORITY: i32 = 2_000_000_000;
/// The priority of the PriorityClass `system-node-critical`.
const NODE_CRITICAL_PRIORITY: i32 = 2_000_001_000;

/// The role of a container in its pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ContainerKind {
    /// An init container, which runs to completion before the next container starts.
    Init,
    /// An init container with `restartPolicy: Always`, which runs for the pod's lifetime.
    Sidecar,
    /// A regular container from `spec.containers`.
    App,
    /// An ephemeral container, which is added later for debugging and never restarted.
    Ephemeral,
}

impl ContainerKind {
    /// Returns whether the container is in `spec.initContainers`, which includes sidecars.
    pub(super) fn is_init(self) -> bool {
        matches!(self, Self::Init | Self::Sidecar)
    }

    /// Returns whether the container is part of the running pod: an app container or a sidecar.
    pub(super) fn is_long_running(self) -> bool {
        matches!(self, Self::App | Self::Sidecar)
    }
}

/// The policy for restarting a container after it exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RestartPolicy {
    Always,
    OnFailure,
    Never,
}

/// A container's spec with its role in the pod and its effective restart policy.
#[derive(Debug, Clone)]
pub(crate) struct PodContainer {
    pub(crate) kind: ContainerKind,
    pub(crate) spec: Container,
    /// The name of the container that an ephemeral container targets.
    pub(crate) target: Option<String>,
    pub(crate) policy: RestartPolicy,
}

impl PodContainer {
    pub(crate) fn name(&self) -> &str {
        &self.spec.name
    }

    /// Names the container at the start of an event's message.
    pub(super) fn title(&self) -> String {
        let kind = if self.kind == ContainerKind::App { "Container" } else { "Init container" };
        format!("{kind} {}", self.name())
    }

    /// Returns whether the container is restarted after exiting with `exit_code`.
    pub(crate) fn restarts_after(&self, exit_code: i32) -> bool {
        // A matching rule overrides the policy. Both `Restart` and `RestartAllContainers` restart this container.
        if let Some(action) = self.action_after(exit_code) {
            return action.starts_with("Restart");
        }
        match self.policy {
            RestartPolicy::Always => true,
            RestartPolicy::OnFailure => exit_code != 0,
            RestartPolicy::Never => false,
        }
    }

    /// Returns whether exiting with `exit_code` restarts all of the pod's containers.
    pub(super) fn restarts_all_after(&self, exit_code: i32) -> bool {
        self.action_after(exit_code) == Some(RESTART_ALL)
    }

    /// Returns whether the container has a `RestartAllContainers` rule.
    pub(super) fn may_restart_all(&self) -> bool {
        self.spec.restart_policy_rules.iter().flatten().any(|rule| rule.action == RESTART_ALL)
    }

    /// Returns the action of the first restart rule that matches `exit_code`.
    fn action_after(&self, exit_code: i32) -> Option<&str> {
        for rule in self.spec.restart_policy_rules.iter().flatten() {
            let Some(codes) = &rule.exit_codes else { continue };

            let is_listed = codes.values.as_ref().is_some_and(|values| values.contains(&exit_code));
            let matches = if codes.operator == "In" { is_listed } else { !is_listed };
            if matches {
                return Some(&rule.action);
            }
        }
        None
    }

    /// Hashes the spec fields whose change restarts a running container: the name and the image.
    pub(crate) fn hash(&self) -> String {
        const HASH_BYTES: usize = 4;

        let text = format!("{}\0{}", self.spec.name, self.spec.image.as_deref().unwrap_or_default());
        hex::encode(&Sha256::digest(text.as_bytes())[..HASH_BYTES])
    }
}

fn parse_policy(text: Option<&str>) -> Option<RestartPolicy> {
    match text? {
        "Always" => Some(RestartPolicy::Always),
        "OnFailure" => Some(RestartPolicy::OnFailure),
        "Never" => Some(RestartPolicy::Never),
        _ => None,
    }
}

/// Returns the pod's `spec.restartPolicy`, which defaults to `Always`.
pub(crate) fn pod_restart_policy(pod: &Pod) -> RestartPolicy {
    let text = pod.spec.as_ref().and_then(|s| s.restart_policy.as_deref());
    parse_policy(text).unwrap_or(RestartPolicy::Always)
}

/// Returns all of a pod's containers: init containers and sidecars in order, then app containers, then
/// ephemeral containers.
pub(crate) fn containers(pod: &Pod) -> Vec<PodContainer> {
    let Some(spec) = &pod.spec else { return Vec::new() };
    let policy = pod_restart_policy(pod);
    let init = spec.init_containers.iter().flatten().map(|c| init_container(c, policy));
    let app = spec.containers.iter().map(|c| PodContainer {
        kind: ContainerKind::App,
        spec: c.clone(),
        target: None,
        policy: parse_policy(c.restart_policy.as_deref()).unwrap_or(policy),
    });
    let ephemeral = spec.ephemeral_containers.iter().flatten().map(ephemeral_container);
    init.chain(app).chain(ephemeral).collect()
}

/// Returns the security context of each container, without the copies that [`containers`] makes.
pub(crate) fn security_contexts(pod: &Pod) -> impl Iterator<Item = Option<&SecurityContext>> {
    let ephemeral = pod.spec.iter().flat_map(|spec| spec.ephemeral_containers.iter().flatten());
    let regular = regular_containers(pod).map(|container| container.security_context.as_ref());
    regular.chain(ephemeral.map(|container| container.security_context.as_ref()))
}

/// Returns the specs of a pod's init containers, sidecars and app containers.
pub(crate) fn regular_containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers))
}

fn init_container(spec: &Container, pod_policy: RestartPolicy) -> PodContainer {
    let own = parse_policy(spec.restart_policy.as_deref());
    let (kind, policy) = match own {
        Some(RestartPolicy::Always) => (ContainerKind::Sidecar, RestartPolicy::Always),
        Some(other) => (ContainerKind::Init, other),
        // A regular init container is never restarted after it succeeds, regardless of the pod's restart policy.
        None if pod_policy == RestartPolicy::Never => (ContainerKind::Init, RestartPolicy::Never),
        None => (ContainerKind::Init, RestartPolicy::OnFailure),
    };
    PodContainer { kind, spec: spec.clone(), target: None, policy }
}

fn ephemeral_container(c: &EphemeralContainer) -> PodContainer {
    let c = c.clone();
    let spec = Container {
        args: c.args,
        command: c.command,
        env: c.env,
        env_from: c.env_from,
        image: c.image,
        image_pull_policy: c.image_pull_policy,
        name: c.name,
        security_context: c.security_context,
        stdin: c.stdin,
        stdin_once: c.stdin_once,
        termination_message_path: c.termination_message_path,
        termination_message_policy: c.termination_message_policy,
        tty: c.tty,
        volume_devices: c.volume_devices,
        volume_mounts: c.volume_mounts,
        working_dir: c.working_dir,
        ..Container::default()
    };
    PodContainer {
        kind: ContainerKind::Ephemeral,
        spec,
        target: c.target_container_name,
        policy: RestartPolicy::Never,
    }
}

/// Returns the pod's spec, or an empty one.
pub(crate) fn spec_of(pod: &Pod) -> Cow<'_, PodSpec> {
    match &pod.spec {
        Some(spec) => Cow::Borrowed(spec),
        None => Cow::Owned(PodSpec::default()),
    }
}

/// Returns the pod's namespace, name and UID.
pub(crate) fn pod_ref(pod: &Pod) -> PodRef {
    let meta = &pod.metadata;
    PodRef {
        namespace: meta.namespace.clone().unwrap_or_default(),
        name: meta.name.clone().unwrap_or_default(),
        uid: meta.uid.clone().unwrap_or_default(),
    }
}

/// Formats a pod as in kubelet messages: `name_namespace(uid)`.
pub(crate) fn full_name(pod: &PodRef) -> String {
    format!("{}_{}({})", pod.name, pod.namespace, pod.uid)
}

/// Returns a pod's priority. A static pod may have only a `priorityClassName`, because no admission plugin
/// has resolved it.
pub(crate) fn priority(pod: &Pod) -> i32 {
    let Some(spec) = &pod.spec else { return 0 };
    spec.priority.unwrap_or(match spec.priority_class_name.as_deref() {
        Some("system-node-critical") => NODE_CRITICAL_PRIORITY,
        Some("system-cluster-critical") => SYSTEM_CRITICAL_PRIORITY,
        _ => 0,
    })
}

/// Returns whether the pod has `spec.hostNetwork` set.
pub(crate) fn host_network(pod: &Pod) -> bool {
    pod.spec.as_ref().and_then(|s| s.host_network).unwrap_or_default()
}

/// Returns a container's extended resource requests that the scheduler has satisfied with DRA devices.
pub(crate) fn extended_requests<'a>(
    pod: &'a Pod,
    container: &'a Container,
) -> impl Iterator<Item = &'a ContainerExtendedResourceRequest> {
    let claim = pod.status.iter().flat_map(|status| &status.extended_resource_claim_status);
    claim.flat_map(|claim| &claim.request_mappings).filter(|request| request.container_name == container.name)
}
