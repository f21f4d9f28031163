//! Operations that a worker has under way, each its own task, and how they end.

use std::{sync::Arc, time::Duration};

use k8s_openapi::api::{
    core::v1::{Pod, ResourceRequirements},
    node::v1::RuntimeClass,
};
use kube::Api;

use super::{Context, claims, hooks, report, resize, start};
use crate::{
    Error, Result, container_files,
    events::Level,
    metrics::Metric,
    pod::{
        config::sandbox_config,
        isolation::check_pod,
        names,
        observed::Busy,
        plan::Action,
        resize::{Whole, whole},
        security::has_own_users,
        spec::{PodContainer, pod_ref},
    },
    seam::{ContainerId, SandboxConfig, SandboxId, SandboxStatus},
    volumes::Mounted,
};

/// How an operation ended.
#[derive(Debug)]
pub(super) enum Outcome {
    Mounted(Result<Mounted>),
    Unmounted(Result<()>),
    /// A sandbox was made, or not.
    Made(Result<()>),
    /// One was stopped or removed.
    Sandbox(Result<()>),
    /// A container was started with these resources, or not.
    Started(String, Result<(ContainerId, ResourceRequirements), start::StartError>),
    /// A preStop hook is over.
    Hooked,
    /// These containers have got other resources; then what the pod has as a whole, or why not all have.
    Resized(Vec<(ContainerId, ResourceRequirements)>, Result<Whole>),
    Stopped(ContainerId, Result<()>),
    Removed(ContainerId, Result<()>),
    Deleted(Result<()>),
    /// A status was sent; the text of the pod as it is then.
    Reported(Result<String>),
}

/// What operations know of the pod at the time they begin.
#[derive(Clone)]
pub(super) struct Subject {
    pub(super) context: Arc<Context>,
    pub(super) pod: Arc<Pod>,
    pub(super) containers: Arc<Vec<PodContainer>>,
    pub(super) sandbox: Option<SandboxStatus>,
    pub(super) mounted: Arc<Mounted>,
    /// Ids of the running containers by name, for ephemeral containers' targets.
    pub(super) running: Arc<Vec<(String, ContainerId)>>,
    /// The round that new containers belong to, see [`crate::pod::restart_all`].
    pub(super) round: u32,
    pub(super) is_evicted: bool,
    /// The pod with the resources that its running containers have, while a resize is not through.
    pub(super) as_running: Option<Arc<Pod>>,
}

impl Subject {
    pub(super) async fn sandbox_config(&self, attempt: u32) -> Result<SandboxConfig> {
        let context = &self.context;
        let runtime_handler = self.runtime_handler(attempt).await?;
        let dns = crate::dns::pod_dns(&self.pod, &context.config, &context.host_dns(&self.pod));
        let mut config =
            sandbox_config(&self.pod, attempt, context.log_dir(), dns, &context.config.cluster_domain);
        if !runtime_handler.is_empty() {
            config.annotations.insert(names::RUNTIME_HANDLER.to_owned(), runtime_handler.clone());
        }
        config.linux.cgroup_parent = context.config.cgroup(&config.linux.cgroup_parent);
        config.linux.resources = context.pod_resources(&self.pod);
        config.linux.user_namespace = self.mounted.users;
        if has_own_users(&self.pod) && self.mounted.users.is_none() {
            return Err(Error::Unavailable {
                what: "user namespace",
                reason: "the pod has no UID/GID range yet".to_owned(),
            });
        }
        let root = context.config.root_dir.to_string_lossy().into_owned();
        config.annotations.insert(names::AGENT_ROOT.to_owned(), root);
        Ok(SandboxConfig { runtime_handler, ..config })
    }

    /// What the pod's RuntimeClass calls the runtime to use; empty without one. A sandbox keeps the one that it was made by, so that its containers
    /// start again when the class has gone.
    async fn runtime_handler(&self, attempt: u32) -> Result<String> {
        let class = self.pod.spec.as_ref().and_then(|spec| spec.runtime_class_name.as_deref());
        let Some(name) = class.filter(|name| !name.is_empty()) else { return Ok(String::new()) };
        let made = self.sandbox.as_ref().filter(|sandbox| sandbox.attempt == attempt);
        if let Some(handler) = made.and_then(|sandbox| sandbox.annotations.get(names::RUNTIME_HANDLER)) {
            return Ok(handler.clone());
        }
        let api: Api<RuntimeClass> = Api::all(self.context.client.clone());
        let found = api.get_opt(name).await?;
        found.map(|class| class.handler).ok_or_else(|| Error::not_found("runtimeclass.node.k8s.io", name))
    }

    pub(super) fn container(&self, name: &str) -> Option<&PodContainer> {
        self.containers.iter().find(|c| c.name() == name)
    }

    /// The pod's addresses: the sandbox's, or the node's for pods with the host's network.
    pub(super) fn ips(&self) -> Vec<std::net::IpAddr> {
        match crate::pod::spec::host_network(&self.pod) {
            true => self.context.facts.node_ips.clone(),
            false => self.sandbox.as_ref().map(|s| s.ips.clone()).unwrap_or_default(),
        }
    }

    pub(super) fn warn(&self, reason: &'static str, message: String) {
        self.context.events.pod(&self.pod, None, Level::Warning, reason, message);
    }
}

/// The key under which an action is under way.
pub(super) fn key(action: &Action) -> Option<Busy> {
    Some(match action {
        Action::Mount | Action::Unmount => Busy::Volumes,
        Action::RunSandbox { .. } | Action::StopSandbox(_) | Action::RemoveSandbox(_) => Busy::Sandbox,
        Action::Start { name, .. } => Busy::Start(name.clone()),
        Action::PreStop { id, .. } => Busy::PreStop(id.clone()),
        Action::Stop { id, .. } => Busy::Stop(id.clone()),
        Action::Resize(_) => Busy::Resize,
        Action::RemoveContainer(id) => Busy::Remove(id.clone()),
        Action::DeletePod => Busy::Delete,
        Action::Forget => return None,
    })
}

/// Carries an action out.
pub(super) async fn perform(subject: Subject, action: Action) -> Outcome {
    let (runtime, metrics) = (subject.context.runtime.clone(), subject.context.metrics.clone());
    match action {
        Action::Mount => Outcome::Mounted(mount(&subject).await),
        Action::Unmount | Action::Forget => Outcome::Unmounted(unmount(&subject).await),
        Action::RunSandbox { attempt } => Outcome::Made(run_sandbox(&subject, attempt).await),
        Action::StopSandbox(id) => {
            Outcome::Sandbox(metrics.operation("stop_podsandbox", runtime.stop_sandbox(&id)).await)
        }
        Action::RemoveSandbox(id) => Outcome::Sandbox(remove_sandbox(&subject, &id).await),
        Action::Start { name, attempt } => {
            let result = start::start(&subject, &name, attempt).await;
            if result.is_err() && attempt == 0 {
                count_user_namespaced(&subject, Metric::UserNamespacedErrors);
            }
            Outcome::Started(name, result)
        }
        Action::PreStop { id, name, grace, message } => {
            pre_stop(&subject, &id, &name, grace, message).await;
            Outcome::Hooked
        }
        Action::Resize(changes) => {
            let (given, result) = resize::resize(&subject, &changes).await;
            Outcome::Resized(given, result.map(|()| whole(&subject.pod)))
        }
        Action::Stop { id, name, grace, message, hooks, .. } => {
            let result = stop(&subject, &id, &name, grace, message, hooks).await;
            Outcome::Stopped(id, result)
        }
        Action::RemoveContainer(id) => {
            let result = metrics.operation("remove_container", runtime.remove_container(&id)).await;
            Outcome::Removed(id, result)
        }
        Action::DeletePod => {
            claims::release(&subject).await;
            Outcome::Deleted(report::delete(&subject).await)
        }
    }
}

async fn mount(subject: &Subject) -> Result<Mounted> {
    let fields = subject.context.fields(subject.ips());
    // Before anything of the pod is on disk.
    let mounted = match subject.context.ledger.claim([pod_ref(&subject.pod).uid].into()).await {
        Ok(()) => subject.context.volumes.mount(&subject.pod, fields).await,
        Err(error) => Err(error),
    };
    let mut mounted = mounted.inspect_err(|error| subject.warn("FailedMount", error.to_string()))?;
    for (level, reason, message) in std::mem::take(&mut mounted.notices) {
        subject.context.events.pod(&subject.pod, None, level, reason, message);
    }
    Ok(mounted)
}

async fn unmount(subject: &Subject) -> Result<()> {
    let pod = pod_ref(&subject.pod);
    if subject.is_evicted {
        container_files::remove_logs(&subject.context.config, &pod).await;
    }
    let unmounted = subject.context.volumes.unmount(&pod.uid).await;
    unmounted
        .inspect_err(|error| subject.warn("FailedUnMount", format!("UnmountVolume.TearDown failed: {error}")))
}

async fn run_sandbox(subject: &Subject, attempt: u32) -> Result<()> {
    claims::prepare(subject).await?;
    if attempt > 0 {
        let text = "Pod sandbox changed, it will be killed and re-created.".to_owned();
        subject.context.events.pod(&subject.pod, None, Level::Normal, "SandboxChanged", text);
    }
    count_user_namespaced(subject, Metric::UserNamespaced);
    let made = make_sandbox(subject, attempt).await;
    if let Err(error) = &made {
        count_user_namespaced(subject, Metric::UserNamespacedErrors);
        subject.warn("FailedCreatePodSandBox", format!("Failed to create pod sandbox: {error}"));
    }
    made.map(|_| ())
}

fn count_user_namespaced(subject: &Subject, metric: Metric) {
    if has_own_users(&subject.pod) {
        subject.context.metrics.observe(metric, "", std::time::Duration::ZERO);
    }
}

async fn make_sandbox(subject: &Subject, attempt: u32) -> Result<SandboxId> {
    let runtime = &subject.context.runtime;
    let config = subject.sandbox_config(attempt).await?;
    check_pod(&subject.pod, &config.runtime_handler, runtime.isolation(&config.runtime_handler).await?)?;
    subject.context.metrics.operation("run_podsandbox", runtime.run_sandbox(&config)).await
}

/// Removes a sandbox that holds nothing of interest any more.
async fn remove_sandbox(subject: &Subject, id: &SandboxId) -> Result<()> {
    subject.context.metrics.operation("remove_podsandbox", subject.context.runtime.remove_sandbox(id)).await
}

/// Tells that a container is going to be stopped, and lets it prepare.
async fn pre_stop(subject: &Subject, id: &ContainerId, name: &str, grace: Duration, message: String) {
    subject.context.events.pod(&subject.pod, Some(name), Level::Normal, "Killing", message);
    if let Some(container) = subject.container(name) {
        hooks::pre_stop(subject, id, container, grace).await;
    }
}

async fn stop(
    subject: &Subject,
    id: &ContainerId,
    name: &str,
    grace: Duration,
    message: String,
    run_hooks: bool,
) -> Result<()> {
    let context = &subject.context;
    let began = tokio::time::Instant::now();
    let container = subject.container(name);
    if run_hooks {
        pre_stop(subject, id, name, grace, message).await;
    }
    // The process gets a moment even when the hook used up the time.
    let least = if grace.is_zero() { grace } else { Duration::from_secs(2).min(grace) };
    let left = grace.saturating_sub(began.elapsed()).max(least);
    let signal = container.and_then(|c| c.spec.lifecycle.as_ref()).and_then(|l| l.stop_signal.clone());
    match context
        .metrics
        .operation("stop_container", context.runtime.stop_container(id, left, signal.as_deref()))
        .await
    {
        Err(Error::NotFound { .. }) => Ok(()),
        other => other,
    }
}

/// Sends a status.
pub(super) async fn send_status(subject: Subject, change: serde_json::Value, is_over: bool) -> Outcome {
    if is_over && subject.running.is_empty() {
        claims::release(&subject).await;
    }
    Outcome::Reported(report::send(&subject, change).await)
}
