//! Container lifecycle.

use std::path::PathBuf;
use std::time::Duration;

use kube_node_host::cgroup::resources::limits;
use kube_node_host::private::create_private_dir;
use kube_node_seam::{
    ContainerConfig, ContainerId, ContainerReason, ContainerState, Resources, RuntimeEventKind,
    SandboxConfig, SecurityProfile,
};
use kube_node_seam::{Error, Result};

use super::bundle::check_propagation;
use super::data_dir::has_moved;
use super::record::{ContainerRecord, ContainerTermination, SandboxRecord};
use super::runtime::{EmbeddedRuntime, EmbeddedRuntimeInner};
use super::sandbox::{new_id, remove_dir_tree};
use crate::cdi::ContainerEdits;
use crate::shim::Request;

const SIGTERM: i32 = 15;
const SIGKILL: i32 = 9;
/// The time to wait for a process to exit after SIGKILL. A process that takes longer is stuck in the kernel,
/// which is reported as an error.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);
/// How often, and at which interval, a pod's limits are retried while the kernel releases removed cgroups.
const CGROUP_RELEASE_POLLS: usize = 40;
const CGROUP_RELEASE_INTERVAL: Duration = Duration::from_millis(50);

impl EmbeddedRuntime {
    pub(super) async fn create_container_inner(
        &self,
        sandbox: &str,
        config: &ContainerConfig,
        pod: &SandboxConfig,
    ) -> Result<ContainerId> {
        for mount in &config.mounts {
            check_propagation(mount).await?;
        }

        let found = self.inner.sandbox(sandbox)?;
        if !found.record.ready {
            return Err(Error::Conflict(format!("sandbox {sandbox} is not ready")));
        }
        if has_moved(&self.inner.layout.sandbox(sandbox)) {
            // The shim would not find the image's layers. Stop the sandbox so that the pod gets a new one.
            self.shut_down_sandbox(sandbox).await?;
            return Err(Error::Conflict(format!(
                "the data directory has moved since sandbox {sandbox} started"
            )));
        }

        let stored = |name: &str| self.inner.images.get(name).ok_or_else(|| Error::not_found("image", name));
        let image = stored(&config.image)?;
        let cdi_edits = self.inner.cdi_edits(&found.record, config, &image)?;
        if let Some(feature) = self.inner.unsupported_feature(&found.record, config, cdi_edits.as_ref()) {
            // The sandbox's shim is from an older version and would run the container without a feature that
            // it needs. Stop the sandbox so that the pod gets a new one.
            self.shut_down_sandbox(sandbox).await?;
            return Err(Error::Conflict(format!("sandbox {sandbox} is too old for {feature}")));
        }
        let volumes = config.mounts.iter().filter_map(|mount| mount.image.as_ref());
        let volume_images = volumes
            .map(|volume| Ok((volume.image.clone(), stored(&volume.image)?)))
            .collect::<Result<_>>()?;
        let id = new_id();
        let log_path = if config.log_path.as_os_str().is_empty() {
            PathBuf::new()
        } else {
            pod.log_dir.join(&config.log_path)
        };
        let empty = ContainerRecord::new(&id, &found.record, self.inner.config.clock.now());
        let record = ContainerRecord { config: config.clone(), image, volume_images, log_path, ..empty };
        self.inner.register(&record.without_large_command_line())?;
        if let Err(error) = self.inner.write_bundle(&record, &found, cdi_edits.unwrap_or_default()) {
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
        match shim.call(&Request::Start(self.inner.start_request(&record))).await {
            Ok(()) => {
                self.inner.apply_report(&record.sandbox, &shim.report().await?);
                self.inner
                    .publish(&record.pod_uid, RuntimeEventKind::ContainerStarted(ContainerId(id.to_owned())));
                Ok(())
            }
            Err(Error::Failed(message)) => {
                let end = ContainerTermination {
                    code: 128,
                    at: started_at,
                    reason: ContainerReason::StartError,
                    message: message.clone(),
                };
                self.inner.record_exit(id, end);
                Err(Error::Failed(message))
            }
            Err(error @ Error::Unavailable { .. }) => {
                self.inner.handle_shim_exit(&record.sandbox);
                Err(error)
            }
            Err(error) => Err(error),
        }
    }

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
        let image_signal = &record.image.config.stop_signal;
        let name = signal.or_else(|| (!image_signal.is_empty()).then_some(image_signal.as_str()));
        if !grace.is_zero() {
            self.signal(&record, name.and_then(signal_number).unwrap_or(SIGTERM)).await?;
            if self.inner.wait_for_exit(id, grace).await {
                return Ok(());
            }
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
            Err(Error::NotFound { .. } | Error::Failed(_)) => Ok(()),
            Err(Error::Unavailable { .. }) => {
                self.inner.handle_shim_exit(&record.sandbox);
                Ok(())
            }
            other => other,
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
        let group = self.inner.sandbox(id)?.record.cgroup;
        let exited_cgroups: Vec<String> = {
            let state = self.inner.state.lock();
            let all = state
                .containers
                .values()
                .filter(|container| container.sandbox == id && container.end.is_some());
            all.map(|container| container.cgroup.clone()).collect()
        };
        // Remove the cgroups of exited containers first, because cgroup v1 rejects a CPU quota below that of
        // a child cgroup, even an empty one.
        exited_cgroups.iter().for_each(|group| _ = self.inner.hierarchies.remove(group));
        // The kernel forgets a removed cgroup only some tens of milliseconds later.
        let may_be_early = !exited_cgroups.is_empty() && !self.inner.hierarchies.is_unified();
        for _ in 0..if may_be_early { CGROUP_RELEASE_POLLS } else { 0 } {
            if self.apply_cgroup_limits(group.clone(), resources).await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(CGROUP_RELEASE_INTERVAL).await;
        }
        self.apply_cgroup_limits(group, resources).await
    }

    async fn apply_cgroup_limits(&self, group: String, resources: &Resources) -> Result<()> {
        let inner = self.inner.clone();
        let limits = limits(resources);
        let write = move || inner.hierarchies.apply_limits(&group, &limits);
        let written = tokio::task::spawn_blocking(write).await;
        written
            .map_err(|error| Error::Failed(error.to_string()))?
            .map_err(|error| Error::Failed(error.to_string()))
    }

    pub(super) async fn delete_container(&self, id: &str) -> Result<()> {
        self.terminate_container(id, Duration::ZERO, None).await?;
        let Ok(record) = self.inner.container(id) else { return Ok(()) };
        if let Ok(sandbox) = self.inner.sandbox(&record.sandbox) {
            match sandbox.shim.call(&Request::Delete { id: id.to_owned() }).await {
                Ok(()) | Err(Error::Unavailable { .. } | Error::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        remove_dir_tree(self.inner.layout.container(&record.sandbox, id)).await?;
        self.inner.state.lock().containers.remove(id);
        self.inner.publish(&record.pod_uid, RuntimeEventKind::ContainerRemoved(ContainerId(id.to_owned())));
        Ok(())
    }
}

impl EmbeddedRuntimeInner {
    /// Returns a feature that the container needs but the sandbox's shim does not support, if any.
    fn unsupported_feature(
        &self,
        sandbox: &SandboxRecord,
        config: &ContainerConfig,
        cdi_edits: Option<&ContainerEdits>,
    ) -> Option<&'static str> {
        let mut hooks = cdi_edits.into_iter().flat_map(|edits| &edits.hooks);
        let node_hooks =
            hooks.any(|hook| !matches!(hook.hook_name.as_str(), "createContainer" | "startContainer"));
        let security = &config.linux.security;
        let is_confined = |profile| profile != &SecurityProfile::Unconfined;
        let apparmor = self.apparmor && is_confined(&security.apparmor) && !security.apparmor_optional;
        let needs = [
            ("seccomp filters", is_confined(&security.seccomp) && !security.privileged, sandbox.filters),
            ("CDI devices", cdi_edits.is_some(), sandbox.hooks),
            ("hooks in the node's namespaces", node_hooks, sandbox.node_hooks),
            ("AppArmor profiles", apparmor, sandbox.apparmor_and_volumes),
            (
                "image volumes",
                config.mounts.iter().any(|mount| mount.image.is_some()),
                sandbox.apparmor_and_volumes,
            ),
        ];
        needs.into_iter().find(|(_, needed, supported)| *needed && !supported).map(|(feature, ..)| feature)
    }

    /// Registers and persists a new container. Fails if the sandbox has a container with the same name and attempt.
    fn register(&self, record: &ContainerRecord) -> Result<()> {
        self.insert_unique(record)?;
        let dir = self.layout.container(&record.sandbox, &record.id);
        let saved = create_private_dir(&dir).and_then(|()| self.layout.save_container(record));
        saved.map_err(|error| {
            self.state.lock().containers.remove(&record.id);
            Error::io(format!("create container {}", record.id))(error)
        })
    }

    fn insert_unique(&self, record: &ContainerRecord) -> Result<()> {
        let mut state = self.state.lock();
        let same = |other: &&ContainerRecord| {
            other.sandbox == record.sandbox
                && other.config.name == record.config.name
                && other.config.attempt == record.config.attempt
        };
        if let Some(other) = state.containers.values().find(same) {
            let ContainerConfig { name, attempt, .. } = &record.config;
            return Err(Error::Conflict(format!(
                "container {name:?} attempt {attempt} already exists as {}",
                other.id
            )));
        }
        state.containers.insert(record.id.clone(), record.clone());
        Ok(())
    }
}

/// Parses a signal given as a number or as a name, with or without the `SIG` prefix.
fn signal_number(name: &str) -> Option<i32> {
    const NAMES: [&str; 31] = [
        "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2", "PIPE",
        "ALRM", "TERM", "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG", "XCPU", "XFSZ",
        "VTALRM", "PROF", "WINCH", "IO", "PWR", "SYS",
    ];
    const ALIASES: [(&str, &str); 3] = [("IOT", "ABRT"), ("CLD", "CHLD"), ("POLL", "IO")];
    if let Ok(number) = name.parse() {
        return (1..=64).contains(&number).then_some(number);
    }
    let upper = name.to_ascii_uppercase();
    let short = upper.trim_prefix("SIG");
    if let Some(offset) = short.strip_prefix("RTMIN") {
        return Some(34 + offset.strip_prefix('+').map_or(Some(0), |n| n.parse().ok())?);
    }
    if let Some(offset) = short.strip_prefix("RTMAX") {
        return Some(64 - offset.strip_prefix('-').map_or(Some(0), |n| n.parse::<u8>().ok().map(i32::from))?);
    }
    let short = ALIASES.iter().find(|(alias, _)| *alias == short).map_or(short, |(_, name)| name);
    let at = NAMES.iter().position(|known| *known == short)?;
    i32::try_from(at + 1).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signal_number_parses_names_and_numbers() {
        for (name, expected) in [
            ("SIGTERM", Some(15)),
            ("term", Some(15)),
            ("SIGQUIT", Some(3)),
            ("9", Some(9)),
            ("SIGRTMIN+3", Some(37)),
            ("SIGRTMAX-2", Some(62)),
            ("SIGIOT", Some(6)),
            ("SIGFOO", None),
        ] {
            assert_eq!(signal_number(name), expected, "{name}");
        }
    }
}
