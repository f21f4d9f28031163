//! Starts one container: pulls the image, resolves the environment and mounts, creates and starts the
//! container, and runs its postStart hook.

use std::{mem::DropGuard, time::Duration};

use futures::FutureExt;
use kube_node_host::kernel;

use super::{
    AppliedResources, PodSnapshot, claims, hooks,
    mounts::{self, ImageVolumeRefs},
    pull, resize,
    stop::{self, PreStop},
};
use crate::{
    Error, Result,
    config::PodFilesMode,
    container::env::{self, EnvVarSources},
    host::blocking::blocking,
    pod::{
        byte_budget::ByteBudget,
        config::{ContainerConfigInputs, container_config},
        isolation::{check_container, check_runtime_enforces, check_selinux, user_field},
        mirror::is_static,
        names,
        plan::termination_grace_seconds,
        security::SeccompSettings,
        spec::{PodContainer, pod_ref},
        start_failure::{ContainerStartError, StartFailureReason},
        stop_record::StopRecord,
        uid::uid_of,
    },
    resources::{cgroups::unenforced_limits, container_manager::check_runtime_support},
    seam::{ContainerConfig, ContainerId, ImageStatus, Mount},
    state::{events::Level, pod_data::PodData},
    storage::volumes::{HostsFileInputs, PodDirs, container_devices, container_mounts, propagation_warning},
};

/// The number of copies of a container's environment and arguments that the kubelet and its runtime make.
const CONFIG_COPIES: usize = 4;

/// Starts an instance of a container. If cancelled, this leaves at most a created container, which the next
/// pod sync removes.
pub(super) async fn start(
    snapshot: &PodSnapshot,
    name: &str,
    attempt: u32,
) -> Result<AppliedResources, ContainerStartError> {
    let context = &snapshot.context;
    let Some(container) = snapshot.container(name) else {
        let message = format!("container {name} is not in the pod's spec");
        return Err(ContainerStartError::new(StartFailureReason::Create, message));
    };

    let (image, volume_images) = match pull_images(snapshot, container).await {
        Ok(images) => images,
        Err(error) => {
            // The pull has already recorded an event with the details.
            snapshot.container_event(
                name,
                Level::Warning,
                "Failed",
                format!("Error: {}", error.reason.as_str()),
            );
            return Err(error);
        }
    };

    // The configuration is charged to the pod until the runtime has it. The guard also releases the charge if a
    // step fails or the start is aborted.
    let charge = DropGuard::new(PodData::Start(name.to_owned()), |data| {
        context.limiter.release(uid_of(&snapshot.pod), &data);
    });
    let config = build_config(snapshot, container, attempt, image)
        .await
        .map_err(|error| report_failure(snapshot, name, StartFailureReason::CreateConfig, &error))?;
    let id = create(snapshot, container, config, &volume_images)
        .await
        .map_err(|error| report_failure(snapshot, name, StartFailureReason::Create, &error))?;
    drop(charge);
    snapshot.container_event(name, Level::Normal, "Created", "Container created".to_owned());

    let started =
        context.metrics.instrument_operation("start_container", context.runtime.start_container(&id));
    started.await.map_err(|error| report_failure(snapshot, name, StartFailureReason::Run, &error))?;
    snapshot.container_event(name, Level::Normal, "Started", "Container started".to_owned());

    if let Err(error) = hooks::post_start(snapshot, &id, container).await {
        stop_after_failed_hook(snapshot, &id, name).await;
        return Err(ContainerStartError::new(StartFailureReason::PostStartHook, error.to_string()));
    }
    Ok(AppliedResources { id, resources: container.spec.resources.clone().unwrap_or_default() })
}

/// Ensures that the container's own image and those of its image volumes are present.
async fn pull_images(
    snapshot: &PodSnapshot,
    container: &PodContainer,
) -> Result<(ImageStatus, ImageVolumeRefs), ContainerStartError> {
    let reference = container.spec.image.as_deref().unwrap_or_default();
    let policy = container.spec.image_pull_policy.as_deref();
    let image = pull::ensure_image(snapshot, container.name(), reference, policy).await?;
    let volume_images = mounts::pull_images(snapshot, container).await?;
    Ok((image, volume_images))
}

/// Records the event for a step that has failed, and returns the error for the container's status.
fn report_failure(
    snapshot: &PodSnapshot,
    name: &str,
    reason: StartFailureReason,
    error: &Error,
) -> ContainerStartError {
    snapshot.container_event(name, Level::Warning, "Failed", format!("Error: {error}"));
    ContainerStartError::new(reason, error.to_string())
}

async fn stop_after_failed_hook(snapshot: &PodSnapshot, id: &ContainerId, name: &str) {
    let grace_seconds = termination_grace_seconds(&snapshot.pod);
    let grace = Duration::from_secs(u64::try_from(grace_seconds).unwrap_or_default());
    let pre_stop = PreStop::Run { message: "FailedPostStartHook".to_owned() };

    // The container's status reports the hook's error, so this one is only logged.
    if let Err(error) = stop::stop(snapshot, id, name, grace, pre_stop).await {
        let pod = pod_ref(&snapshot.pod);
        tracing::debug!(%pod, %id, %error, "failed to stop a container whose postStart hook failed");
    }
}

/// Creates the container, if the runtime supports everything in its configuration.
async fn create(
    snapshot: &PodSnapshot,
    container: &PodContainer,
    mut config: ContainerConfig,
    volume_images: &ImageVolumeRefs,
) -> Result<ContainerId> {
    let Some(sandbox) = &snapshot.sandbox else {
        return Err(Error::Unavailable { what: "sandbox", reason: "it is gone".to_owned() });
    };
    let sandbox_config = snapshot.sandbox_config(sandbox.attempt).await?;

    let runtime = &snapshot.context.runtime;
    let capabilities = &runtime.capabilities(&sandbox_config.runtime_handler).await?;
    check_container(&snapshot.pod, container, &config.linux.security, capabilities)?;
    check_selinux(&config.linux.security, capabilities, kernel::has_selinux)?;
    check_runtime_support(&config.linux.resources, capabilities)?;
    check_runtime_enforces(&config.linux, user_field(&snapshot.pod, container), capabilities)?;
    mounts::adapt_to_runtime(&mut config.mounts, &container.spec, volume_images, capabilities)?;
    if capabilities.cgroups.is_some() {
        warn_of_unenforced_limits(snapshot, &config).await?;
    }

    if config.attempt > 0 {
        resize::before_restart(snapshot).await;
    }
    let created = runtime.create_container(&sandbox.id, &config, &sandbox_config);
    snapshot.context.metrics.instrument_operation("create_container", created).await
}

async fn warn_of_unenforced_limits(snapshot: &PodSnapshot, config: &ContainerConfig) -> Result<()> {
    let resources = config.linux.resources.clone();
    if let Some(message) = blocking(move || Ok(unenforced_limits(&resources))).await? {
        snapshot.container_event(&config.name, Level::Warning, "LimitNotEnforced", message);
    }
    Ok(())
}

/// Builds the runtime's configuration for a container.
async fn build_config(
    snapshot: &PodSnapshot,
    container: &PodContainer,
    attempt: u32,
    image: ImageStatus,
) -> Result<ContainerConfig> {
    let context = &snapshot.context;
    let manager = &context.container_manager;

    // The environment is charged at once, because it stays in memory during the calls that follow.
    let mut budget = env::budget(context.limiter.operation_limit());
    let own_envs = resolve_environment(snapshot, container, &mut budget).await?;
    charge_config(snapshot, container, &budget)?;

    let devices = Box::pin(context.devices.prepare_container_start(&snapshot.pod, container.name())).await?;
    let envs = devices.environment(own_envs);
    let mounts = resolve_mounts(snapshot, container, attempt, &envs).await?;

    // An ephemeral container may name another container whose namespaces it joins.
    let target = container.target.as_ref().and_then(|name| snapshot.running_id(name));
    let inputs = ContainerConfigInputs {
        attempt,
        image,
        envs,
        mounts,
        target: target.map(|id| id.0.clone()),
        memory_capacity: manager.capacity.memory_bytes,
        seccomp: SeccompSettings {
            profile_dir: context.config.root_dir.join("seccomp"),
            use_runtime_default: context.config.seccomp_default,
        },
        has_log_dir: !context.log_dir().is_empty(),
    };
    let mut config = container_config(&snapshot.pod, container, inputs, &mut budget)?;
    charge_config(snapshot, container, &budget)?;

    config.linux.security.supplemental_groups.extend(&snapshot.mounted.gids);
    add_annotations(snapshot, container, &mut config);
    if context.config.files == PodFilesMode::Write {
        config.devices = container_devices(&container.spec, &snapshot.mounted)?;
    }

    config.linux.resources = manager.container_resources(&snapshot.pod, &container.spec).await?;
    Box::pin(manager.pin_container(&snapshot.pod, container.name(), &mut config.linux.resources)).await?;
    devices.apply(&mut config);
    claims::add_cdi_devices(snapshot, container, &mut config).await?;
    Ok(config)
}

/// Charges the pod for the part of `budget` that the container's configuration has used so far.
fn charge_config(snapshot: &PodSnapshot, container: &PodContainer, budget: &ByteBudget) -> Result<()> {
    let data = PodData::Start(container.name().to_owned());
    snapshot.context.limiter.charge(&snapshot.pod, data, budget.used() * CONFIG_COPIES)
}

/// Stores in the container's annotations the state that has to outlive this kubelet process.
fn add_annotations(snapshot: &PodSnapshot, container: &PodContainer, config: &mut ContainerConfig) {
    let stop_record = StopRecord::new(&snapshot.pod, container, snapshot.ips().first().copied());
    if let Some(value) = stop_record.to_annotation() {
        config.annotations.insert(names::STOP_RECORD.to_owned(), value);
    }
    if snapshot.round > 0 {
        config.annotations.insert(names::RESTART_ALL_ROUND.to_owned(), snapshot.round.to_string());
    }
}

/// Fetches everything that a container's environment variables refer to, and resolves them.
async fn resolve_environment(
    snapshot: &PodSnapshot,
    container: &PodContainer,
    budget: &mut ByteBudget,
) -> Result<Vec<(String, String)>> {
    let context = &snapshot.context;
    let namespace = pod_ref(&snapshot.pod).namespace;
    let mut sources =
        EnvVarSources { fields: context.downward_api(snapshot.ips()), ..EnvVarSources::default() };

    // A static pod must not wait for Services, because the API server may depend on that pod.
    let services = context.objects.services(&namespace);
    sources.services =
        if is_static(&snapshot.pod) { services.now_or_never().unwrap_or_default() } else { services.await };

    sources.objects =
        context.objects.fetch(&namespace, env::references(&container.spec), &context.limiter).await?;

    if context.config.files == PodFilesMode::Write {
        let mounted = snapshot.mounted.clone();
        let spec = container.spec.clone();
        sources.files = Some(blocking(move || env::file::read_all(&spec, &mounted)).await?);
    }

    env::resolve(&snapshot.pod, &container.spec, &sources, budget)
}

/// Prepares the host paths that a container mounts. A simulated container has none.
async fn resolve_mounts(
    snapshot: &PodSnapshot,
    container: &PodContainer,
    attempt: u32,
    envs: &[(String, String)],
) -> Result<Vec<Mount>> {
    let config = &snapshot.context.config;
    if config.files == PodFilesMode::Skip {
        return Ok(Vec::new());
    }

    // The files are accessed on another thread, which needs its own copies.
    let dirs = PodDirs::new(&config.root_dir, uid_of(&snapshot.pod));
    let pod = snapshot.pod.clone();
    let mounted = snapshot.mounted.clone();
    let envs = envs.to_vec();
    let container = container.spec.clone();
    let ips = snapshot.ips();
    let domain = config.cluster_domain.clone();
    let resolved = blocking(move || {
        let hosts = HostsFileInputs { ips: &ips, cluster_domain: &domain };
        let mounts = container_mounts(&pod, &container, attempt, &mounted, &dirs, hosts, &envs)?;
        let warnings: Vec<String> = mounts.iter().filter_map(propagation_warning).collect();
        Ok((mounts, warnings))
    });

    let (mounts, warnings) = resolved.await?;
    for warning in warnings {
        snapshot.warn("MountPropagationUnavailable", warning);
    }
    Ok(mounts)
}
