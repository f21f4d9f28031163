//! Evicts pods from a node under memory, disk or PID pressure, and pods that exceed their ephemeral storage limits.
//!
//! `plan`
//! evaluates the thresholds and `choice` picks the pod; this module does the I/O.

mod choice;
mod plan;
mod readings;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, sync::Arc};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::{mpsc, watch};

use self::{
    choice::{Candidate, excess, is_limited, message, victim},
    plan::{Resource, Starved, Watch},
};
use super::{PodTable, images::Reclaim};
use crate::{
    Clock, Result,
    config::{Config, Files},
    events::{Level, Recorder},
    metrics::Metric,
    node::SIGNALS,
    pod::{observed::Ending, phase::is_over, pressure::is_critical, spec::pod_ref},
};

pub(super) use readings::{Machine, Readings};

/// How many pods may wait for their workers to hear that they end.
pub(super) const BACKLOG: usize = 16;
/// Between two looks at what pods have on disk.
const DISK_CHECK: SignedDuration = SignedDuration::from_secs(60);
/// How long the end of one pod is waited for, beside the time that it has, before another one is asked to go.
const LONGEST_END: SignedDuration = SignedDuration::from_secs(30);

/// The uid of a pod, and why it ends.
pub(super) type Order = (String, Ending);

/// Watches over a node.
pub(super) struct Evictor {
    pub(super) readings: Box<dyn Readings>,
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
    /// The pod that went last, and until when it is waited for.
    last: Option<(String, Timestamp)>,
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
        let (now, left) = (self.clock.now(), self.readings.left().await);
        let (pressures, starved) = memory.watch.look(&self.config, &left, now);
        self.pressures.send_if_modified(|known| std::mem::replace(known, pressures) != pressures);
        memory.told.retain(|uid| self.table.kept(uid).is_some());
        if self.is_ending(memory, now) || self.end_excessive(memory, now).await? {
            return Ok(());
        }
        let Some(starved) = starved else { return Ok(()) };
        let name = starved.resource.name();
        let text = format!("Attempting to reclaim {name}");
        self.events.node(&self.config.node_name, Level::Warning, "EvictionThresholdMet", text);
        if starved.resource.is_on_disk() && self.reclaim_images(&starved).await {
            return Ok(());
        }
        let candidates = self.candidates(memory, starved.resource, |_| true).await?;
        match victim(starved.resource, &candidates) {
            Some(candidate) => self.evict(&starved, candidate, memory, now).await,
            None => tracing::warn!(resource = name, "no pod can be evicted"),
        }
        Ok(())
    }

    /// Whether the pod that was told to go last has not gone: what it leaves may be enough.
    fn is_ending(&self, memory: &Memory, now: Timestamp) -> bool {
        let last = memory.last.as_ref().filter(|(_, until)| now < *until);
        last.is_some_and(|(uid, _)| self.table.get(uid).is_some_and(|pod| runs(&pod)))
    }

    /// Removes images that nobody uses; whether that is enough.
    async fn reclaim_images(&self, starved: &Starved) -> bool {
        self.images.all_unused().await;
        let left = self.readings.left().await[starved.crossed.signal];
        left.free >= starved.crossed.least
    }

    /// The pods that may go, with what they use.
    async fn candidates(
        &self,
        memory: &Memory,
        resource: Resource,
        which: fn(&Pod) -> bool,
    ) -> Result<Vec<Candidate>> {
        let is_told = |pod: &Pod| memory.told.contains(&pod_ref(pod).uid);
        let may_go = |pod: &Arc<Pod>| runs(pod) && !is_critical(pod) && !is_told(pod) && which(pod);
        let pods: Vec<Arc<Pod>> = self.table.all().into_iter().filter(may_go).collect();
        if pods.is_empty() {
            return Ok(Vec::new());
        }
        let used = self.readings.usage(resource).await?.pods;
        let of = |pod: &Pod| used.iter().find(|one| one.pod_ref.uid == pod_ref(pod).uid).cloned();
        Ok(pods.into_iter().map(|pod| Candidate { used: of(&pod), pod }).collect())
    }

    async fn evict(&self, starved: &Starved, candidate: &Candidate, memory: &mut Memory, now: Timestamp) {
        let own =
            candidate.pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds).unwrap_or(30);
        let longest = i64::try_from(self.config.eviction_max_pod_grace.as_secs()).unwrap_or(i64::MAX);
        let grace = if starved.is_hard { 1 } else { own.min(longest) };
        let uid = pod_ref(&candidate.pod).uid;
        let end = SignedDuration::from_secs(grace.clamp(0, 24 * 3600));
        self.metrics.observe(Metric::Evictions, SIGNALS[starved.crossed.signal], std::time::Duration::ZERO);
        memory.last = Some((uid.clone(), now + end + LONGEST_END));
        self.order(memory, uid, message(starved, candidate), grace, true).await;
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
                self.order(memory, pod_ref(&candidate.pod).uid, message, 1, false).await;
            }
        }
        Ok(any)
    }

    async fn order(&self, memory: &mut Memory, uid: String, message: String, grace: i64, disrupts: bool) {
        memory.told.insert(uid.clone());
        tracing::info!(uid, message, "evicting a pod");
        let ending = Ending { reason: "Evicted", message, grace: Some(grace), disrupts };
        // Nobody takes orders any more when the agent ends.
        let _unheard = self.orders.send((uid, ending)).await;
    }
}

/// Whether something of a pod may run, and goes on to.
fn runs(pod: &Pod) -> bool {
    !is_over(pod) && pod.metadata.deletion_timestamp.is_none()
}
