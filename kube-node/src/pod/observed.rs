//! What the runtime has for one pod, and what its worker remembers about it.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ResourceRequirements, ResourceStatus};
use vecmap::VecMap;

use super::{backoff::Backoff, names, resize::Refusal};
use crate::seam::{ContainerId, ContainerState, ContainerStatus, ContainerUser, SandboxState, SandboxStatus};

/// Sandboxes and containers of a pod, newest first.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Observed {
    sandboxes: Vec<SandboxStatus>,
    containers: Vec<ContainerStatus>,
    /// Of each container, [`names::CONTAINER_HASH`] and [`names::ROUND`].
    notes: Vec<(Option<String>, u32)>,
}

impl Observed {
    pub(crate) fn new(mut sandboxes: Vec<SandboxStatus>, mut containers: Vec<ContainerStatus>) -> Self {
        sandboxes.sort_by_key(|s| std::cmp::Reverse((s.attempt, s.created_at)));
        containers.sort_by_key(|c| std::cmp::Reverse((c.attempt, c.created_at)));
        // This is kept for as long as the pod runs, and the smallest map takes more room than all the rest.
        for sandbox in &mut sandboxes {
            sandbox.labels.clear();
            sandbox.annotations =
                sandbox.annotations.remove_entry(names::RUNTIME_HANDLER).into_iter().collect();
        }
        containers.iter_mut().for_each(|container| container.labels.clear());
        let note = |c: &mut ContainerStatus| {
            let mut all = std::mem::take(&mut c.annotations);
            let round = all.get(names::ROUND).and_then(|round| round.parse().ok());
            (all.remove(names::CONTAINER_HASH), round.unwrap_or(0))
        };
        let notes = containers.iter_mut().map(note).collect();
        sandboxes.shrink_to_fit();
        containers.shrink_to_fit();
        Self { sandboxes, containers, notes }
    }

    /// What a container was made of, see [`super::spec::PodContainer::hash`].
    pub(crate) fn hash(&self, id: &ContainerId) -> Option<&str> {
        self.note(id)?.0.as_deref()
    }

    /// The round that a container was made in, see [`super::restart_all`].
    pub(crate) fn round(&self, id: &ContainerId) -> u32 {
        self.note(id).map_or(0, |(_, round)| *round)
    }

    fn note(&self, id: &ContainerId) -> Option<&(Option<String>, u32)> {
        self.containers
            .iter()
            .zip(&self.notes)
            .find(|(container, _)| container.id == *id)
            .map(|(_, note)| note)
    }

    pub(crate) fn sandboxes(&self) -> &[SandboxStatus] {
        &self.sandboxes
    }

    pub(crate) fn containers(&self) -> &[ContainerStatus] {
        &self.containers
    }

    /// The newest sandbox.
    pub(crate) fn sandbox(&self) -> Option<&SandboxStatus> {
        self.sandboxes.first()
    }

    /// The newest sandbox when it is usable.
    pub(crate) fn ready_sandbox(&self) -> Option<&SandboxStatus> {
        self.sandbox().filter(|s| s.state == SandboxState::Ready)
    }

    /// All instances of a container, newest first.
    pub(crate) fn instances<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a ContainerStatus> + 'a {
        self.containers.iter().filter(move |c| c.name == name)
    }

    /// The newest instance.
    pub(crate) fn latest(&self, name: &str) -> Option<&ContainerStatus> {
        self.containers.iter().find(|c| c.name == name)
    }

    /// The newest ended instance before the newest one.
    pub(crate) fn previous(&self, name: &str) -> Option<&ContainerStatus> {
        self.containers.iter().filter(|c| c.name == name).skip(1).find(|c| c.state == ContainerState::Exited)
    }

    pub(crate) fn is_running(&self, name: &str) -> bool {
        self.instances(name).any(is_alive)
    }
}

/// Whether a process may be there. A container the runtime lost track of counts, so that it is stopped before another is started.
pub(crate) fn is_alive(c: &ContainerStatus) -> bool {
    matches!(c.state, ContainerState::Running | ContainerState::Unknown)
}

/// Something under way for a pod; two operations with one key never run at the same time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Busy {
    /// Volumes are being mounted or unmounted.
    Volumes,
    /// A sandbox is being made, stopped or removed.
    Sandbox,
    /// A container of this name is being started.
    Start(String),
    /// The preStop hook of a container runs that is not being stopped yet.
    PreStop(ContainerId),
    /// A container is being stopped.
    Stop(ContainerId),
    /// Running containers get other resources.
    Resize,
    /// A container is being removed.
    Remove(ContainerId),
    /// The pod is being deleted from the API.
    Delete,
}

/// Whether the pod's volumes are there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Volumes {
    #[default]
    Unknown,
    Mounted,
    Unmounted,
}

/// Why a container that should run does not, and when it is tried again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    /// `ErrImagePull`, `CreateContainerConfigError`, ...
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    /// When to try again.
    pub(crate) until: Timestamp,
    /// What it is called once the first moment has passed (`ImagePullBackOff`), with its message and from when.
    pub(crate) later: Option<(Timestamp, &'static str, String)>,
}

impl Problem {
    /// Reason and message at `now`.
    pub(crate) fn shown(&self, now: Timestamp) -> (&'static str, &str) {
        match &self.later {
            Some((from, reason, message)) if now >= *from => (reason, message),
            _ => (self.reason, &self.message),
        }
    }
}

/// What the probes of a running container found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Health {
    /// The start-up probe has succeeded (or there is none) and the postStart hook is done.
    pub(crate) started: bool,
    /// The readiness probe succeeds (or there is none).
    pub(crate) ready: bool,
    /// The readiness probe has given a verdict.
    pub(crate) probed: bool,
    /// The liveness or start-up probe failed: why the container must be restarted, with the grace period for that.
    pub(crate) restart: Option<(String, Option<i64>)>,
}

/// The reason of a pod that was evicted, or rejected under node pressure.
pub(crate) const EVICTED: &str = "Evicted";

/// Why the node ends a pod for good.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ending {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    /// Seconds that it has, if not its own grace period.
    pub(crate) grace: Option<i64>,
    /// Whether the pod did nothing wrong: then it has the condition `DisruptionTarget`.
    pub(crate) disrupts: bool,
}

/// What a worker remembers between two looks at the runtime.
#[derive(Debug, Clone, Default)]
pub(crate) struct Memory {
    /// When the worker began.
    pub(crate) since: Option<Timestamp>,
    pub(crate) busy: BTreeSet<Busy>,
    pub(crate) volumes: Volumes,
    /// Crash back-off per container.
    pub(crate) crashes: BTreeMap<String, Backoff>,
    /// Start problems per container.
    pub(crate) problems: BTreeMap<String, Problem>,
    /// Image back-off per container.
    pub(crate) images: BTreeMap<String, Backoff>,
    pub(crate) health: VecMap<ContainerId, Health>,
    /// Until when each container that is being stopped may run.
    pub(crate) stopping: BTreeMap<ContainerId, Timestamp>,
    /// Restart counts that the API server knows, for containers that the runtime has forgotten.
    pub(crate) restarts: BTreeMap<String, u32>,
    /// No mount before this time.
    pub(crate) mount_retry: Option<Timestamp>,
    /// Back-off of sandboxes that had to be made again.
    pub(crate) sandboxes: Option<Backoff>,
    /// No sandbox before this time.
    pub(crate) sandbox_retry: Option<Timestamp>,
    /// Containers whose preStop hook was run before they were told to stop, and until when it may go on.
    pub(crate) hooked: BTreeMap<ContainerId, Timestamp>,
    /// Containers that were told to stop so that another instance takes their place, whatever the restart policy.
    pub(crate) replaced: BTreeSet<ContainerId>,
    /// The resources that running containers have.
    pub(crate) given: VecMap<ContainerId, ResourceRequirements>,
    /// Who containers run as, if the runtime says.
    pub(crate) users: VecMap<ContainerId, Option<ContainerUser>>,
    /// Whether the runtime has recursive read-only mounts; asked only for a pod that wants them if possible.
    pub(crate) is_recursive: Option<bool>,
    /// Why running containers could not get others.
    pub(crate) resize_error: Option<String>,
    /// Why a resize that the API server knows of has to wait.
    pub(crate) refusal: Option<Refusal>,
    /// Why the node ends this pod for good.
    pub(crate) ended: Option<Ending>,
    /// The pod is being stopped, so that no exit restarts all containers.
    pub(crate) is_over: bool,
    /// The pod-level resources that the pod's cgroup has.
    pub(crate) whole: Option<Box<ResourceRequirements>>,
    /// The health of each container's devices.
    pub(crate) devices: Vec<(String, Vec<ResourceStatus>)>,
    /// The API server drops the status fields of Kubernetes 1.36, which would be sent for ever.
    pub(crate) is_dropped: bool,
    /// Addresses of the last ready sandbox, kept while the pod stops.
    pub(crate) addresses: Vec<std::net::IpAddr>,
}

impl Memory {
    pub(crate) fn starting(&self, name: &str) -> bool {
        self.busy.contains(&Busy::Start(name.to_owned()))
    }

    pub(crate) fn touching(&self, c: &ContainerStatus) -> bool {
        let keys = [Busy::PreStop(c.id.clone()), Busy::Stop(c.id.clone()), Busy::Remove(c.id.clone())];
        self.starting(&c.name) || keys.iter().any(|key| self.busy.contains(key))
    }

    /// Forgets the containers that no longer exist.
    pub(crate) fn retain_containers(&mut self, exists: impl Fn(&ContainerId) -> bool) {
        self.stopping.retain(|id, _| exists(id));
        self.hooked.retain(|id, _| exists(id));
        self.replaced.retain(&exists);
        self.given.retain(|id, _| exists(id));
        self.users.retain(|id, _| exists(id));
    }

    /// Whether containers come or go. A hook or a resize that hangs keeps nothing of a pod whose containers have ended.
    pub(crate) fn any_container_op(&self) -> bool {
        self.busy.iter().any(|b| matches!(b, Busy::Start(_) | Busy::Stop(_) | Busy::Remove(_)))
    }

    pub(crate) fn is_started(&self, id: &ContainerId) -> bool {
        self.health.get(id).is_some_and(|h| h.started)
    }

    pub(crate) fn sandbox_busy(&self) -> bool {
        self.busy.contains(&Busy::Sandbox)
    }

    /// Number of the next attempt for a container.
    pub(crate) fn next_attempt(&self, observed: &Observed, name: &str) -> u32 {
        let seen = observed.latest(name).map(|c| c.attempt + 1);
        let told = self.restarts.get(name).map(|n| n + 1);
        seen.max(told).unwrap_or(0)
    }
}
