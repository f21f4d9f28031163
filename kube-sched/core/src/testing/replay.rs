//! Replays a benchmark workload without an API server, scheduling its pods one by one against a snapshot.

use std::sync::Arc;

use fastrand::Rng;

use super::bench_workload::BenchWorkload;
use crate::framework::Profile;
use crate::{Decision, EquivalenceCache, Error, NodeInfo, PodInfo, Snapshot};

/// A prepared benchmark workload that can be replayed any number of times.
#[derive(Debug)]
pub struct Replay {
    cluster: Snapshot,
    measured: Vec<PodInfo>,
}

/// The statistics of one replay.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplayStats {
    /// The number of pods that were assigned a node.
    pub placed: usize,
    /// The number of pod and node pairs evaluated.
    pub pairs: usize,
    /// The number of preempted pods.
    pub victims: usize,
}

impl Replay {
    /// Prepares a workload: adds its nodes, and assigns its initial pods to them round-robin.
    ///
    /// # Errors
    /// [`Error::Decode`] and [`Error::Quantity`] if an object is invalid.
    pub fn new(shape: &BenchWorkload) -> Result<Self, Error> {
        let mut cluster = Snapshot::new();
        for (name, labels) in shape.namespaces() {
            cluster.upsert_namespace(&name, labels);
        }
        let mut names: Vec<Arc<str>> = Vec::new();
        for node in &shape.nodes()? {
            let node = NodeInfo::parse(node)?;
            names.push(Arc::clone(&node.name));
            cluster.upsert_node(Arc::new(node));
        }
        for (pod, node) in shape.initial()?.into_iter().zip(names.iter().cycle()) {
            cluster.assume(&PodInfo::parse(pod)?, node);
        }
        let measured = shape.measured()?.into_iter().map(PodInfo::parse).collect::<Result<_, _>>()?;
        Ok(Self { cluster, measured })
    }

    /// The snapshot before the measured pods are scheduled.
    #[must_use]
    pub fn cluster(&self) -> &Snapshot {
        &self.cluster
    }

    /// The pods whose scheduling is measured.
    #[must_use]
    pub fn pods(&self) -> &[PodInfo] {
        &self.measured
    }

    /// Schedules all pods, preempting if necessary; the same seed gives the same placements.
    pub fn run(&self, profile: &Profile, seed: u64) -> ReplayStats {
        let mut run = WorkloadReplayState {
            snapshot: self.cluster.fork(),
            profile,
            rng: Rng::with_seed(seed),
            reuse: EquivalenceCache::default(),
        };
        let mut replayed = ReplayStats::default();
        for pod in &self.measured {
            run.schedule_pod(pod, &mut replayed);
        }
        replayed
    }
}

struct WorkloadReplayState<'a> {
    snapshot: Snapshot,
    profile: &'a Profile,
    rng: Rng,
    reuse: EquivalenceCache,
}

impl WorkloadReplayState<'_> {
    fn schedule_pod(&mut self, pod: &PodInfo, replayed: &mut ReplayStats) {
        let decision = self.decide(pod, replayed);
        let preemption = decision.preemption.clone();
        self.reuse.recycle(decision);
        let Some(preemption) = preemption else { return };

        // There is no kubelet to wait for, so the victims go at once.
        let node: Arc<str> = self.snapshot.view(preemption.node).name().into();
        self.snapshot.nominate(Arc::new(pod.clone()), Arc::clone(&node));
        for victim in &preemption.victims {
            self.snapshot.remove_pod(victim);
        }
        replayed.victims += preemption.victims.len();

        // Schedule the preemptor again with `nominatedNodeName` set, as it would come back from the API server.
        let decision = self.decide(&pod.nominated_to(&node), replayed);
        self.reuse.recycle(decision);
    }

    fn decide(&mut self, pod: &PodInfo, replayed: &mut ReplayStats) -> Decision {
        let decision = self.reuse.schedule(&self.snapshot, pod, self.profile, &mut self.rng);
        replayed.pairs += decision.feasible.len() + decision.refused.len();
        if let Some(node) = decision.node() {
            self.snapshot.assume(pod, node);
            replayed.placed += 1;
        }
        decision
    }
}
