use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::{Value, from_value, json};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::{
    agent::tests::api::FakeApi,
    node::{Left, Signals},
    runtime::fake::FakeRuntime,
    stats::summary::{self, Disk, Summary, Used, Volume},
    worker::Stage,
};

/// What a test says of the machine.
#[derive(Clone, Default)]
struct Told(Arc<Mutex<(Signals, Summary)>>);

#[async_trait]
impl Readings for Told {
    async fn left(&self) -> Signals {
        self.0.lock().0
    }

    async fn usage(&self, _: Resource) -> Result<Summary> {
        Ok(self.0.lock().1.clone())
    }
}

struct Node {
    told: Told,
    evictor: Evictor,
    memory: Memory,
    orders: mpsc::Receiver<Order>,
    api: FakeApi,
}

const PLENTY: Left = Left { free: 1000 << 20, all: 1000 << 20 };

impl Node {
    fn new() -> Self {
        let clock = Clock::starting_at("2026-01-01T00:00:00Z".parse().unwrap());
        let (api, told) = (FakeApi::new(clock), Told::default());
        let (events, write) = Recorder::new(api.client(), clock, "n1".to_owned(), CancellationToken::new());
        tokio::spawn(write);
        let (orders, received) = mpsc::channel(BACKLOG);
        told.0.lock().0 = [PLENTY; 6];
        let evictor = Evictor {
            metrics: crate::metrics::Metrics::default(),
            readings: Box::new(told.clone()),
            runtime: Arc::new(FakeRuntime::new(clock, Vec::new())),
            stages: Stages::default(),
            config: Arc::new(Config::default()),
            clock,
            events,
            table: PodTable::default(),
            images: Reclaim::none(),
            orders,
            pressures: watch::channel([false; 3]).0,
        };
        Self { told, evictor, memory: Memory::default(), orders: received, api }
    }

    /// A running pod, and what it uses: memory and disk in MiB.
    fn pod(&self, name: &str, spec: Value, memory: u64, disk: u64) {
        let mut spec = spec;
        if spec["containers"].is_null() {
            spec["containers"] = json!([{"name": "c"}]);
        }
        let meta = json!({"name": name, "uid": name});
        let pod =
            from_value(json!({"metadata": meta, "spec": spec, "status": {"phase": "Running"}})).unwrap();
        self.evictor.table.insert(name, Arc::new(pod));
        let written = Disk { used_bytes: disk << 20, ..Disk::default() };
        let used = Used {
            memory: Some(summary::Memory { working_set_bytes: memory << 20, ..summary::Memory::default() }),
            ..Used::default()
        };
        let container = summary::Container {
            name: "c".into(),
            used: used.clone(),
            rootfs: Some(written),
            ..Default::default()
        };
        self.told.0.lock().1.pods.push(summary::Pod {
            pod_ref: PodRef { uid: name.into(), ..PodRef::default() },
            containers: vec![container],
            used,
            ephemeral_storage: Some(written),
            volume: vec![Volume { name: "scratch".into(), disk: written, claim: None }],
            ..summary::Pod::default()
        });
    }

    fn fill_disk(&self) {
        for signal in [1, 3] {
            self.told.0.lock().0[signal].free = 50 << 20;
        }
    }

    /// The pods that a round evicts.
    async fn evicted(&mut self) -> Vec<String> {
        self.round().await.into_iter().map(|(uid, _)| uid).collect()
    }

    /// A look at the node a minute later; who has to go, and why.
    async fn round(&mut self) -> Vec<(String, Ending)> {
        tokio::time::advance(Duration::from_secs(61)).await;
        self.evictor.round(&mut self.memory).await.unwrap();
        std::iter::from_fn(|| self.orders.try_recv().ok()).collect()
    }
}

fn asking(memory: &str) -> Value {
    json!({"containers": [{"name": "c", "resources": {"requests": {"memory": memory}}}]})
}

#[tokio::test(start_paused = true)]
async fn a_node_short_of_memory_loses_one_pod_after_the_other() {
    let mut node = Node::new();
    node.pod("modest", asking("100Mi"), 50, 0);
    node.pod("greedy", asking("10Mi"), 60, 0);
    node.pod("greedier", asking("10Mi"), 80, 0);
    let important = json!({"priority": 10, "containers": [{"name": "c"}]});
    node.pod("important", important, 500, 0);
    node.pod("critical", json!({"priority": 2_000_000_000}), 900, 0);
    assert_eq!(node.round().await, []);
    node.told.0.lock().0[0].free = 50 << 20;
    for (name, detail) in [("greedier", "80Mi"), ("greedy", "60Mi"), ("important", "500Mi"), ("modest", "")] {
        let orders = node.round().await;
        let (uid, ending) = &orders[0];
        assert_eq!((uid.as_str(), orders.len()), (name, 1));
        assert!(ending.message.starts_with(
            "The node was low on resource: memory. Threshold quantity: 100Mi, available: 50Mi. "
        ));
        assert!(ending.message.contains(detail), "{}", ending.message);
        assert_eq!((ending.reason, ending.grace, ending.disrupts), ("Evicted", Some(1), true));
        node.evictor.table.remove(name);
    }
    assert_eq!(node.round().await, [], "the critical one stays");
    assert_eq!(*node.evictor.pressures.borrow(), [true, false, false]);
    assert!(node.api.event_count("EvictionThresholdMet") > 0);
}

#[tokio::test(start_paused = true)]
async fn the_next_pod_goes_only_when_the_last_has_gone() {
    let mut node = Node::new();
    node.pod("a", json!({}), 50, 0);
    node.pod("b", json!({}), 40, 0);
    node.told.0.lock().0[0].free = 0;
    node.evictor.stages.set("a", Stage::Runs);
    assert_eq!(node.round().await.len(), 1);
    node.evictor.round(&mut node.memory).await.unwrap();
    assert!(node.orders.try_recv().is_err(), "it is still ending");
    // The API server does not answer, so that nobody hears that it has gone.
    node.told.0.lock().1.pods.retain(|pod| pod.pod_ref.uid != "a");
    let told: Vec<String> = node.round().await.into_iter().map(|(uid, _)| uid).collect();
    assert_eq!(told, ["b"]);
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_takes_the_pod_that_fills_it() {
    let mut node = Node::new();
    node.pod("small", json!({}), 900, 10);
    node.pod("large", json!({}), 10, 400);
    node.fill_disk();
    let orders = node.round().await;
    let expected = "The node was low on resource: ephemeral-storage. Threshold quantity: 100Mi, available: 50Mi. \
        Container c was using 400Mi, request is 0, has larger consumption of ephemeral-storage. ";
    assert_eq!((orders[0].0.as_str(), orders[0].1.message.as_str()), ("large", expected));
}

#[tokio::test(start_paused = true)]
async fn a_pod_has_no_more_on_disk_than_it_may() {
    let scratch = |limit: &str| json!({"volumes": [{"name": "scratch", "emptyDir": {"sizeLimit": limit}}]});
    let limited = |limit: &str| json!({"containers": [{"name": "c", "resources": {"limits": {"ephemeral-storage": limit}}}]});
    for (spec, expected) in [
        (scratch("20Mi"), None),
        (scratch("10Mi"), Some("Usage of EmptyDir volume \"scratch\" exceeds the limit \"10Mi\". ")),
        (limited("20Mi"), None),
        (
            limited("10Mi"),
            Some("Pod ephemeral local storage usage exceeds the total limit of containers 10Mi. "),
        ),
    ] {
        let mut node = Node::new();
        node.pod("a", spec.clone(), 0, 15);
        let orders = node.round().await;
        assert_eq!(orders.first().map(|(_, ending)| ending.message.as_str()), expected, "{spec}");
        assert!(orders.iter().all(|(_, ending)| !ending.disrupts));
    }
}

#[tokio::test(start_paused = true)]
async fn disk_eviction_waits_until_the_last_pods_files_are_gone() {
    let (mut node, root) = (Node::new(), tempfile::tempdir().unwrap());
    node.evictor.config = Arc::new(Config { root_dir: root.path().to_owned(), ..Config::default() });
    node.pod("small", json!({}), 0, 10);
    node.pod("large", json!({}), 0, 400);
    let volumes = root.path().join("pods/large");
    std::fs::create_dir_all(&volumes).unwrap();
    node.fill_disk();
    assert_eq!(node.evicted().await, ["large"]);
    node.evictor.table.remove("large");
    assert_eq!(node.evicted().await, [""; 0]);
    std::fs::remove_dir(volumes).unwrap();
    node.evictor.round(&mut node.memory).await.unwrap();
    assert_eq!(node.orders.try_recv().unwrap().0, "small");
}

#[tokio::test(start_paused = true)]
async fn no_pod_is_evicted_if_reclaiming_frees_enough() {
    let (mut node, (images, mut requests)) = (Node::new(), Reclaim::new());
    node.evictor.images = images;
    node.pod("a", json!({}), 0, 400);
    node.fill_disk();
    let told = node.told.clone();
    tokio::spawn(async move {
        let _done = requests.recv().await;
        told.0.lock().0 = [PLENTY; 6];
    });
    assert_eq!(node.evicted().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn eviction_ranks_by_usage_of_the_file_system_that_is_short() {
    for (signal, expected) in [(1, "volume"), (2, "volume"), (3, "layer"), (4, "layer")] {
        let mut node = Node::new();
        node.pod("layer", json!({}), 0, 0);
        node.pod("volume", json!({}), 0, 0);
        {
            let (signals, summary) = &mut *node.told.0.lock();
            signals[3] = Left { free: 2000 << 20, all: 2000 << 20 };
            signals[signal].free = 0;
            let disk =
                |amount| Some(Disk { used_bytes: amount, inodes_used: Some(amount), ..Disk::default() });
            for (pod, (layer, total)) in summary.pods.iter_mut().zip([(90, 100), (1, 50)]) {
                (pod.containers[0].rootfs, pod.ephemeral_storage) = (disk(layer), disk(total));
            }
        }
        assert_eq!(node.evicted().await, [expected], "{}", SIGNALS[signal]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_terminating_pod_that_fills_the_disk_is_evicted() {
    let mut node = Node::new();
    node.pod("small", json!({}), 0, 10);
    node.pod("large", json!({}), 0, 400);
    let mut large = Pod::clone(&node.evictor.table.get("large").unwrap());
    large.metadata.deletion_timestamp = from_value(json!("2026-01-02T00:00:00Z")).unwrap();
    node.evictor.table.insert("large", Arc::new(large));
    node.fill_disk();
    assert_eq!(node.evicted().await, ["large"]);
}
