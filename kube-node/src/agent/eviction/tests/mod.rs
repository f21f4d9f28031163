mod ranking;
mod volumes;

use async_trait::async_trait;
use kube_node_host::usage::DirUsage;
use parking_lot::Mutex;
use serde_json::{Value, from_value, json};
use tokio_util::sync::CancellationToken;

use super::{
    disk_usage::{DiskUsage, MeasuredVolume},
    *,
};
use crate::{
    agent::tests::api::FakeApi,
    api::stats::summary::{self, CpuMemoryStats, FsStats, VolumeSummary},
    host::availability::Availability,
    runtime::fake::FakeRuntime,
    state::termination_stages::PodTerminationStage,
};

#[derive(Default)]
struct FakeStats {
    signals: SignalObservations,
    pods: Vec<PodSummary>,
    volumes: Vec<MeasuredVolume>,
    has_layers_on_node_fs: bool,
    is_disk_hung: bool,
}

#[derive(Clone, Default)]
struct FakeStatsProvider(Arc<Mutex<FakeStats>>);

#[async_trait]
impl EvictionStatsProvider for FakeStatsProvider {
    async fn read_signals(&self, group: SignalGroup) -> SignalObservations {
        let mut signals = self.0.lock().signals;
        for signal in Signal::ALL {
            if matches!(signal, Signal::Memory | Signal::Pids) != (group == SignalGroup::Compute) {
                signals[signal] = Availability::default();
            }
        }
        signals
    }

    async fn has_layers_on_node_fs(&self) -> bool {
        self.0.lock().has_layers_on_node_fs
    }

    async fn usage(&self, _: EvictionResource) -> Result<Vec<PodSummary>> {
        Ok(self.0.lock().pods.clone())
    }

    async fn disk_usage(&self) -> DiskUsage {
        if self.0.lock().is_disk_hung {
            std::future::pending::<()>().await;
        }
        let stats = self.0.lock();
        let images = DirUsage { bytes: 100 << 20, files: 1000 };
        DiskUsage { pods: stats.pods.clone(), volumes: stats.volumes.clone(), images }
    }
}

struct EvictionFixture {
    root: tempfile::TempDir,
    stats: FakeStatsProvider,
    evictor: EvictionManager,
    compute: EvictionState,
    disk: EvictionState,
    requests: mpsc::Receiver<EvictionRequest>,
    api: FakeApi,
}

const FULLY_AVAILABLE: Availability = Availability { available: 1000 << 20, capacity: 1000 << 20 };

impl EvictionFixture {
    fn new() -> Self {
        let clock = Clock::starting_at("2026-01-01T00:00:00Z".parse().unwrap());
        let api = FakeApi::new(clock);
        let stats = FakeStatsProvider::default();
        let (events, write) =
            KubeletEventRecorder::new(api.client(), clock, "n1".to_owned(), CancellationToken::new());
        tokio::spawn(write);
        let (evictions, received) = mpsc::channel(QUEUE_CAPACITY);
        stats.0.lock().signals = SignalObservations::all(FULLY_AVAILABLE);
        let root = tempfile::tempdir().unwrap();
        let evictor = EvictionManager {
            metrics: crate::state::metrics::KubeletMetrics::default(),
            stats: Box::new(stats.clone()),
            runtime: Arc::new(FakeRuntime::new(clock, Vec::new())),
            stages: PodTerminationTracker::default(),
            config: Arc::new(Config { root_dir: root.path().to_owned(), ..Config::default() }),
            volumes: LocalVolumeTracker::new(root.path()),
            trash: None,
            ownership: PodOwnershipRecords::default(),
            clock,
            events,
            table: PodTable::default(),
            images: ImageReclaimer::disconnected(),
            requests: evictions,
            pressures: watch::channel(NodePressure::NONE).0,
        };
        let disk = EvictionState { group: SignalGroup::Disk, ..EvictionState::default() };
        Self { root, stats, evictor, compute: EvictionState::default(), disk, requests: received, api }
    }

    /// Adds a running pod with the given memory and disk usage in MiB.
    fn add_pod(&self, name: &str, spec: Value, memory: u64, disk: u64) {
        let mut spec = spec;
        if spec["containers"].is_null() {
            spec["containers"] = json!([{"name": "c"}]);
        }
        let meta = json!({"name": name, "uid": name});
        let pod =
            from_value(json!({"metadata": meta, "spec": spec, "status": {"phase": "Running"}})).unwrap();
        self.evictor.table.insert(PodUid::from(name), Arc::new(pod));
        let written = FsStats { used_bytes: disk << 20, ..FsStats::default() };
        let used = CpuMemoryStats {
            memory: Some(summary::MemoryStats {
                working_set_bytes: memory << 20,
                ..summary::MemoryStats::default()
            }),
            ..CpuMemoryStats::default()
        };
        let container = summary::ContainerSummary {
            name: "c".into(),
            used: used.clone(),
            rootfs: Some(written),
            ..Default::default()
        };
        self.stats.0.lock().pods.push(summary::PodSummary {
            pod_ref: PodRef { uid: name.into(), ..PodRef::default() },
            containers: vec![container],
            used,
            ephemeral_storage: Some(written),
            volume: vec![VolumeSummary { name: "scratch".into(), disk: written, claim: None }],
            ..summary::PodSummary::default()
        });
    }

    fn edit_pod(&self, name: &str, change: impl FnOnce(&mut Pod)) {
        let mut pod = Pod::clone(&self.evictor.table.get(name).unwrap());
        change(&mut pod);
        self.evictor.table.insert(PodUid::from(name), Arc::new(pod));
    }

    fn set_free_disk(&self, mebibytes: u64) {
        for signal in [Signal::NodeFsBytes, Signal::ImageFsBytes] {
            self.stats.0.lock().signals[signal].available = mebibytes << 20;
        }
    }

    fn fill_disk(&self) {
        self.set_free_disk(50);
    }

    /// Runs one eviction round and returns the UIDs of the evicted pods.
    async fn evicted(&mut self) -> Vec<String> {
        self.synchronize().await.into_iter().map(|(uid, _)| uid).collect()
    }

    /// Advances the clock by a minute, runs one eviction round and returns the eviction requests.
    async fn synchronize(&mut self) -> Vec<(String, PodTermination)> {
        tokio::time::advance(Duration::from_secs(61)).await;
        self.evictor.synchronize(&mut self.compute).await.unwrap();
        self.evictor.synchronize(&mut self.disk).await.unwrap();
        let requests = std::iter::from_fn(|| self.requests.try_recv().ok());
        requests.map(|request| (request.uid.to_string(), request.termination)).collect()
    }
}

fn spec_with_memory_request(memory: &str) -> Value {
    json!({"containers": [{"name": "c", "resources": {"requests": {"memory": memory}}}]})
}

#[tokio::test(start_paused = true)]
async fn disk_pressure_from_a_deleted_pod_evicts_nobody_during_its_cleanup() {
    // The pod has either left the table already, or finished beside a bystander that is worth evicting.
    for (is_measured, bystander_mib) in [(false, 1), (true, 100)] {
        let mut node = EvictionFixture::new();
        node.add_pod("bystander", json!({}), 0, bystander_mib);
        if is_measured {
            node.add_pod("filler", json!({}), 0, 800);
            node.edit_pod("filler", |pod| pod.status.as_mut().unwrap().phase = Some("Failed".into()));
        }
        node.fill_disk();

        let stats = node.stats.clone();
        let clean_up = async {
            tokio::time::sleep(Duration::from_secs(5)).await;
            stats.0.lock().signals = SignalObservations::all(FULLY_AVAILABLE);
        };
        let (result, ()) = tokio::join!(node.evictor.synchronize(&mut node.disk), clean_up);
        result.unwrap();
        assert!(node.requests.try_recv().is_err(), "{is_measured}");

        node.fill_disk();
        assert_eq!(node.evicted().await, ["bystander"], "the shortage lasts");
    }
}

#[tokio::test(start_paused = true)]
async fn disk_pressure_removes_only_the_logs_of_own_deleted_pods() {
    let mut node = EvictionFixture::new();
    let log_dir = node.root.path().join("logs");
    let config = Config { log_dir: log_dir.clone(), ..Config::clone(&node.evictor.config) };
    node.evictor.ownership = PodOwnershipRecords::open(&config, "fake").await.0;

    let own = ["deleted", "running", "unlisted"];
    node.evictor.ownership.claim(own.map(PodUid::from).into()).await.unwrap();
    node.add_pod("running", json!({}), 0, 1);
    std::fs::create_dir_all(config.root_dir.join("pods/unlisted")).unwrap();
    let dirs = ["deleted", "running", "unlisted", "foreign"].map(|uid| log_dir.join(format!("a_b_{uid}")));
    for dir in &dirs {
        std::fs::create_dir_all(dir).unwrap();
    }

    node.synchronize().await;
    assert!(dirs[0].exists(), "log agents get their time while the disk has room");
    node.fill_disk();
    node.synchronize().await;
    assert_eq!(dirs.map(|dir| dir.exists()), [false, true, true, true]);
}

#[tokio::test(start_paused = true)]
async fn memory_pressure_evicts_pods_one_at_a_time_by_rank() {
    let mut node = EvictionFixture::new();
    node.add_pod("modest", spec_with_memory_request("100Mi"), 50, 0);
    node.add_pod("greedy", spec_with_memory_request("10Mi"), 60, 0);
    node.add_pod("greedier", spec_with_memory_request("10Mi"), 80, 0);
    let important = json!({"priority": 10, "containers": [{"name": "c"}]});
    node.add_pod("important", important, 500, 0);
    node.add_pod("critical", json!({"priority": 2_000_000_000}), 900, 0);
    assert_eq!(node.synchronize().await, []);
    node.stats.0.lock().signals.memory.available = 50 << 20;
    for (name, detail) in [("greedier", "80Mi"), ("greedy", "60Mi"), ("important", "500Mi"), ("modest", "")] {
        let evictions = node.synchronize().await;
        let (uid, ending) = &evictions[0];
        assert_eq!((uid.as_str(), evictions.len()), (name, 1));
        assert!(ending.message.starts_with(
            "The node was low on resource: memory. Threshold quantity: 100Mi, available: 50Mi. "
        ));
        assert!(ending.message.contains(detail), "{}", ending.message);
        assert_eq!((ending.reason.as_str(), ending.grace, ending.is_disruption), ("Evicted", Some(1), true));
        node.evictor.table.remove(name);
    }
    assert_eq!(node.synchronize().await, [], "the critical one stays");
    assert_eq!(*node.evictor.pressures.borrow(), NodePressure::MEMORY_ONLY);
    assert!(node.api.event_count("EvictionThresholdMet") > 0);
}

#[tokio::test(start_paused = true)]
async fn eviction_waits_for_previous_pod_to_terminate() {
    let mut node = EvictionFixture::new();
    node.add_pod("a", json!({}), 50, 0);
    node.add_pod("b", json!({}), 40, 0);
    node.stats.0.lock().signals.memory.available = 0;
    node.evictor.stages.set(PodUid::from("a"), PodTerminationStage::Running);
    assert_eq!(node.synchronize().await.len(), 1);
    node.evictor.synchronize(&mut node.compute).await.unwrap();
    assert!(node.requests.try_recv().is_err(), "it is still ending");
    // The API server is unreachable, so the evicted pod stays in the pod table.
    node.stats.0.lock().pods.retain(|pod| pod.pod_ref.uid != "a");
    let evicted: Vec<String> = node.synchronize().await.into_iter().map(|(uid, _)| uid).collect();
    assert_eq!(evicted, ["b"]);
}

#[tokio::test(start_paused = true)]
async fn disk_pressure_evicts_pod_with_highest_disk_usage() {
    let mut node = EvictionFixture::new();
    node.add_pod("small", json!({}), 900, 10);
    node.add_pod("large", json!({}), 10, 400);
    node.fill_disk();
    let evictions = node.synchronize().await;
    let expected = "The node was low on resource: ephemeral-storage. Threshold quantity: 150Mi, available: 50Mi. \
        Container c was using 400Mi, request is 0, has larger consumption of ephemeral-storage. ";
    assert_eq!((evictions[0].0.as_str(), evictions[0].1.message.as_str()), ("large", expected));
}

#[tokio::test(start_paused = true)]
async fn pod_exceeding_local_storage_limit_is_evicted() {
    let scratch = |limit: &str| json!({"volumes": [{"name": "scratch", "emptyDir": {"sizeLimit": limit}}]});
    let limited = |limit: &str| json!({"containers": [{"name": "c", "resources": {"limits": {"ephemeral-storage": limit}}}]});
    let with_sidecar = |app: &str, sidecar: &str| {
        let mut spec = json!({"containers": limited(app)["containers"], "initContainers": limited(sidecar)["containers"]});
        spec["containers"][0]["name"] = "app".into();
        spec["initContainers"][0]["restartPolicy"] = "Always".into();
        spec
    };
    for (spec, expected) in [
        (with_sidecar("10Mi", "20Mi"), None),
        (
            with_sidecar("20Mi", "10Mi"),
            Some("Container c exceeded its local ephemeral storage limit \"10Mi\". "),
        ),
        (scratch("20Mi"), None),
        (scratch("10Mi"), Some("Usage of EmptyDir volume \"scratch\" exceeds the limit \"10Mi\". ")),
        (limited("20Mi"), None),
        (
            limited("10Mi"),
            Some("Pod ephemeral local storage usage exceeds the total limit of containers 10Mi. "),
        ),
    ] {
        let mut node = EvictionFixture::new();
        node.add_pod("a", spec.clone(), 0, 15);
        let evictions = node.synchronize().await;
        assert_eq!(evictions.first().map(|(_, ending)| ending.message.as_str()), expected, "{spec}");
        assert!(evictions.iter().all(|(_, ending)| !ending.is_disruption));
    }
}

#[tokio::test(start_paused = true)]
async fn disk_eviction_waits_for_previous_pod_cleanup() {
    let mut node = EvictionFixture::new();
    node.add_pod("small", json!({}), 0, 10);
    node.add_pod("large", json!({}), 0, 400);
    let volumes = node.root.path().join("pods/large");
    std::fs::create_dir_all(&volumes).unwrap();
    node.fill_disk();
    assert_eq!(node.evicted().await, ["large"]);
    node.evictor.table.remove("large");
    assert_eq!(node.evicted().await, [""; 0]);
    std::fs::remove_dir(volumes).unwrap();
    node.evictor.synchronize(&mut node.disk).await.unwrap();
    assert_eq!(node.requests.try_recv().unwrap().uid.as_str(), "small");
}

#[tokio::test(start_paused = true)]
async fn eviction_is_skipped_if_reclaim_frees_enough() {
    let mut node = EvictionFixture::new();
    let (images, mut requests) = ImageReclaimer::new();
    node.evictor.images = images;
    node.add_pod("a", json!({}), 0, 400);
    node.fill_disk();
    let stats = node.stats.clone();
    tokio::spawn(async move {
        let _done = requests.recv().await;
        stats.0.lock().signals = SignalObservations::all(FULLY_AVAILABLE);
    });
    assert_eq!(node.evicted().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn eviction_ranks_by_usage_of_starved_filesystem() {
    for (signal, expected) in [
        (Signal::NodeFsBytes, "volume"),
        (Signal::NodeFsInodes, "volume"),
        (Signal::ImageFsBytes, "layer"),
        (Signal::ImageFsInodes, "layer"),
    ] {
        let mut node = EvictionFixture::new();
        node.add_pod("layer", json!({}), 0, 0);
        node.add_pod("volume", json!({}), 0, 0);
        {
            let FakeStats { signals, pods, .. } = &mut *node.stats.0.lock();
            signals.image_fs_bytes = Availability { available: 2000 << 20, capacity: 2000 << 20 };
            signals[signal].available = 0;
            let disk = |amount: u64| {
                Some(FsStats {
                    used_bytes: amount << 20,
                    inodes_used: Some(amount << 20),
                    ..FsStats::default()
                })
            };
            for (pod, (layer, total)) in pods.iter_mut().zip([(90, 100), (1, 50)]) {
                pod.containers[0].rootfs = disk(layer);
                pod.ephemeral_storage = disk(total);
            }
        }
        assert_eq!(node.evicted().await, [expected], "{signal:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn disk_pressure_evicts_terminating_pod() {
    let mut node = EvictionFixture::new();
    node.add_pod("small", json!({}), 0, 10);
    node.add_pod("large", json!({}), 0, 400);
    node.edit_pod("large", |pod| {
        pod.metadata.deletion_timestamp = from_value(json!("2026-01-02T00:00:00Z")).unwrap()
    });
    node.fill_disk();
    assert_eq!(node.evicted().await, ["large"]);
}

#[tokio::test(start_paused = true)]
async fn writable_layers_count_toward_nodefs_if_image_filesystem_is_split() {
    for (is_split, signal, victim) in [
        (false, Signal::NodeFsBytes, &[][..]),
        (false, Signal::ImageFsBytes, &["writer"]),
        (true, Signal::NodeFsBytes, &["writer"]),
        (true, Signal::ImageFsBytes, &["idle"]),
    ] {
        let mut node = EvictionFixture::new();
        node.add_pod("idle", json!({"priority": 0}), 0, 0);
        node.add_pod("writer", json!({"priority": 1}), 0, 100);
        node.stats.0.lock().has_layers_on_node_fs = is_split;
        node.stats.0.lock().signals[signal].available = 50 << 20;
        assert_eq!(node.evicted().await, victim, "{is_split} {signal:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn pid_pressure_that_returns_evicts_the_next_pod_within_a_second() {
    let mut node = EvictionFixture::new();
    for name in ["a", "b", "c"] {
        node.add_pod(name, json!({}), 0, 0);
    }
    for pod in &mut node.stats.0.lock().pods {
        pod.processes = Some(summary::ProcessStats { process_count: 200 });
    }
    let set_free = |available| node.stats.0.lock().signals.pids = Availability { available, capacity: 840 };

    let leak = async {
        for _ in 0..3 {
            set_free(52);
            let request = tokio::time::timeout(URGENT_CHECK_INTERVAL, node.requests.recv()).await;
            assert!(request.is_ok());
            set_free(252);
            tokio::time::sleep(Duration::from_millis(3500)).await;
        }
    };
    tokio::select! {
        biased;
        () = leak => {}
        () = node.evictor.monitor(SignalGroup::Compute) => {}
    }
}
