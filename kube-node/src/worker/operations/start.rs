//! Starts one container: pulls the image, resolves the environment and mounts, creates and starts the
//! container, and runs its postStart hook.

use std::mem::DropGuard;

use futures::FutureExt;
use k8s_openapi::api::core::v1::ResourceRequirements;
use kube_node_host::kernel;

use super::PodSnapshot;
use super::stop;
use super::{claims, hooks, mounts, pull, resize};
use crate::{
    Error,
    config::{Config, PodFilesMode},
    container::env::{self, EnvVarSources},
    host::blocking::blocking,
    pod::{
        byte_budget::ByteBudget,
        config::{ContainerConfigInputs, container_config},
        isolation::{check_container, check_restrictions, check_selinux, user_field},
        mirror::is_static,
        names,
        plan::termination_grace_seconds,
        security::SeccompSettings,
        spec::{PodContainer, pod_ref},
        start_failure::{ContainerStartError, StartFailureReason},
        stop_record::StopRecord,
    },
    resources::container_manager::check_runtime_support,
    seam::{ContainerConfig, ContainerId, ImageStatus, Mount},
    state::{events::Level, pod_data::PodData},
    storage::volumes::{PodDirs, container_devices, container_mounts, propagation_warning},
};

/// The number of copies of a container's environment and arguments that the kubelet and its runtime make.
const CONFIG_COPIES: usize = 4;

/// Starts an instance of a container. If cancelled, this leaves at most a created container, which the next
/// pod sync removes.
pub(super) async fn start(
    snapshot: &PodSnapshot,
    name: &str,
    attempt: u32,
) -> Result<(ContainerId, ResourceRequirements), ContainerStartError> {
    let not_in_spec = || {
        ContainerStartError::new(
            StartFailureReason::Create,
            format!("container {name} is not in the pod's spec"),
        )
    };
    let container = snapshot.container(name).ok_or_else(not_in_spec)?;

    let emit = |level, reason, message| {
        snapshot.context.events.pod(&snapshot.pod, Some(name), level, reason, message)
    };
    let failed = |reason: StartFailureReason, error: Error| {
        emit(Level::Warning, "Failed", format!("Error: {error}"));
        ContainerStartError::new(reason, error.to_string())
    };

    let pulled = async {
        Ok::<_, ContainerStartError>((
            pull::ensure_image(snapshot, container).await?,
            mounts::pull_images(snapshot, container).await?,
        ))
    };
    let (image, images) = match pulled.await {
        Ok(pulled) => pulled,
        Err(error) => {
            emit(Level::Warning, "Failed", format!("Error: {}", error.reason.as_str()));
            return Err(error);
        }
    };

    let charge = DropGuard::new(PodData::Start(name.to_owned()), |data| {
        snapshot.context.limiter.release(&pod_ref(&snapshot.pod).uid, &data);
    });
    let config = build_config(snapshot, container, attempt, image).await;
    let config = config.map_err(|e| failed(StartFailureReason::CreateConfig, e))?;
    let id = create(snapshot, container, config, &images)
        .await
        .map_err(|e| failed(StartFailureReason::Create, e))?;
    drop(charge);
    emit(Level::Normal, "Created", "Container created".to_owned());

    let runtime = &snapshot.context.runtime;
    let started =
        snapshot.context.metrics.instrument_operation("start_container", runtime.start_container(&id));
    started.await.map_err(|e| failed(StartFailureReason::Run, e))?;
    emit(Level::Normal, "Started", "Container started".to_owned());

    if let Err(error) = hooks::post_start(snapshot, &id, container).await {
        let grace = termination_grace_seconds(&snapshot.pod);
        let grace = std::time::Duration::from_secs(u64::try_from(grace).unwrap_or_default());
        let _ = stop::stop(snapshot, &id, name, grace, "FailedPostStartHook".to_owned(), true).await;
        return Err(ContainerStartError::new(StartFailureReason::PostStartHook, error.to_string()));
    }

    Ok((id, container.spec.resources.clone().unwrap_or_default()))
}

async fn create(
    snapshot: &PodSnapshot,
    container: &PodContainer,
    mut config: ContainerConfig,
    images: &mounts::ImageVolumeRefs,
) -> Result<ContainerId, Error> {
    let sandbox = snapshot.sandbox.as_ref();
    let sandbox = sandbox.ok_or(Error::Unavailable { what: "sandbox", reason: "it is gone".to_owned() })?;
    let sandbox_config = snapshot.sandbox_config(sandbox.attempt).await?;

    let runtime = &snapshot.context.runtime;
    let capabilities = &runtime.capabilities(&sandbox_config.runtime_handler).await?;
    check_container(&snapshot.pod, container, &config.linux.security, capabilities)?;
    check_selinux(&config.linux.security, capabilities, kernel::has_selinux)?;
    check_runtime_support(&config.linux.resources, capabilities)?;
    check_restrictions(&config.linux, user_field(&snapshot.pod, container), capabilities)?;
    mounts::adapt_to_runtime(&mut config.mounts, &container.spec, images, capabilities)?;
    if capabilities.cgroups.is_some() {
        warn_of_unenforced_limits(snapshot, &config).await?;
    }

    if config.attempt > 0 {
        resize::before_restart(snapshot).await;
    }
    let created = runtime.create_container(&sandbox.id, &config, &sandbox_config);
    snapshot.context.metrics.instrument_operation("create_container", created).await
}

async fn warn_of_unenforced_limits(snapshot: &PodSnapshot, config: &ContainerConfig) -> Result<(), Error> {
    let resources = config.linux.resources.clone();
    if let Some(message) =
        blocking(move || Ok(crate::resources::cgroups::unenforced_limits(&resources))).await?
    {
        let events = &snapshot.context.events;
        events.pod(&snapshot.pod, Some(&config.name), Level::Warning, "LimitNotEnforced", message);
    }
    Ok(())
}

async fn build_config(
    snapshot: &PodSnapshot,
    container: &PodContainer,
    attempt: u32,
    image: ImageStatus,
) -> Result<ContainerConfig, Error> {
    let limiter = &snapshot.context.limiter;
    let charge = |budget: &ByteBudget| {
        limiter.charge(
            &snapshot.pod,
            PodData::Start(container.name().to_owned()),
            budget.used() * CONFIG_COPIES,
        )
    };
    let mut budget = env::budget(limiter.operation_limit());
    let own_envs = environment(snapshot, container, &mut budget).await?;
    charge(&budget)?;

    let devices =
        Box::pin(snapshot.context.devices.prepare_container_start(&snapshot.pod, container.name())).await?;
    let envs = devices.environment(own_envs);
    let mounts = mounts(snapshot, container, attempt, &envs).await?;

    let target = container
        .target
        .as_ref()
        .and_then(|name| snapshot.running.iter().find(|(n, _)| n == name).map(|(_, id)| id.0.clone()));
    let memory_capacity = snapshot.context.container_manager.capacity.memory_bytes;
    let Config { root_dir, log_dir, seccomp_default, .. } = &*snapshot.context.config;
    let seccomp =
        SeccompSettings { profile_dir: root_dir.join("seccomp"), use_runtime_default: *seccomp_default };
    let has_log_dir = !log_dir.as_os_str().is_empty();
    let inputs =
        ContainerConfigInputs { attempt, image, envs, mounts, target, memory_capacity, seccomp, has_log_dir };
    let mut config = container_config(&snapshot.pod, container, inputs, &mut budget)?;
    charge(&budget)?;
    config.linux.security.supplemental_groups.extend(&snapshot.mounted.gids);

    let stop_record = StopRecord::new(&snapshot.pod, container, snapshot.ips().first().copied());
    if let Some(value) = stop_record.to_annotation() {
        config.annotations.insert(names::STOP_RECORD.to_owned(), value);
    }
    if snapshot.round > 0 {
        config.annotations.insert(names::RESTART_ALL_ROUND.to_owned(), snapshot.round.to_string());
    }
    if snapshot.context.config.files == PodFilesMode::Write {
        config.devices = container_devices(&container.spec, &snapshot.mounted)?;
    }

    let manager = &snapshot.context.container_manager;
    config.linux.resources = manager.container_resources(&snapshot.pod, &container.spec).await?;
    Box::pin(manager.pin_container(&snapshot.pod, container.name(), &mut config.linux.resources)).await?;
    devices.apply(&mut config);
    claims::add_cdi_devices(snapshot, container, &mut config).await?;
    Ok(config)
}

async fn environment(
    snapshot: &PodSnapshot,
    container: &PodContainer,
    budget: &mut ByteBudget,
) -> Result<Vec<(String, String)>, Error> {
    let context = &snapshot.context;
    let namespace = pod_ref(&snapshot.pod).namespace;
    let mut env = EnvVarSources { fields: context.fields(snapshot.ips()), ..EnvVarSources::default() };

    let services = context.objects.services(&namespace);
    env.services = match is_static(&snapshot.pod) {
        // A static pod must not wait for Services, because the API server may depend on that pod.
        true => services.now_or_never().unwrap_or_default(),
        false => services.await,
    };

    env.objects =
        context.objects.fetch(&namespace, env::references(&container.spec), &context.limiter).await?;

    if context.config.files == PodFilesMode::Write {
        let mounted = snapshot.mounted.clone();
        let spec = container.spec.clone();
        env.files = Some(blocking(move || env::file::read_all(&spec, &mounted)).await?);
    }

    env::resolve(&snapshot.pod, &container.spec, &env, budget)
}

async fn mounts(
    snapshot: &PodSnapshot,
    container: &PodContainer,
    attempt: u32,
    envs: &[(String, String)],
) -> Result<Vec<Mount>, Error> {
    if snapshot.context.config.files == PodFilesMode::Skip {
        return Ok(Vec::new());
    }

    let dirs = PodDirs::new(&snapshot.context.config.root_dir, &pod_ref(&snapshot.pod).uid);
    let pod = snapshot.pod.clone();
    let mounted = snapshot.mounted.clone();
    let envs = envs.to_vec();
    let container = container.spec.clone();
    let ips = snapshot.ips();
    let domain = snapshot.context.config.cluster_domain.clone();
    let resolve = move || {
        let mounts = container_mounts(&pod, &container, attempt, &mounted, &dirs, (&ips, &domain), &envs)?;
        Ok((Vec::from_iter(mounts.iter().filter_map(propagation_warning)), mounts))
    };

    let (warnings, mounts) = blocking(resolve).await?;
    warnings.into_iter().for_each(|text| snapshot.warn("MountPropagationUnavailable", text));
    Ok(mounts)
}
