//! One container of a pod, with its spec and its status.

use std::borrow::Cow;
use std::sync::LazyLock;

use k8s_openapi::api::core::v1::{
    Container as ContainerSpec, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus,
    EphemeralContainer, Event, Pod,
};
use k8s_openapi::jiff::Timestamp;
use kube_ctrl_informer::Field;

use super::finding::LogRef;
use super::object::{Metadata, SpecAndStatus, count, quantity, timestamp};
use super::{Finding, Observed};

static NO_STATUS: LazyLock<ContainerStatus> = LazyLock::new(ContainerStatus::default);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Init,
    /// An init container that keeps running.
    Sidecar,
    App,
    Ephemeral,
}

#[derive(Debug)]
pub(crate) struct Container<'a> {
    pub(super) pod: &'a Pod,
    pub(super) role: Role,
    /// Owned for an ephemeral container, which has a type of its own in the API.
    pub(crate) spec: Cow<'a, ContainerSpec>,
    /// Empty until the kubelet reports one.
    pub(crate) status: &'a ContainerStatus,
}

impl<'a> Container<'a> {
    /// Returns a pod's containers in the order in which they start.
    pub(crate) fn all(pod: &'a Pod) -> Vec<Self> {
        let mut containers = Vec::new();

        for spec in pod.spec().init_containers.items() {
            let role = if is_sidecar(spec) { Role::Sidecar } else { Role::Init };
            containers.push(Self::new(pod, role, Cow::Borrowed(spec)));
        }
        for spec in &pod.spec().containers {
            containers.push(Self::new(pod, Role::App, Cow::Borrowed(spec)));
        }
        for spec in pod.spec().ephemeral_containers.items() {
            containers.push(Self::new(pod, Role::Ephemeral, Cow::Owned(to_container_spec(spec))));
        }
        containers
    }

    fn new(pod: &'a Pod, role: Role, spec: Cow<'a, ContainerSpec>) -> Self {
        let statuses = match role {
            Role::Init | Role::Sidecar => &pod.status().init_container_statuses,
            Role::App => &pod.status().container_statuses,
            Role::Ephemeral => &pod.status().ephemeral_container_statuses,
        };
        let status = statuses.items().iter().find(|status| status.name == spec.name).unwrap_or(&*NO_STATUS);
        Self { pod, role, spec, status }
    }

    pub(crate) fn name(&self) -> &str {
        &self.spec.name
    }

    /// Returns the container's role in words.
    pub(crate) fn noun(&self) -> &'static str {
        match self.role {
            Role::Init => "init container",
            Role::Sidecar => "sidecar",
            Role::App => "container",
            Role::Ephemeral => "ephemeral container",
        }
    }

    /// Returns the role and name, such as `init container "migrate"`.
    pub(super) fn title(&self) -> String {
        format!("{} {:?}", self.noun(), self.name())
    }

    pub(super) fn image(&self) -> &str {
        self.spec.image.as_deref().unwrap_or_default()
    }

    /// Returns the command, followed by its arguments.
    pub(super) fn arguments(&self) -> impl Iterator<Item = &str> {
        self.spec.command.items().iter().chain(self.spec.args.items()).map(String::as_str)
    }

    pub(super) fn request(&self, resource: &str) -> Option<&str> {
        quantity(self.spec.resources.as_ref()?.requests.as_ref(), resource)
    }

    pub(crate) fn limit(&self, resource: &str) -> Option<&str> {
        quantity(self.spec.resources.as_ref()?.limits.as_ref(), resource)
    }

    pub(crate) fn restarts(&self) -> usize {
        count(&self.status.restart_count)
    }

    pub(crate) fn is_running(&self) -> bool {
        self.status.state.as_ref().is_some_and(|state| state.running.is_some())
    }

    /// Returns when the current instance started, if the container is running.
    pub(super) fn running_since(&self) -> Option<Timestamp> {
        let running = self.status.state.as_ref()?.running.as_ref()?;
        timestamp(running.started_at.as_ref())
    }

    pub(crate) fn waiting(&self) -> Option<&'a ContainerStateWaiting> {
        self.status.state.as_ref()?.waiting.as_ref()
    }

    pub(crate) fn terminated(&self) -> Option<&'a ContainerStateTerminated> {
        self.status.state.as_ref()?.terminated.as_ref()
    }

    /// Returns the most recent terminated state, which may be that of an earlier instance.
    pub(crate) fn last_exit(&self) -> Option<&'a ContainerStateTerminated> {
        match self.terminated() {
            Some(exit) => Some(exit),
            None => self.status.last_state.as_ref()?.terminated.as_ref(),
        }
    }

    /// Returns the pod's Events about this container, newest first.
    pub(super) fn events<'o>(&self, observed: &'o Observed) -> Vec<&'o Event> {
        // Their field path looks like `spec.containers{NAME}`.
        let suffix = format!("{{{}}}", self.name());
        let mut events = observed.events(self.pod);
        events.retain(|event| {
            event.involved_object.field_path.as_ref().is_some_and(|path| path.ends_with(&suffix))
        });
        events
    }

    /// Points a finding to the container's current log.
    pub(super) fn with_log(&self, finding: Finding) -> Finding {
        let log = LogRef { container: self.name().into(), previous: false };
        Finding { log: Some(log), ..finding }.about(self.pod.link())
    }

    /// Points a finding to the log of the instance that exited last.
    pub(super) fn with_log_of_last_exit(&self, finding: Finding) -> Finding {
        // While a container waits for its restart, the kubelet serves the last instance's log as the current one.
        let log = LogRef { container: self.name().into(), previous: self.is_running() };
        Finding { log: Some(log), ..finding }.about(self.pod.link())
    }
}

pub(super) fn is_sidecar(init_container: &ContainerSpec) -> bool {
    init_container.restart_policy.as_deref() == Some("Always")
}

/// Copies the fields that diagnoses read. An ephemeral container may not have ports, probes, hooks or resources.
fn to_container_spec(ephemeral: &EphemeralContainer) -> ContainerSpec {
    ContainerSpec {
        name: ephemeral.name.clone(),
        image: ephemeral.image.clone(),
        image_pull_policy: ephemeral.image_pull_policy.clone(),
        command: ephemeral.command.clone(),
        args: ephemeral.args.clone(),
        env: ephemeral.env.clone(),
        env_from: ephemeral.env_from.clone(),
        volume_mounts: ephemeral.volume_mounts.clone(),
        volume_devices: ephemeral.volume_devices.clone(),
        security_context: ephemeral.security_context.clone(),
        ..ContainerSpec::default()
    }
}
