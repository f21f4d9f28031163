//! Handles events from pod shims: container exits, and the exit of the shim itself.

use std::sync::{Arc, Weak};

use kube_node_seam::{ContainerState, Result};

use super::record::{ContainerRecord, ContainerTermination};
use super::runtime::{EmbeddedRuntime, EmbeddedRuntimeInner};
use crate::shim::processes::kill_container;
use crate::shim::{Event, Frame, Request, ShimContainerStatus, ShimStatus, ShimStream};

impl EmbeddedRuntime {
    /// Adopts a sandbox that was loaded from disk.
    pub(super) async fn adopt_sandbox(&self, id: &str) {
        let Ok(sandbox) = self.inner.sandbox(id) else { return };
        if !sandbox.record.ready {
            return;
        }
        if let Err(error) = self.watch_shim(id).await {
            tracing::warn!(sandbox = id, %error, "failed to adopt the sandbox, stopping its containers");
            self.inner.handle_shim_exit(id);
        }
    }

    /// Subscribes to a sandbox's shim and then syncs with its current state. This order ensures that no event
    /// is missed.
    pub(super) async fn watch_shim(&self, id: &str) -> Result<()> {
        let shim = self.inner.sandbox(id)?.shim;
        let events = shim.stream(&Request::Subscribe).await?;
        let report = shim.report().await?;
        self.inner.apply_report(id, &report);

        tokio::spawn(handle_shim_events(Arc::downgrade(&self.inner), id.to_owned(), events));
        Ok(())
    }
}

/// Handles shim events until the connection closes. Holds only a weak reference between events, so that
/// dropping the runtime also ends this task.
async fn handle_shim_events(inner: Weak<EmbeddedRuntimeInner>, sandbox_id: String, mut events: ShimStream) {
    while let Some(frame) = events.next().await {
        let Some(inner) = inner.upgrade() else { return };
        match frame {
            Frame::Event(Event::Exited { id, exit }) => {
                inner.record_exit(&id, ContainerTermination::from(exit));
            }
            // A container's start is normally recorded before its `Started` event arrives, unless the start
            // request was cancelled midway.
            Frame::Event(Event::Started { .. }) => inner.sync_from_shim(&sandbox_id).await,
            _ => {}
        }
    }

    // The shim's exit is unexpected only if the sandbox is still ready: a sandbox that is being stopped is
    // marked not ready first.
    let Some(inner) = inner.upgrade() else { return };
    if inner.sandbox(&sandbox_id).is_ok_and(|sandbox| sandbox.record.ready) {
        tracing::warn!(
            sandbox = sandbox_id,
            "the pod supervisor ended unexpectedly, stopping its containers"
        );
        inner.handle_shim_exit(&sandbox_id);
    }
}

impl EmbeddedRuntimeInner {
    /// Fetches and applies the state of a sandbox's shim. Errors are ignored, because a dead shim is detected
    /// by its closed connection.
    async fn sync_from_shim(&self, id: &str) {
        let Ok(sandbox) = self.sandbox(id) else { return };
        if let Ok(report) = sandbox.shim.report().await {
            self.apply_report(id, &report);
        }
    }

    /// Updates the container records from a running shim's status report.
    pub(super) fn apply_report(&self, sandbox: &str, report: &ShimStatus) {
        let killed = self.kill_unknown_containers(sandbox, report);
        for container in killed {
            tracing::warn!(sandbox, container, "pod supervisor runs an unknown container, killing it");
        }
        self.update_records(sandbox, report);
    }

    fn update_records(&self, sandbox: &str, report: &ShimStatus) {
        for ShimContainerStatus { id, pid, started_at, exit, .. } in &report.containers {
            let Ok(record) = self.container(id) else { continue };

            // The container has just started, or the kubelet was killed before recording the start.
            if record.started_at.is_none() {
                let saved = self.update_container(id, |container| {
                    container.started_at = Some(*started_at);
                    container.pid = Some(*pid);
                });
                if let Err(error) = saved {
                    tracing::warn!(sandbox, container = id, %error, "failed to save the container's start, keeping it in memory");
                }
            }

            if let Some(exit) = exit
                && record.end.is_none()
            {
                self.record_exit(id, ContainerTermination::from(*exit));
            }
        }
    }

    /// Kills the containers that are reported as running but have no record, and returns their IDs.
    fn kill_unknown_containers<'a>(&self, sandbox: &str, report: &'a ShimStatus) -> Vec<&'a str> {
        let Ok(sandbox) = self.sandbox(sandbox) else { return Vec::new() };

        let mut killed = Vec::new();
        for ShimContainerStatus { id, exit, .. } in &report.containers {
            if exit.is_none() && self.container(id).is_err() {
                kill_container(&self.hierarchies, &format!("{}/{id}", sandbox.record.cgroup));
                killed.push(id.as_str());
            }
        }
        killed
    }

    /// Handles the exit of a sandbox's shim: applies the last state it saved and kills any containers it left
    /// running.
    pub(super) fn handle_shim_exit(&self, id: &str) {
        let Ok(sandbox) = self.sandbox(id) else { return };

        match self.layout.load_shim_state(id) {
            Ok(Some(report)) => {
                // The state of a killed shim still lists the containers that were removed since, so unknown
                // ones deserve no warning.
                self.kill_unknown_containers(id, &report);
                self.update_records(id, &report);
            }
            // Without a state file, the containers' exit statuses are unknown.
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(sandbox = id, %error, "failed to read the pod supervisor's state, so exit statuses may be unknown");
            }
        }
        self.kill_all_containers(id);

        if sandbox.record.ready
            && let Err(error) = self.update_sandbox(id, |record| record.ready = false)
        {
            tracing::warn!(sandbox = id, %error, "failed to save the sandbox state, keeping it in memory");
        }
        self.publish_sandbox_change(&sandbox.record.config.pod.uid, id);
    }

    /// Kills the remaining containers of a sandbox whose shim is gone, and records their exits.
    fn kill_all_containers(&self, sandbox: &str) {
        // The records are copied, because recording an exit takes the state's lock again.
        let containers: Vec<ContainerRecord> = {
            let state = self.state.lock();
            state.containers.values().filter(|container| container.sandbox == sandbox).cloned().collect()
        };

        for container in containers {
            kill_container(&self.hierarchies, &container.cgroup);
            if container.state() == ContainerState::Running {
                self.record_exit(&container.id, ContainerTermination::unobserved(self.config.clock.now()));
            }
        }
    }
}
