//! Passes the node's pod CIDRs to the runtime, and stops sandboxes whose IPs are from previous CIDRs.
//!
//! A Node that registers again, for example after an etcd restore, may get different CIDRs while another node
//! gets its previous ones. Checking for IPs outside the current CIDRs would be wrong, because a CNI plugin
//! with its own IPAM ignores them.

use std::{net::IpAddr, path::PathBuf};

use ipnet::IpNet;
use k8s_openapi::api::core::v1::NodeSpec;
use kube_node_host::files;
use tokio::{sync::watch, time::sleep};

use super::NodeStatusUpdater;
use crate::{
    Error, Result,
    config::PodFilesMode,
    host::blocking::blocking,
    seam::{SandboxFilter, SandboxState},
    state::events::Level,
};

/// The file in the root directory that records the CIDRs from which the sandboxes got their IPs.
const CIDRS_FILE: &str = "pod-cidrs.json";

pub(super) fn from_spec(spec: NodeSpec) -> Vec<IpNet> {
    let texts = spec.pod_cidrs.unwrap_or_else(|| spec.pod_cidr.into_iter().collect());
    texts.iter().filter_map(|text| text.parse().ok()).collect()
}

impl NodeStatusUpdater {
    /// Applies each change of the `assigned` pod CIDRs, until the channel closes.
    pub(super) async fn sync_pod_cidrs(&self, mut assigned: watch::Receiver<Vec<IpNet>>) {
        let mut current = self.recorded_cidrs().await;
        while assigned.changed().await.is_ok() {
            let cidrs = assigned.borrow_and_update().clone();
            match self.change_cidrs(&current, &cidrs).await {
                Ok(()) => current = cidrs,
                Err(error) => {
                    tracing::warn!(%error, "failed to set the pod CIDRs; retrying");
                    sleep(self.config.status_check).await;
                    assigned.mark_changed();
                }
            }
        }
    }

    /// Gives the pod CIDRs to a runtime that has lost them in a restart. Otherwise the first status update
    /// would turn a Ready node NotReady.
    pub(super) async fn prepare_network(&self, spec: NodeSpec) {
        let cidrs = from_spec(spec);
        if !cidrs.is_empty() && self.runtime.info().await.is_ok_and(|info| !info.network_ready) {
            // Ignore a failure to set the pod CIDRs; `sync_pod_cidrs` logs it and retries.
            let _ = self.runtime.set_pod_cidrs(&cidrs).await;
        }
    }

    async fn change_cidrs(&self, former: &[IpNet], cidrs: &[IpNet]) -> Result<()> {
        self.runtime.set_pod_cidrs(cidrs).await?;
        if former == cidrs {
            return Ok(());
        }
        if !former.is_empty() {
            self.stop_stale_sandboxes(former, cidrs).await?;
            // Look for sandboxes with stale IPs a second time, because a sandbox that was being created had
            // its IP but was not listed yet.
            sleep(self.config.status_check).await;
            self.stop_stale_sandboxes(former, cidrs).await?;
        }
        self.record_cidrs(cidrs.to_vec()).await;
        Ok(())
    }

    /// Stops the sandboxes whose IPs are from previous CIDRs. Their pod workers create new ones if the
    /// restart policy allows.
    async fn stop_stale_sandboxes(&self, former: &[IpNet], cidrs: &[IpNet]) -> Result<()> {
        let filter = SandboxFilter { state: Some(SandboxState::Ready), ..SandboxFilter::default() };
        for sandbox in self.runtime.sandboxes(&filter).await? {
            let Some(ip) = sandbox.ips.iter().find(|ip| contains(former, ip) && !contains(cidrs, ip)) else {
                continue;
            };

            let message =
                format!("Stopping the sandbox of pod {}: its IP {ip} is from a former pod CIDR", sandbox.pod);
            self.events.node(&self.config.node_name, Level::Warning, "PodCIDRChanged", message);
            self.runtime.stop_sandbox(&sandbox.id).await?;
        }
        Ok(())
    }

    fn cidrs_file(&self) -> Option<PathBuf> {
        match self.config.files {
            PodFilesMode::Write => Some(self.config.root_dir.join(CIDRS_FILE)),
            PodFilesMode::Skip => None,
        }
    }

    async fn recorded_cidrs(&self) -> Vec<IpNet> {
        let Some(file) = self.cidrs_file() else { return Vec::new() };
        let read: Result<Option<Vec<IpNet>>> =
            blocking(move || files::read_json(&file).map_err(Error::io(format!("read {CIDRS_FILE}")))).await;
        match read {
            Ok(cidrs) => cidrs.unwrap_or_default(),
            Err(error) => {
                tracing::warn!(%error, "failed to read the former pod CIDRs; sandboxes keep their IPs");
                Vec::new()
            }
        }
    }

    async fn record_cidrs(&self, cidrs: Vec<IpNet>) {
        let Some(file) = self.cidrs_file() else { return };
        let written = blocking(move || {
            files::write_json(&file, &cidrs).map_err(Error::io(format!("write {CIDRS_FILE}")))
        });
        if let Err(error) = written.await {
            tracing::warn!(%error, "failed to record the pod CIDRs; a change during a restart may go unnoticed");
        }
    }
}

fn contains(cidrs: &[IpNet], ip: &IpAddr) -> bool {
    cidrs.iter().any(|cidr| cidr.contains(ip))
}
