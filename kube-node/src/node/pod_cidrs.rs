//! Passes the node's pod CIDRs on to the runtime, and stops sandboxes whose addresses are from former ones.
//!
//! A Node that is registered again, as after a restore from an earlier backup, may get other CIDRs, and another node the former ones.
//! "Outside the present CIDRs" would not do as the test: a CNI plugin with its own IPAM ignores them.

use std::path::PathBuf;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::NodeSpec;
use kube_node_host::files;
use tokio::{sync::watch, time::sleep};

use super::Heartbeat;
use crate::{
    Error, Result,
    config::Files,
    events::Level,
    seam::{SandboxFilter, SandboxState},
    volumes::blocking,
};

/// The CIDRs that the sandboxes' addresses are from, in the root directory.
const FILE: &str = "pod-cidrs.json";

pub(super) fn of(spec: NodeSpec) -> Vec<IpNet> {
    let texts = spec.pod_cidrs.unwrap_or_else(|| spec.pod_cidr.into_iter().collect());
    texts.iter().filter_map(|text| text.parse().ok()).collect()
}

impl Heartbeat {
    /// Applies each change of `assigned`, for as long as that has a sender.
    pub(super) async fn sync_pod_cidrs(&self, mut assigned: watch::Receiver<Vec<IpNet>>) {
        let mut current = self.recorded_cidrs().await;
        while assigned.changed().await.is_ok() {
            let cidrs = assigned.borrow_and_update().clone();
            match self.change_cidrs(&current, &cidrs).await {
                Ok(()) => current = cidrs,
                Err(error) => {
                    tracing::warn!(%error, "failed to set the pod CIDRs");
                    sleep(self.config.status_check).await;
                    assigned.mark_changed();
                }
            }
        }
    }

    /// A runtime that has restarted lacks the pod CIDRs. Without them the first status would turn a Ready node NotReady.
    pub(super) async fn prepare_network(&self, spec: NodeSpec) {
        let cidrs = of(spec);
        if !cidrs.is_empty() && self.runtime.info().await.is_ok_and(|info| !info.network_ready) {
            // `sync_pod_cidrs` reports a failure, and retries.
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
            // One that was being created has its address, but was not listed yet.
            sleep(self.config.status_check).await;
            self.stop_stale_sandboxes(former, cidrs).await?;
        }
        self.record_cidrs(cidrs.to_vec()).await;
        Ok(())
    }

    /// Their workers create new ones, as the pods' restart policies allow.
    async fn stop_stale_sandboxes(&self, former: &[IpNet], cidrs: &[IpNet]) -> Result<()> {
        let filter = SandboxFilter { state: Some(SandboxState::Ready), ..SandboxFilter::default() };
        for sandbox in self.runtime.sandboxes(&filter).await? {
            let is_in = |list: &[IpNet], ip| list.iter().any(|cidr| cidr.contains(ip));
            let Some(ip) = sandbox.ips.iter().find(|ip| is_in(former, *ip) && !is_in(cidrs, *ip)) else {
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
        (self.config.files == Files::Write).then(|| self.config.root_dir.join(FILE))
    }

    async fn recorded_cidrs(&self) -> Vec<IpNet> {
        let Some(file) = self.cidrs_file() else { return Vec::new() };
        let read = blocking(move || files::read_json(&file).map_err(Error::io(format!("read {FILE}")))).await;
        read.inspect_err(|error| tracing::warn!(%error, "failed to read the former pod CIDRs"))
            .ok()
            .flatten()
            .unwrap_or_default()
    }

    async fn record_cidrs(&self, cidrs: Vec<IpNet>) {
        let Some(file) = self.cidrs_file() else { return };
        let write = move || files::write_json(&file, &cidrs).map_err(Error::io(format!("write {FILE}")));
        if let Err(error) = blocking(write).await {
            tracing::warn!(%error, "failed to record the pod CIDRs");
        }
    }
}
