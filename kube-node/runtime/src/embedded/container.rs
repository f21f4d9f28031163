//! Creates, starts, stops, resizes and removes containers.
//!
//! Creating a container only writes its record and its bundle. The sandbox's shim runs it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use backon::{ConstantBuilder, Retryable};
use kube_node_host::cgroup::resources::limits;
use kube_node_host::private::create_private_dir;
use kube_node_seam::{
    ContainerConfig, ContainerId, ContainerReason, ContainerState, Error, Resources, Result,
    RuntimeEventKind, SandboxConfig, SecurityProfile,
};

use super::bundle::check_propagation;
use super::data_dir::has_moved;
use super::record::{ContainerRecord, ContainerTermination, SandboxRecord};
use super::runtime::{EmbeddedRuntime, EmbeddedRuntimeInner};
use super::sandbox::{new_id, remove_dir_tree};
use super::signal::{SIGKILL, SIGTERM, signal_number};
use crate::cdi::ContainerEdits;
use crate::image::Image;
use crate::shim::Request;

/// The exit code of a container whose process could not be started.
const START_ERROR_EXIT_CODE: i32 = 128;
/// The time to wait for a process to exit after SIGKILL. A process that takes longer is stuck in the kernel,
/// which is reported as an error.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);
/// The retry policy for applying a pod's limits while the kernel releases removed cgroups.
const CGROUP_RELEASE_BACKOFF: ConstantBuilder =
    ConstantBuilder::new().with_delay(Duration::from_millis(50)).with_max_times(40);

impl EmbeddedRuntime {
    pub(super) async fn create_container_inner(
        &self,
        sandbox_id: &str,
        config: &ContainerConfig,
        pod: &SandboxConfig,
    ) -> Result<ContainerId> {
        for mount in &config.mounts {
            check_propagation(mount).await?;
        }

        let sandbox = self.inner.sandbox(sandbox_id)?.record;
        if !sandbox.ready {
            return Err(Error::Conflict(format!("sandbox {sandbox_id} is not ready")));
        }
        if has_moved(&self.inner.layout.sandbox(sandbox_id)) {
            // The shim would not find the image's layers. Stop the sandbox so that the pod gets a new one.
            self.shut_down_sandbox(sandbox_id).await?;
            return Err(Error::Conflict(format!(
                "the data directory has moved since sandbox {sandbox_id} started"
            )));
        }

        let image = self.inner.stored_image(&config.image)?;
        let cdi_edits = self.inner.cdi_edits(&sandbox, config, &image)?;
        if let Some(feature) = self.inner.unsupported_feature(&sandbox, config, cdi_edits.as_ref()) {
            // The sandbox's shim is from an older version and would run the container without a feature that
            // it needs. Stop the sandbox so that the pod gets a new one.
            self.shut_down_sandbox(sandbox_id).await?;
            return Err(Error::Conflict(format!("sandbox {sandbox_id} is too old for {feature}")));
        }

        let volume_images = self.inner.volume_images(config)?;
        let log_path =
            if config.log_path.is_empty() { PathBuf::new() } else { pod.log_dir.join(&config.log_path) };
        let id = new_id();
        let empty = ContainerRecord::new(&id, &sandbox, self.inner.config.clock.now());
        let record = ContainerRecord { config: config.clone(), image, volume_images, log_path, ..empty };

        self.inner.register(&record.without_large_command_line())?;
        if let Err(error) = self.inner.write_bundle(&record, &sandbox, cdi_edits.unwrap_or_default()) {
            self.delete_container(&id).await?;
            return Err(error);
        }

        self.inner.publish(&record.pod_uid, RuntimeEventKind::ContainerCreated(ContainerId(id.clone())));
        Ok(ContainerId(id))
    }

    pub(super) async fn start_container_inner(&self, id: &str) -> Result<()> {
        let record = self.inner.container(id)?;
        if record.state() != ContainerState::Created {
            return Err(Error::Conflict(format!("container {id} has been started before")));
        }

        let shim = self.inner.sandbox(&record.sandbox)?.shim;
        let started_at = self.inner.config.clock.now();
        let request = Request::Start(self.inner.start_request(&record));
        match shim.call(&request).await {
            Ok(()) => {
                // Only the report has the process's ID and its start time.
                let report = shim.report().await?;
                self.inner.apply_report(&record.sandbox, &report);
                let event = RuntimeEventKind::ContainerStarted(ContainerId(id.to_owned()));
                self.inner.publish(&record.pod_uid, event);
                Ok(())
            }
            Err(Error::Failed(message)) => {
                let termination = ContainerTermination {
                    code: START_ERROR_EXIT_CODE,
                    at: started_at,
                    reason: ContainerReason::StartError,
                    message: message.clone(),
                };
                self.inner.record_exit(id, termination);
                Err(Error::Failed(message))
            }
            Err(error @ Error::Unavailable { .. }) => {
                self.inner.handle_shim_exit(&record.sandbox);
                Err(error)
            }
            Err(error) => Err(error),
        }
    }

    /// Sends a container its stop signal, and kills it if it is still running after `grace`.
    pub(super) async fn terminate_container(
        &self,
        id: &str,
        grace: Duration,
        signal: Option<&str>,
    ) -> Result<()> {
        let Ok(record) = self.inner.container(id) else { return Ok(()) };
        if record.state() != ContainerState::Running {
            return Ok(());
        }

        if !grace.is_zero() {
            // The pod's signal overrides the image's. An empty or unknown name means SIGTERM.
            let name = signal.unwrap_or(&record.image.config.stop_signal);
            self.signal(&record, signal_number(name).unwrap_or(SIGTERM)).await?;
            if self.inner.wait_for_exit(id, grace).await {
                return Ok(());
            }
            tracing::debug!(container = id, ?grace, "the container outlived its grace period, killing it");
        }

        self.signal(&record, SIGKILL).await?;
        if self.inner.wait_for_exit(id, KILL_TIMEOUT).await {
            return Ok(());
        }
        Err(Error::Deadline(format!("container {id} was killed but has not exited")))
    }

    async fn signal(&self, record: &ContainerRecord, signal: i32) -> Result<()> {
        let Ok(sandbox) = self.inner.sandbox(&record.sandbox) else { return Ok(()) };
        match sandbox.shim.call(&Request::Kill { id: record.id.clone(), signal }).await {
            // The container may just have exited. The caller finds out by waiting for its exit.
            Ok(()) | Err(Error::NotFound { .. } | Error::Failed(_)) => Ok(()),
            Err(Error::Unavailable { .. }) => {
                self.inner.handle_shim_exit(&record.sandbox);
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Applies new resource limits to the container's cgroup, and records them on success.
    pub(super) async fn resize_container(&self, id: &ContainerId, resources: &Resources) -> Result<()> {
        let (record, _) = self.inner.running_container(id)?;
        self.apply_cgroup_limits(record.cgroup, resources).await?;
        self.inner.update_container(&id.0, |record| {
            let linux = &mut record.config.linux;
            linux.resources = linux.resources.merged_with(resources);
        })
    }

    /// Applies new resource limits to the pod's cgroup.
    pub(super) async fn resize_sandbox(&self, id: &str, resources: &Resources) -> Result<()> {
        let pod_cgroup = self.inner.sandbox(id)?.record.cgroup;

        // Remove the cgroups of exited containers first, because cgroup v1 rejects a CPU quota below that of
        // a child cgroup, even an empty one.
        let exited_cgroups = self.inner.exited_cgroups(id);
        for cgroup in &exited_cgroups {
            // If a cgroup that remains is in the way, applying the limits fails.
            let _ = self.inner.hierarchies.remove(cgroup);
        }

        // The kernel forgets a removed cgroup only some tens of milliseconds later.
        let is_release_pending = !exited_cgroups.is_empty() && !self.inner.hierarchies.is_unified();
        let apply = || self.apply_cgroup_limits(pod_cgroup.clone(), resources);
        apply.retry(CGROUP_RELEASE_BACKOFF).when(|_| is_release_pending).await
    }

    async fn apply_cgroup_limits(&self, cgroup: String, resources: &Resources) -> Result<()> {
        let inner = self.inner.clone();
        let limits = limits(resources);
        tokio::task::spawn_blocking(move || inner.hierarchies.apply_limits(&cgroup, &limits))
            .await
            .map_err(|error| Error::Failed(error.to_string()))?
            .map_err(|error| Error::Failed(error.to_string()))
    }

    /// Kills a container if necessary, and removes its files and its record.
    pub(super) async fn delete_container(&self, id: &str) -> Result<()> {
        self.terminate_container(id, Duration::ZERO, None).await?;
        let Ok(record) = self.inner.container(id) else { return Ok(()) };

        if let Ok(sandbox) = self.inner.sandbox(&record.sandbox) {
            match sandbox.shim.call(&Request::Delete { id: id.to_owned() }).await {
                // A shim that is gone, or that never started the container, has nothing to delete.
                Ok(()) | Err(Error::Unavailable { .. } | Error::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }

        // The record is dropped last, so that the container stays listed if its files cannot be removed.
        remove_dir_tree(self.inner.layout.container(&record.sandbox, id)).await?;
        self.inner.state.lock().containers.remove(id);
        self.inner.publish(&record.pod_uid, RuntimeEventKind::ContainerRemoved(ContainerId(id.to_owned())));
        Ok(())
    }
}

impl EmbeddedRuntimeInner {
    fn stored_image(&self, name: &str) -> Result<Image> {
        self.images.get(name).ok_or_else(|| Error::not_found("image", name))
    }

    /// Looks up the images of a container's image volumes.
    fn volume_images(&self, config: &ContainerConfig) -> Result<BTreeMap<String, Image>> {
        let mut images = BTreeMap::new();
        for volume in config.mounts.iter().filter_map(|mount| mount.image.as_ref()) {
            images.insert(volume.image.clone(), self.stored_image(&volume.image)?);
        }
        Ok(images)
    }

    /// Returns the cgroups of a sandbox's exited containers.
    fn exited_cgroups(&self, sandbox: &str) -> Vec<String> {
        let state = self.state.lock();
        state
            .containers
            .values()
            .filter(|container| container.sandbox == sandbox && container.end.is_some())
            .map(|container| container.cgroup.clone())
            .collect()
    }

    /// Returns a feature that the container needs but the sandbox's shim does not support, if any.
    fn unsupported_feature(
        &self,
        sandbox: &SandboxRecord,
        config: &ContainerConfig,
        cdi_edits: Option<&ContainerEdits>,
    ) -> Option<&'static str> {
        let security = &config.linux.security;
        let needs_seccomp = security.seccomp != SecurityProfile::Unconfined && !security.privileged;
        if needs_seccomp && !sandbox.filters {
            return Some("seccomp filters");
        }

        if cdi_edits.is_some() && !sandbox.hooks {
            return Some("CDI devices");
        }
        if cdi_edits.is_some_and(has_node_hooks) && !sandbox.node_hooks {
            return Some("hooks in the node's namespaces");
        }

        let needs_apparmor =
            self.apparmor && security.apparmor != SecurityProfile::Unconfined && !security.apparmor_optional;
        if needs_apparmor && !sandbox.apparmor_and_volumes {
            return Some("AppArmor profiles");
        }

        let has_image_volumes = config.mounts.iter().any(|mount| mount.image.is_some());
        if has_image_volumes && !sandbox.apparmor_and_volumes {
            return Some("image volumes");
        }
        None
    }

    /// Registers and persists a new container. Fails if the sandbox has a container with the same name and attempt.
    fn register(&self, record: &ContainerRecord) -> Result<()> {
        self.insert_unique(record)?;

        let dir = self.layout.container(&record.sandbox, &record.id);
        let saved = create_private_dir(&dir).and_then(|()| self.layout.save_container(record));
        if let Err(source) = saved {
            self.state.lock().containers.remove(&record.id);
            return Err(Error::Io { operation: format!("create container {}", record.id), source });
        }
        Ok(())
    }

    fn insert_unique(&self, record: &ContainerRecord) -> Result<()> {
        let ContainerConfig { name, attempt, .. } = &record.config;

        // One lock covers the check and the insertion, so that only one of two equal requests succeeds.
        let mut state = self.state.lock();
        let duplicate = state.containers.values().find(|other| {
            other.sandbox == record.sandbox && other.config.name == *name && other.config.attempt == *attempt
        });
        if let Some(other) = duplicate {
            return Err(Error::Conflict(format!(
                "container {name:?} attempt {attempt} already exists as {}",
                other.id
            )));
        }
        state.containers.insert(record.id.clone(), record.clone());
        Ok(())
    }
}

/// Returns whether any hook runs in the node's namespaces rather than the container's.
fn has_node_hooks(edits: &ContainerEdits) -> bool {
    edits.hooks.iter().any(|hook| !matches!(hook.hook_name.as_str(), "createContainer" | "startContainer"))
}
