//! Cleans up orphaned sandboxes and containers, whose state records are lost. They may still be running, so
//! they are identified by their directory names, cgroups and shims, and stopped, so that they never run
//! alongside the kubelet's replacements.

use kube_node_seam::SandboxConfig;
use kube_node_seam::{Error, Result};

use super::data_dir::moved_file;
use super::record::{ContainerRecord, SandboxRecord};
use super::runtime::{EmbeddedRuntime, EmbeddedRuntimeInner};

impl EmbeddedRuntimeInner {
    /// Loads the state files of all sandboxes and containers. A missing or corrupt file is replaced by a
    /// placeholder with just enough data for cleanup.
    pub(super) fn load_records(&self) -> Result<(Vec<SandboxRecord>, Vec<ContainerRecord>)> {
        let failed = || Error::io(format!("read the records in {}", self.layout.data.display()));
        let mut sandboxes = Vec::new();
        let mut containers = Vec::new();
        for (id, record) in self.layout.load_sandboxes().map_err(failed())? {
            let sandbox = record.unwrap_or_else(|| self.placeholder_sandbox(&id));
            for (id, record) in self.layout.load_containers(&sandbox.id).map_err(failed())? {
                let mut record = record.unwrap_or_else(|| self.placeholder_container(&id, &sandbox));
                if let Some(log_path) = moved_file(&self.layout.sandbox(&sandbox.id), &record.log_path) {
                    record.log_path = log_path;
                }
                containers.push(record);
            }
            sandboxes.push(sandbox);
        }
        Ok((sandboxes, containers))
    }

    fn placeholder_sandbox(&self, id: &str) -> SandboxRecord {
        let mut record = SandboxRecord {
            id: id.to_owned(),
            config: SandboxConfig::default(),
            created_at: self.config.clock.now(),
            ready: false,
            cgroup: String::new(),
            network: None,
            filters: false,
            hooks: false,
            node_hooks: false,
            apparmor_and_volumes: false,
            lost: true,
            netns_link: None,
        };
        // The shim's cgroup is a child of the pod's cgroup, and their names contain the sandbox ID and the pod UID.
        let shim_suffix = record.shim_cgroup();
        let found = self.hierarchies.find(shim_suffix.trim_start_matches('/')).unwrap_or_default();
        record.cgroup = found.strip_suffix(&shim_suffix).unwrap_or_default().to_owned();
        let pod = record.cgroup.rsplit('/').next().and_then(|name| name.strip_prefix("pod"));
        record.config.pod.uid = pod.unwrap_or_default().to_owned();
        record
    }

    fn placeholder_container(&self, id: &str, sandbox: &SandboxRecord) -> ContainerRecord {
        let mut record = ContainerRecord::new(id, sandbox, self.config.clock.now());
        record.config.labels.clone_from(&sandbox.config.labels);
        record.lost = true;
        record
    }
}

impl EmbeddedRuntime {
    /// Stops and removes all orphaned sandboxes and containers. Any that cannot be stopped stay listed, so
    /// that the kubelet sees them.
    pub(super) async fn remove_orphans(&self) {
        let (sandboxes, containers): (Vec<String>, Vec<String>) = {
            let state = self.inner.state.lock();
            let sandboxes = state.sandboxes.values().filter(|sandbox| sandbox.record.lost);
            let containers = state.containers.values().filter(|container| container.lost);
            (
                sandboxes.map(|sandbox| sandbox.record.id.clone()).collect(),
                containers.map(|container| container.id.clone()).collect(),
            )
        };
        for id in sandboxes {
            if let Err(error) = self.delete_sandbox(&id).await {
                tracing::error!(sandbox = id, %error, "failed to stop a sandbox without a state record");
            }
        }
        for id in containers {
            if let Err(error) = self.delete_container(&id).await {
                tracing::error!(container = id, %error, "failed to stop a container without a state record");
            }
        }
    }
}
