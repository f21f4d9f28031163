//! Starting one container: image, environment, mounts, create, start, postStart.

use futures::FutureExt;
use k8s_openapi::api::core::v1::ResourceRequirements;
use kube_node_host::kernel;

use super::{claims, hooks, mounts, ops::Subject, pull, resize};
use crate::config::{Config, Files};
use crate::env::EnvContext;
use crate::events::Level;
use crate::objects::Reference;
use crate::pod::config::{ContainerInputs, container_config};
use crate::pod::isolation::{check_container, check_selinux};
use crate::pod::mirror::is_static;
use crate::pod::names;
use crate::pod::security::SeccompRules;
use crate::pod::spec::{PodContainer, pod_ref};
use crate::seam::{ContainerConfig, ContainerId, ImageStatus, Mount};
use crate::volumes::{PodDirs, blocking, container_devices, container_mounts};
use crate::{Error, env};

/// Why a container was not started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StartError {
    /// The word in the container's status.
    pub(super) reason: &'static str,
    pub(super) message: String,
    /// The image, when that is the trouble.
    pub(super) image: Option<String>,
    /// Whether the node does not have that image.
    pub(super) is_absent: bool,
}

impl StartError {
    pub(super) fn new(reason: &'static str, message: String) -> Self {
        Self { reason, message, image: None, is_absent: false }
    }

    pub(super) fn image(reason: &'static str, message: String, image: &str) -> Self {
        Self { reason, message, image: Some(image.to_owned()), is_absent: false }
    }
}

/// Starts an instance of a container. When this is cancelled, at most a created container is left, which the next plan removes.
pub(super) async fn start(
    subject: &Subject,
    name: &str,
    attempt: u32,
) -> Result<(ContainerId, ResourceRequirements), StartError> {
    let gone =
        || StartError::new("CreateContainerError", format!("container {name} is not in the pod's spec"));
    let container = subject.container(name).ok_or_else(gone)?;
    let say =
        |level, reason, message| subject.context.events.pod(&subject.pod, Some(name), level, reason, message);
    let failed = |reason: &'static str, error: Error| {
        say(Level::Warning, "Failed", format!("Error: {error}"));
        StartError::new(reason, error.to_string())
    };
    let pulled = async {
        Ok::<_, StartError>((
            pull::ensure(subject, container).await?,
            mounts::pull_images(subject, container).await?,
        ))
    };
    let (image, images) = match pulled.await {
        Ok(pulled) => pulled,
        Err(error) => {
            say(Level::Warning, "Failed", format!("Error: {}", error.reason));
            return Err(error);
        }
    };
    let config = configure(subject, container, attempt, image).await;
    let config = config.map_err(|e| failed("CreateContainerConfigError", e))?;
    let id =
        create(subject, container, config, &images).await.map_err(|e| failed("CreateContainerError", e))?;
    say(Level::Normal, "Created", "Container created".to_owned());
    let runtime = &subject.context.runtime;
    let started = subject.context.metrics.operation("start_container", runtime.start_container(&id));
    started.await.map_err(|e| failed("RunContainerError", e))?;
    say(Level::Normal, "Started", "Container started".to_owned());
    if let Err(error) = hooks::post_start(subject, &id, container).await {
        let grace = subject.pod.spec.as_ref().and_then(|s| s.termination_grace_period_seconds).unwrap_or(30);
        let grace = std::time::Duration::from_secs(u64::try_from(grace).unwrap_or_default());
        say(Level::Normal, "Killing", "FailedPostStartHook".to_owned());
        let _ = runtime.stop_container(&id, grace, None).await;
        return Err(StartError::new("PostStartHookError", error.to_string()));
    }
    Ok((id, container.spec.resources.clone().unwrap_or_default()))
}

async fn create(
    subject: &Subject,
    container: &PodContainer,
    mut config: ContainerConfig,
    images: &mounts::Images,
) -> Result<ContainerId, Error> {
    let sandbox = subject.sandbox.as_ref();
    let sandbox = sandbox.ok_or(Error::Unavailable { what: "sandbox", reason: "it is gone".to_owned() })?;
    let sandbox_config = subject.sandbox_config(sandbox.attempt).await?;
    let runtime = &subject.context.runtime;
    let given = runtime.isolation(&sandbox_config.runtime_handler).await?;
    check_container(&subject.pod, container, &config.linux.security, given)?;
    check_selinux(&config.linux.security, given, kernel::has_selinux)?;
    mounts::fit(&mut config.mounts, &container.spec, images, given)?;
    if config.attempt > 0 {
        resize::before_restart(subject).await;
    }
    let created = runtime.create_container(&sandbox.id, &config, &sandbox_config);
    subject.context.metrics.operation("create_container", created).await
}

async fn configure(
    subject: &Subject,
    container: &PodContainer,
    attempt: u32,
    image: ImageStatus,
) -> Result<ContainerConfig, Error> {
    let envs = environment(subject, container).await?;
    let mounts = mounts(subject, container, attempt, &envs).await?;
    let target = container
        .target
        .as_ref()
        .and_then(|name| subject.running.iter().find(|(n, _)| n == name).map(|(_, id)| id.0.clone()));
    let memory_capacity = subject.context.capacity.memory_bytes;
    let Config { root_dir, seccomp_default, .. } = &*subject.context.config;
    let seccomp = SeccompRules { folder: root_dir.join("seccomp"), by_default: *seccomp_default };
    let inputs = ContainerInputs { attempt, image, envs, mounts, target, memory_capacity, seccomp };
    let mut config = container_config(&subject.pod, container, inputs)?;
    if subject.round > 0 {
        config.annotations.insert(names::ROUND.to_owned(), subject.round.to_string());
    }
    if subject.context.config.files == Files::Write {
        config.devices = container_devices(&container.spec, &subject.mounted)?;
        config.linux.resources.unified = subject.context.unified(&subject.pod, &container.spec).await?;
    }
    let uid = pod_ref(&subject.pod).uid;
    let granted = subject.context.devices.granted(&uid, container.name()).await?;
    granted.iter().for_each(|grant| grant.apply(&mut config));
    claims::grant(subject, container, &mut config).await?;
    Ok(config)
}

async fn environment(subject: &Subject, container: &PodContainer) -> Result<Vec<(String, String)>, Error> {
    let (context, namespace) = (&subject.context, pod_ref(&subject.pod).namespace);
    let mut env = EnvContext { fields: context.fields(subject.ips()), ..EnvContext::default() };
    let services = context.objects.services(&namespace);
    env.services = match is_static(&subject.pod) {
        // It may be what the API server is waiting for.
        true => services.now_or_never().unwrap_or_default(),
        false => services.await,
    };
    for reference in env::references(&container.spec) {
        match reference {
            Reference::ConfigMap(name) => {
                let found = context.objects.config_map(&namespace, &name).await?;
                env.config_maps.insert(name, found);
            }
            Reference::Secret(name) => {
                let found = context.objects.secret(&namespace, &name).await?;
                env.secrets.insert(name, found);
            }
            Reference::TrustBundles => {}
        }
    }
    if context.config.files == Files::Write {
        let (mounted, spec) = (subject.mounted.clone(), container.spec.clone());
        env.files = Some(blocking(move || env::file::read_all(&spec, &mounted)).await?);
    }
    env::resolve(&subject.pod, &container.spec, &env)
}

async fn mounts(
    subject: &Subject,
    container: &PodContainer,
    attempt: u32,
    envs: &[(String, String)],
) -> Result<Vec<Mount>, Error> {
    if subject.context.config.files == Files::Skip {
        return Ok(Vec::new());
    }
    let dirs = PodDirs::new(&subject.context.config.root_dir, &pod_ref(&subject.pod).uid);
    let (pod, mounted, envs) = (subject.pod.clone(), subject.mounted.clone(), envs.to_vec());
    let (container, ips) = (container.spec.clone(), subject.ips());
    let domain = subject.context.config.cluster_domain.clone();
    blocking(move || container_mounts(&pod, &container, attempt, &mounted, &dirs, (&ips, &domain), &envs))
        .await
}
