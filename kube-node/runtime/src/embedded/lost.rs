//! Sandboxes and containers whose records are lost. They may run: what they are is found again by their folders' names, in the cgroups and with the
//! supervisors, and ended, so that nothing runs beside what the kubelet makes in its place.

use kube_node_seam::SandboxConfig;
use kube_node_seam::{Error, Result};

use super::record::{ContainerRecord, SandboxRecord};
use super::runtime::{EmbeddedRuntime, Inner};

impl Inner {
    /// Everything on disk. In the place of a lost record is one that says no more than what its end takes.
    pub(super) fn load(&self) -> Result<(Vec<SandboxRecord>, Vec<ContainerRecord>)> {
        let failed = || Error::io(format!("read the records in {}", self.layout.data.display()));
        let (mut sandboxes, mut containers) = (Vec::new(), Vec::new());
        for (id, record) in self.layout.load_sandboxes().map_err(failed())? {
            let sandbox = record.unwrap_or_else(|| self.lost_sandbox(&id));
            for (id, record) in self.layout.load_containers(&sandbox.id).map_err(failed())? {
                containers.push(record.unwrap_or_else(|| self.lost_container(&id, &sandbox)));
            }
            sandboxes.push(sandbox);
        }
        Ok((sandboxes, containers))
    }

    fn lost_sandbox(&self, id: &str) -> SandboxRecord {
        let mut record = SandboxRecord {
            id: id.to_owned(),
            config: SandboxConfig::default(),
            created_at: self.config.clock.now(),
            ready: false,
            cgroup: String::new(),
            network: None,
            filters: false,
            hooks: false,
            apparmor_and_volumes: false,
            lost: true,
        };
        // The supervisor's own group is in the pod's, and both names say whose they are.
        let own = record.cgroup_of_shim();
        let found = self.hierarchies.find(own.trim_start_matches('/')).unwrap_or_default();
        record.cgroup = found.strip_suffix(&own).unwrap_or_default().to_owned();
        let pod = record.cgroup.rsplit('/').next().and_then(|name| name.strip_prefix("pod"));
        record.config.pod.uid = pod.unwrap_or_default().to_owned();
        record
    }

    fn lost_container(&self, id: &str, sandbox: &SandboxRecord) -> ContainerRecord {
        let mut record = ContainerRecord::new(id, sandbox, self.config.clock.now());
        record.config.labels.clone_from(&sandbox.config.labels);
        record.lost = true;
        record
    }
}

impl EmbeddedRuntime {
    /// Ends all that is lost. What cannot be ended stays listed, for the kubelet to see.
    pub(super) async fn end_lost(&self) {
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
