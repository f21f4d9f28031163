//! Evicts pods from a node under memory, disk or PID pressure, and pods that exceed their ephemeral storage limits.
//!
//! `plan` evaluates the thresholds, `reclaim` frees what no running pod needs, and `choice` picks the pod. Its worker then stops and removes
//! it; the next eviction waits for that.

mod choice;
mod plan;
mod readings;
mod reclaim;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::{mpsc, watch};

use self::{
    choice::{Candidate, excess, is_limited, message, victim},
    plan::{Filesystem, Resource, Starved, Watch},
};
use super::{PodTable, images::Reclaim};
use crate::{
    Clock, Result,
    config::{Config, Files},
    events::{Level, Recorder},
    metrics::Metric,
    node::SIGNALS,
    pod::{
        observed::{EVICTED, Ending},
        phase::is_over,
        pressure::is_critical,
        spec::pod_ref,
    },
    seam::{PodRef, Runtime},
    worker::Stages,
};

pub(super) use readings::{Machine, Readings};

/// How many pods may wait for their workers to hear that they end.
pub(super) const BACKLOG: usize = 16;
/// Between two looks at what pods have on disk.
const DISK_CHECK: SignedDuration = SignedDuration::from_secs(60);
/// How long the next eviction waits for the cleanup of a pod, beyond its grace period.
const CLEANUP_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);
/// The same under disk pressure, where millions of files may have to be deleted.
const DISK_CLEANUP_TIMEOUT: SignedDuration = SignedDuration::from_secs(120);
/// Time for deleted data to show as free: containerd removes snapshots in the background, and so do XFS and Btrfs with blocks.
const FREE_DELAY: Duration = Duration::from_secs(2);

/// The uid of a pod, and why it ends.
pub(super) type Order = (String, Ending);

/// Watches over a node.
pub(super) struct Evictor {
    pub(super) readings: Box<dyn Readings>,
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) stages: Stages,
    pub(super) config: Arc<Config>,
    pub(super) clock: Clock,
    pub(super) metrics: crate::metrics::Metrics,
    pub(super) events: Recorder,
    pub(super) table: PodTable,
    pub(super) images: Reclaim,
    pub(super) orders: mpsc::Sender<Order>,
    pub(super) pressures: watch::Sender<[bool; 3]>,
}

/// What it remembers from one look to the next.
#[derive(Default)]
struct Memory {
    watch: Watch,
    /// The last look at what pods have on disk.
    disks: Option<Timestamp>,
    /// Evicted pods that are not cleaned up yet, each with the end of its grace period.
    ending: Vec<(PodRef, Timestamp)>,
    /// The pods that were told to go. The API server may not know yet that they have, or not answer at all.
    told: BTreeSet<String>,
}

impl Evictor {
    /// Looks at the node now and again. Does not return.
    pub(super) async fn run(self) {
        if self.config.capacity.is_some() || self.config.files == Files::Skip {
            // A node of given size is not this machine, and one that runs nothing takes nothing of it.
            std::future::pending::<()>().await;
        }
        let mut memory = Memory::default();
        SIGNALS.into_iter().for_each(|signal| self.metrics.declare(Metric::Evictions, signal));
        loop {
            if let Err(error) = self.round(&mut memory).await {
                tracing::warn!(%error, "failed to get pod resource usage");
            }
            tokio::time::sleep(self.config.status_check).await;
        }
    }

    async fn round(&self, memory: &mut Memory) -> Result<()> {
        let now = self.clock.now();
        // Before the signals are read, so that they include what these pods have freed.
        self.forget_cleaned_up(memory, now).await;
        let starved = self.check_thresholds(memory).await;
        let is_on_disk = starved.is_none_or(|starved| starved.resource.is_on_disk());
        let is_awaited = |(_, end): &(PodRef, Timestamp)| is_on_disk || now < *end + CLEANUP_TIMEOUT;
        if self.end_excessive(memory, now).await? || memory.ending.iter().any(is_awaited) {
            return Ok(());
        }
        let Some(starved) = starved else { return Ok(()) };
        let text = format!("Attempting to reclaim {}", starved.resource.name());
        self.events.node(&self.config.node_name, Level::Warning, "EvictionThresholdMet", text);
        let Some(starved) = self.reclaim(starved, memory).await else { return Ok(()) };
        let candidates = self.candidates(memory, starved.resource, |_| true).await?;
        match victim(&starved, &candidates) {
            Some(candidate) => self.evict(&starved, candidate, memory).await,
            None => tracing::warn!(resource = starved.resource.name(), "no pod can be evicted"),
        }
        Ok(())
    }

    /// Updates the node's pressure conditions, and returns the resource to reclaim.
    async fn check_thresholds(&self, memory: &mut Memory) -> Option<Starved> {
        let left = self.readings.left().await;
        let (pressures, starved) = memory.watch.look(&self.config, &left, self.clock.now());
        self.pressures.send_if_modified(|known| std::mem::replace(known, pressures) != pressures);
        starved
    }

    async fn forget_cleaned_up(&self, memory: &mut Memory, now: Timestamp) {
        memory.told.retain(|uid| self.table.kept(uid).is_some());
        for (pod, end) in std::mem::take(&mut memory.ending) {
            if now < end + DISK_CLEANUP_TIMEOUT
                && (self.stages.runs(&pod.uid) || self.has_leftovers(&pod).await)
            {
                memory.ending.push((pod, end));
            }
        }
    }

    /// Under disk pressure removes dead containers, then the images that this leaves unused. Returns what is still short.
    async fn reclaim(&self, starved: Starved, memory: &mut Memory) -> Option<Starved> {
        if !starved.resource.is_on_disk() {
            return Some(starved);
        }
        self.remove_dead_containers().await;
        if starved.filesystem != Filesystem::Node {
            self.images.all_unused().await;
        }
        tokio::time::sleep(FREE_DELAY).await;
        self.check_thresholds(memory).await
    }

    /// The pods that may go, with what they use.
    async fn candidates(
        &self,
        memory: &Memory,
        resource: Resource,
        which: fn(&Pod) -> bool,
    ) -> Result<Vec<Candidate>> {
        let is_told = |pod: &Pod| memory.told.contains(&pod_ref(pod).uid);
        let may_go = |pod: &Arc<Pod>| !is_over(pod) && !is_critical(pod) && !is_told(pod) && which(pod);
        let pods: Vec<Arc<Pod>> = self.table.all().into_iter().filter(may_go).collect();
        if pods.is_empty() {
            return Ok(Vec::new());
        }
        let used = self.readings.usage(resource).await?.pods;
        let of = |pod: &Pod| used.iter().find(|one| one.pod_ref.uid == pod_ref(pod).uid).cloned();
        Ok(pods.into_iter().map(|pod| Candidate { used: of(&pod), pod }).collect())
    }

    async fn evict(&self, starved: &Starved, candidate: &Candidate, memory: &mut Memory) {
        let own =
            candidate.pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds).unwrap_or(30);
        let longest = i64::try_from(self.config.eviction_max_pod_grace.as_secs()).unwrap_or(i64::MAX);
        let grace = if starved.is_hard { 1 } else { own.min(longest) };
        self.metrics.observe(Metric::Evictions, SIGNALS[starved.crossed.signal], Duration::ZERO);
        self.order(memory, pod_ref(&candidate.pod), message(starved, candidate), grace, true).await;
    }

    /// Ends pods that have more on disk than they may; whether there were any.
    async fn end_excessive(&self, memory: &mut Memory, now: Timestamp) -> Result<bool> {
        let is_due = memory.disks.is_none_or(|last| now.duration_since(last) >= DISK_CHECK);
        if !is_due {
            return Ok(false);
        }
        memory.disks = Some(now);
        let mut any = false;
        for candidate in self.candidates(memory, Resource::Storage, is_limited).await? {
            if let Some(message) = excess(&candidate) {
                any = true;
                self.order(memory, pod_ref(&candidate.pod), message, 1, false).await;
            }
        }
        Ok(any)
    }

    async fn order(&self, memory: &mut Memory, pod: PodRef, message: String, grace: i64, disrupts: bool) {
        let uid = pod.uid.clone();
        memory.ending.push((pod, self.clock.now() + SignedDuration::from_secs(grace.clamp(0, 24 * 3600))));
        memory.told.insert(uid.clone());
        tracing::info!(uid, message, "evicting a pod");
        let ending = Ending { reason: EVICTED, message, grace: Some(grace), disrupts };
        // Nobody takes orders any more when the agent ends.
        let _unheard = self.orders.send((uid, ending)).await;
    }
}
