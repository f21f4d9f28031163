//! Runs the randomized model-based test of reads and watches on partitioned Raft groups, on disk and over gRPC.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fastrand::Rng;
use kube_shared_base::Clock;
use kube_store::internal::MemoryEngine;
use kube_store::internal::simulation::{
    self, FaultyStore, Invariant, InvariantResult, ModelTestEnvironment, ModelTestReport,
    SingleStoreEnvironment, StoreFault,
};
use kube_store::raft::{LocalNetwork, RaftConfig, RaftStore};
use kube_store::{Config, EmbeddedStore, EtcdServer, EtcdStore, Member, MemoryStore, Store, StoreExt};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

const STEPS: usize = 400;

/// Runs the model test of `seed`, and panics if the store stops answering.
async fn exercise(
    seed: u64,
    environment: &mut impl ModelTestEnvironment,
) -> InvariantResult<ModelTestReport> {
    // A partitioned group, on its paused clock, waits up to 500 seconds for a watch.
    let limit = Duration::from_mins(if Clock::is_paused() { 60 } else { 2 });
    let run = tokio::time::timeout(limit, simulation::exercise(seed, STEPS, environment));
    run.await.unwrap_or_else(|_| panic!("seed {seed} did not finish within {limit:?}"))
}

/// A Raft group in which one member is occasionally partitioned for long enough to need a snapshot.
struct PartitionedRaftGroup {
    network: LocalNetwork,
    members: Vec<Arc<dyn Store>>,
    partitioned: Option<usize>,
    rng: Rng,
    /// The number of times that the test may still wait for watch responses before it times out.
    waits_left: usize,
}

impl PartitionedRaftGroup {
    async fn new(seed: u64, fault: Option<StoreFault>) -> Self {
        let network = LocalNetwork::default();
        let mut members = Vec::new();
        for id in 1..=3 {
            // No request may fail in this test, so the timeout must outlast any election.
            let timeout = Duration::from_secs(600);
            let config = RaftConfig { keep_entries: 5, timeout, ..RaftConfig::member(id, 3) };
            let member =
                RaftStore::open(MemoryEngine::default(), config, network.transport(id)).await.unwrap();
            network.attach(id, member.inbox());
            let member: Arc<dyn Store> = Arc::new(member);
            members.push(
                fault.map_or_else(
                    || member.clone(),
                    |fault| Arc::new(FaultyStore::new(member.clone(), fault)),
                ),
            );
        }
        Self { network, members, partitioned: None, rng: Rng::with_seed(seed), waits_left: 10_000 }
    }
}

#[async_trait]
impl ModelTestEnvironment for PartitionedRaftGroup {
    async fn step(&mut self) -> Vec<Arc<dyn Store>> {
        if self.rng.u8(..20) == 0 {
            self.partitioned = if self.partitioned.is_none() { Some(self.rng.usize(..3)) } else { None };
            let cut: Vec<u64> = self.partitioned.iter().map(|at| *at as u64 + 1).collect();
            self.network.cut_off(&cut);
        }
        // Use a formerly partitioned member only once it has caught up, because a snapshot install leaves the
        // outcome of a write unknown.
        let mut revisions = Vec::new();
        for member in &self.members {
            revisions.push(member.revision().await.unwrap());
        }
        let newest = revisions.iter().max().copied();
        let is_usable = |at: &usize| Some(*at) != self.partitioned && revisions.get(*at).copied() == newest;
        (0..self.members.len()).filter(is_usable).map(|at| self.members[at].clone()).collect()
    }

    async fn idle(&mut self) -> bool {
        self.network.cut_off(&[]);
        tokio::time::sleep(Duration::from_millis(50)).await;
        self.waits_left -= 1;
        self.waits_left > 0
    }
}

/// A store that delivers watch responses asynchronously, and the number of times that the test may still wait
/// for them.
struct DelayedWatchStoreFixture(Arc<dyn Store>, usize);

#[async_trait]
impl ModelTestEnvironment for DelayedWatchStoreFixture {
    async fn step(&mut self) -> Vec<Arc<dyn Store>> {
        vec![self.0.clone()]
    }

    async fn idle(&mut self) -> bool {
        tokio::time::sleep(Duration::from_millis(5)).await;
        self.1 -= 1;
        self.1 > 0
    }
}

/// Adds one run's statistics to `sum`, so that tests can assert their coverage.
fn accumulate(sum: &mut ModelTestReport, outcome: &ModelTestReport) {
    sum.revisions += outcome.revisions;
    sum.reads += outcome.reads;
    sum.watches += outcome.watches;
    sum.cut += outcome.cut;
    sum.told += outcome.told;
}

#[tokio::test]
async fn memory_store_passes_randomized_model_test() {
    let mut sum = ModelTestReport::default();
    for seed in 0..60 {
        let outcome = exercise(seed, &mut SingleStoreEnvironment(Arc::new(MemoryStore::new()))).await;
        accumulate(&mut sum, &outcome.unwrap_or_else(|violation| panic!("seed {seed}: {violation}")));
    }
    assert!(sum.revisions > 5_000 && sum.reads > 3_000 && sum.watches > 1_000, "{sum:?}");
    assert!(sum.told > 20_000 && sum.cut > 100, "{sum:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_store_passes_randomized_model_test() {
    for seed in 100..104 {
        let dir = crate::real_etcd::scratch();
        let store = Arc::new(EmbeddedStore::open(dir.path(), Config::default()).await.unwrap());
        let outcome = exercise(seed, &mut DelayedWatchStoreFixture(store, 2_000)).await;
        outcome.unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    }
}

#[tokio::test(start_paused = true)]
async fn partitioned_raft_group_passes_randomized_model_test() {
    for seed in 200..212 {
        let outcome = exercise(seed, &mut PartitionedRaftGroup::new(seed, None).await).await;
        outcome.unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    }
}

/// The model-based test must detect injected bugs on a Raft group as it does on an in-memory store.
#[tokio::test(start_paused = true)]
async fn model_test_detects_injected_bugs_in_partitioned_raft_group() {
    for (fault, rules) in [
        (StoreFault::BackInTime, &[Invariant::WatchOrder][..]),
        (StoreFault::PastForFuture, &[Invariant::WatchStart]),
        (StoreFault::ProgressOfNow, &[Invariant::WatchStart]),
        (StoreFault::SkipEvent, &[Invariant::WatchGap, Invariant::WatchProgress]),
    ] {
        let violation =
            exercise(200, &mut PartitionedRaftGroup::new(200, Some(fault)).await).await.unwrap_err();
        assert!(rules.contains(&violation.rule), "{fault:?}: {violation}");
    }
}

/// Serves a store over gRPC, and returns a test environment with a client for it.
async fn serve_over_grpc(store: Arc<dyn Store>) -> DelayedWatchStoreFixture {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(EtcdServer::new(store, Member::default()).serve(listener, CancellationToken::new()));
    DelayedWatchStoreFixture(Arc::new(EtcdStore::connect(endpoint).await.unwrap()), 2_000)
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_server_passes_randomized_model_test() {
    for seed in 300..306 {
        let outcome = exercise(seed, &mut serve_over_grpc(Arc::new(MemoryStore::new())).await).await;
        outcome.unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn model_test_detects_injected_bugs_behind_etcd_server() {
    for (fault, rules) in [
        (StoreFault::SkipEvent, &[Invariant::WatchGap, Invariant::WatchProgress][..]),
        (StoreFault::Twice, &[Invariant::WatchTwice]),
        (StoreFault::ForgetDeletes, &[Invariant::WatchGap, Invariant::WatchProgress]),
        (StoreFault::LoseWrite, &[Invariant::Revisions, Invariant::Linearizable]),
        (StoreFault::StaleRead, &[Invariant::Linearizable]),
    ] {
        let mut outcome = None;
        for seed in 300..320 {
            let faulty = Arc::new(FaultyStore::new(Arc::new(MemoryStore::new()), fault));
            outcome = exercise(seed, &mut serve_over_grpc(faulty).await).await.err();
            if outcome.is_some() {
                break;
            }
        }
        let Some(violation) = outcome else { panic!("{fault:?} was not seen") };
        assert!(rules.contains(&violation.rule), "{fault:?}: {violation}");
    }
}

/// etcd 3.4 and 3.5 send wrong progress notifications and drop delete events, which later releases fix
/// (issues 15220, 18089, 19179 and 20221). Detecting those shows that the injected bugs are realistic.
#[tokio::test(flavor = "multi_thread")]
async fn model_test_detects_known_watch_bugs_of_old_etcd() {
    let Some(version) = crate::real_etcd::version() else { return };
    if !version.starts_with("3.4.") && !version.starts_with("3.5.") {
        return test_support::skip("needs etcd 3.4 or 3.5");
    }
    for seed in 300..330 {
        let Some(etcd) = crate::real_etcd::RealEtcdProcess::start().await else { return };
        if let Err(violation) =
            exercise(seed, &mut DelayedWatchStoreFixture(Arc::new(etcd.store.clone()), 2_000)).await
        {
            let known = [Invariant::WatchProgress, Invariant::WatchGap, Invariant::WatchStart];
            assert!(known.contains(&violation.rule), "{violation}");
            return;
        }
    }
    panic!("etcd {version} kept all rules");
}
