//! Our in-process API server, populated with a scheduler workload's objects.

use std::sync::Arc;
use std::time::Duration;

use futures::io::{copy_buf, sink};
use k8s_openapi::api::core::v1::{Namespace, Node, Pod, ServiceAccount};
use k8s_openapi::api::scheduling::v1::PriorityClass;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::core::Request;
use kube::{Api, Client, ResourceExt};
use kube_api::{ApiServer, User};
use kube_sched::internal::{BenchWorkload, HIGH_PRIORITY};
use kube_store::MemoryStore;
use serde_json::{from_value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::bound::BoundPodCounter;
use crate::Failure;

/// The number of concurrent create requests.
const WORKERS: usize = 16;
/// The timeout for scheduling that is expected to complete.
pub(super) const SCHEDULING_TIMEOUT: Duration = Duration::from_secs(120);

/// An in-process API server for one scheduler workload.
pub(super) struct SchedulerHarness<'a> {
    shape: &'a BenchWorkload,
    pub(super) api: ApiServer,
    /// An in-process admin client.
    pub(super) client: Client,
}

/// The outcome of a measured scheduling run.
#[derive(Clone, Copy, Debug)]
pub(super) struct SchedulingOutcome {
    /// The number of pods bound.
    pub(super) bound: usize,
    /// The time from the first pod's creation to the last binding, or to the time limit.
    elapsed: Duration,
}

impl SchedulingOutcome {
    pub(super) fn per_second(&self) -> f64 {
        self.bound as f64 / self.elapsed.as_secs_f64()
    }
}

impl<'a> SchedulerHarness<'a> {
    /// Starts an API server with the PriorityClass for preempting pods, and with a default ServiceAccount in
    /// `default` and in each of the workload's namespaces.
    pub(super) async fn new(shape: &'a BenchWorkload) -> Result<Self, Failure> {
        let api = ApiServer::builder(Arc::new(MemoryStore::new())).build().await?;
        let client = Client::new(api.as_component(User::admin()), "default");
        let (name, value) = HIGH_PRIORITY;
        let class: PriorityClass = from_value(json!({"metadata": {"name": name}, "value": value}))?;
        Api::all(client.clone()).create(&PostParams::default(), &class).await?;
        create_service_account(&client, "default").await?;
        let harness = Self { shape, api, client };
        let client = harness.client.clone();
        run_concurrently(shape.namespaces(), move |(name, labels)| {
            let client = client.clone();
            async move {
                let namespace = from_value(json!({"metadata": {"name": name, "labels": labels}}))?;
                let api: Api<Namespace> = Api::all(client.clone());
                api.create(&PostParams::default(), &namespace).await?;
                create_service_account(&client, &name).await
            }
        })
        .await?;
        Ok(harness)
    }

    /// Creates the workload's nodes.
    pub(super) async fn create_nodes(&self) -> Result<(), Failure> {
        let api: Api<Node> = Api::all(self.client.clone());
        run_concurrently(self.shape.nodes()?, move |node| {
            let api = api.clone();
            async move {
                api.create(&PostParams::default(), &node).await?;
                // Admission taints a new node until its kubelet reports it ready.
                let untainted = Patch::Merge(json!({"spec": {"taints": null}}));
                Ok(_ = api.patch(&node.name_any(), &PatchParams::default(), &untainted).await?)
            }
        })
        .await
    }

    /// Creates the initial pods already bound round-robin, because scheduling them is not measured and may be slow.
    pub(super) async fn create_initial_pods(&self) -> Result<(), Failure> {
        let mut pods = self.shape.initial()?;
        for (at, pod) in pods.iter_mut().enumerate() {
            pod.spec.get_or_insert_default().node_name = Some(format!("node-{}", at % self.shape.nodes));
        }
        self.create(pods).await
    }

    /// Waits until the scheduler's caches have synced, shown by its binding of a probe pod created last.
    pub(super) async fn wait_for_scheduler(&self) -> Result<BoundPodCounter, Failure> {
        let mut bound = BoundPodCounter::start(&self.client).await?;
        let probe = json!({"metadata": {"name": "probe", "namespace": "default"},
            "spec": {"containers": [{"name": "pause", "image": "registry.k8s.io/pause:3.10.1"}]}});
        self.create(vec![from_value(probe)?]).await?;
        timeout(SCHEDULING_TIMEOUT, bound.wait_for(1)).await.map_err(|_| "the scheduler binds no pod")??;
        Ok(bound)
    }

    /// Creates the measured pods and waits up to `limit` for the scheduler to bind them.
    pub(super) async fn measure(
        &self,
        bound: &mut BoundPodCounter,
        limit: Duration,
    ) -> Result<SchedulingOutcome, Failure> {
        let pods = self.shape.measured()?;
        let before = bound.current();
        let number = pods.len();
        let started = Instant::now();
        self.create(pods).await?;
        if let Ok(reached) = timeout_at(started + limit, bound.wait_for(before + number)).await {
            reached?;
        }
        Ok(SchedulingOutcome { bound: bound.current() - before, elapsed: started.elapsed() })
    }

    /// Creates pods and discards the responses without decoding them.
    async fn create(&self, pods: Vec<Pod>) -> Result<(), Failure> {
        let client = self.client.clone();
        run_concurrently(pods, move |pod| {
            let client = client.clone();
            async move {
                let path = format!("/api/v1/namespaces/{}/pods", pod.namespace().unwrap_or_default());
                let body = serde_json::to_vec(&pod)?;
                let request = Request::new(path).create(&PostParams::default(), body)?;
                Ok(_ = copy_buf(client.request_stream(request).await?, &mut sink()).await?)
            }
        })
        .await
    }

    /// Checks that every pod exists and is bound.
    pub(super) async fn check(&self, outcome: &SchedulingOutcome) -> Result<(), Failure> {
        let pods = Api::<Pod>::all(self.client.clone()).list(&ListParams::default()).await?;
        let bound = |pod: &&Pod| pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some());
        let measured_bound =
            pods.iter().filter(bound).filter(|pod| pod.name_any().starts_with("measured-")).count();
        let waiting = pods.items.len() - pods.iter().filter(bound).count();
        if measured_bound == self.shape.measured()?.len() && measured_bound == outcome.bound && waiting == 0 {
            return Ok(());
        }
        Err(format!("{}: {measured_bound} pods are bound, {waiting} wait", self.shape.name).into())
    }
}

async fn create_service_account(client: &Client, namespace: &str) -> Result<(), Failure> {
    let account: ServiceAccount = from_value(json!({"metadata": {"name": "default"}}))?;
    let api = Api::namespaced(client.clone(), namespace);
    Ok(_ = api.create(&PostParams::default(), &account).await?)
}

/// Handles all items, `WORKERS` at a time.
async fn run_concurrently<T, F, W>(items: Vec<T>, handle: F) -> Result<(), Failure>
where
    T: Send + 'static,
    F: Fn(T) -> W + Clone + Send + 'static,
    W: Future<Output = Result<(), Failure>> + Send,
{
    let items = Arc::new(parking_lot::Mutex::new(items.into_iter()));
    let mut workers = JoinSet::new();
    for _ in 0..WORKERS {
        let items = Arc::clone(&items);
        let handle = handle.clone();
        workers.spawn(async move {
            loop {
                let next = items.lock().next();
                let Some(item) = next else { return Ok::<_, Failure>(()) };
                handle(item).await?;
            }
        });
    }
    while let Some(result) = workers.join_next().await {
        result??;
    }
    Ok(())
}
