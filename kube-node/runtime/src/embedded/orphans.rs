//! Cleans up orphaned sandboxes and containers, whose state records are lost. They may still be running, so
//! they are identified by their directory names, cgroups and shims, and stopped, so that they never run
//! alongside the kubelet's replacements.

use std::io;

use kube_node_seam::{Error, Result, SandboxConfig};

use super::data_dir::moved_file;
use super::record::{ContainerRecord, SandboxRecord};
use super::runtime::{EmbeddedRuntime, EmbeddedRuntimeInner, EmbeddedRuntimeState, SandboxHandle};
use crate::shim::ShimClient;

impl EmbeddedRuntimeInner {
    /// Loads the state files of all sandboxes and containers. A missing or corrupt file is replaced by a
    /// placeholder with just enough data for cleanup.
    pub(super) fn load_state(&self) -> Result<EmbeddedRuntimeState> {
        self.read_records().map_err(Error::io(format!("read the records in {}", self.layout.data.display())))
    }

    fn read_records(&self) -> io::Result<EmbeddedRuntimeState> {
        let mut state = EmbeddedRuntimeState::default();
        for (id, record) in self.layout.load_sandboxes()? {
            let sandbox = record.unwrap_or_else(|| self.placeholder_sandbox(&id));
            let dir = self.layout.sandbox(&sandbox.id);

            for (id, record) in self.layout.load_containers(&sandbox.id)? {
                let mut container = record.unwrap_or_else(|| self.placeholder_container(&id, &sandbox));
                // The log file may have moved together with the data directory.
                if let Some(log_path) = moved_file(&dir, &container.log_path) {
                    container.log_path = log_path;
                }
                state.containers.insert(container.id.clone(), container);
            }

            let shim = ShimClient::new(&dir);
            state.sandboxes.insert(sandbox.id.clone(), SandboxHandle { record: sandbox, shim });
        }
        Ok(state)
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
        if let Some(shim_cgroup) = self.hierarchies.find(shim_suffix.trim_start_matches('/'))
            && let Some(pod_cgroup) = shim_cgroup.strip_suffix(&shim_suffix)
        {
            let name = pod_cgroup.rsplit('/').next().unwrap_or_default();
            record.config.pod.uid = name.strip_prefix("pod").unwrap_or_default().to_owned();
            record.cgroup = pod_cgroup.to_owned();
        }
        record
    }

    fn placeholder_container(&self, id: &str, sandbox: &SandboxRecord) -> ContainerRecord {
        let mut record = ContainerRecord::new(id, sandbox, self.config.clock.now());
        record.config.labels.clone_from(&sandbox.config.labels);
        record.lost = true;
        record
    }

    fn lost_sandboxes(&self) -> Vec<String> {
        let state = self.state.lock();
        let lost = state.sandboxes.values().filter(|sandbox| sandbox.record.lost);
        lost.map(|sandbox| sandbox.record.id.clone()).collect()
    }

    fn lost_containers(&self) -> Vec<String> {
        let state = self.state.lock();
        let lost = state.containers.values().filter(|container| container.lost);
        lost.map(|container| container.id.clone()).collect()
    }
}

impl EmbeddedRuntime {
    /// Stops and removes all orphaned sandboxes and containers. Any that cannot be stopped stay listed, so
    /// that the kubelet sees them.
    pub(super) async fn remove_orphans(&self) {
        for id in self.inner.lost_sandboxes() {
            if let Err(error) = self.delete_sandbox(&id).await {
                tracing::error!(sandbox = id, %error, "failed to stop a sandbox without a state record, which stays listed");
            }
        }
        for id in self.inner.lost_containers() {
            if let Err(error) = self.delete_container(&id).await {
                tracing::error!(container = id, %error, "failed to stop a container without a state record, which stays listed");
            }
        }
    }
}
