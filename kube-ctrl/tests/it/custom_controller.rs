//! Tests how the runner treats a custom controller's panics, errors and caches.

use super::cluster::{ApiServerVariant, TestCluster, from};
use super::fake::FakeApiServer;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt;
use kube::api::PartialObjectMeta;
use kube_ctrl::runner::{
    Action, Informer, Informers, Key, Patch, Plan, Reconcile, Target, TypedResource, Wiring,
};
use kube_ctrl::{Clock, Config, ControllerManager, Error, Metrics, Result};
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

type CheckFn = Box<dyn Fn(&str) -> Result<()> + Send + Sync>;

/// Labels every object of the namespace `default` as `seen`, if `check` accepts its name.
struct Labeler<K> {
    objects: Informer<K>,
    check: CheckFn,
}

impl<K: TypedResource> Labeler<K> {
    fn new(informers: &Informers, check: impl Fn(&str) -> Result<()> + Send + Sync + 'static) -> Self {
        Self { objects: informers.get(), check: Box::new(check) }
    }
}

impl<K: TypedResource> Reconcile for Labeler<K> {
    type View = Arc<K>;

    fn name(&self) -> &'static str {
        "labeler"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<K>();
    }

    async fn observe(&self, key: &Key) -> Result<Option<Arc<K>>> {
        if key.namespace != "default" {
            return Ok(None);
        }
        (self.check)(&key.name)?;
        Ok(self.objects.get(key).filter(|object| !object.labels().contains_key("seen")))
    }

    fn plan(&self, object: &Arc<K>, _: Timestamp) -> Plan {
        assert!(!object.name_any().starts_with("odd"), "cannot plan");
        let body = json!({"metadata": {"labels": {"seen": "true"}}});
        Plan::of(vec![Patch { target: Target::of(object.as_ref()), subresource: None, body }.amend()])
    }
}

async fn create_config_map(cluster: &TestCluster, name: &str) {
    cluster.create::<ConfigMap>(json!({"metadata": {"name": name}, "data": {"a": "b"}})).await;
}

async fn wait_until_seen(cluster: &TestCluster, name: &str) -> ConfigMap {
    let map = || async { cluster.api::<ConfigMap>().get(name).await.unwrap() };
    cluster.wait_until("the label", || async { map().await.labels().contains_key("seen") }).await;
    map().await
}

#[tokio::test(start_paused = true)]
async fn panic_fails_only_its_key_which_is_retried_and_counted() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &[]).await;
    let metrics = Metrics::default();
    let mut registry = Registry::default();
    metrics.register(&mut registry);
    let attempts = Arc::new(AtomicUsize::new(0));
    let counter = attempts.clone();
    let count_odd = move |name: &str| {
        counter.fetch_add(usize::from(name.starts_with("odd")), Ordering::Relaxed);
        Ok(())
    };
    let _stop = cluster.run_manager(|manager| {
        manager.counting(metrics).with(|informers| Labeler::<ConfigMap>::new(informers, count_odd))
    });

    // The controller has five workers.
    for name in ["odd1", "odd2", "odd3", "odd4", "odd5", "fine"] {
        create_config_map(&cluster, name).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
    }
    wait_until_seen(&cluster, "fine").await;

    let attempts = attempts.load(Ordering::Relaxed);
    assert!((5 * 12..5 * 20).contains(&attempts), "{attempts} attempts do not fit the backoff");
    let mut text = String::new();
    encode(&mut text, &registry).unwrap();
    let sample = format!("controller_runtime_reconcile_panics_total{{controller=\"labeler\"}} {attempts}");
    assert!(text.lines().any(|line| line == sample), "{text}");
}

#[derive(Debug, thiserror::Error)]
#[error("cannot read the inventory")]
struct InventoryError(#[source] kube::Error);

#[tokio::test(start_paused = true)]
async fn custom_error_is_retried_with_backoff_and_reported_with_its_source() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &[]).await;
    create_config_map(&cluster, "a").await;
    let attempts = AtomicUsize::new(0);
    let fail_at_first = move |_: &str| {
        if attempts.fetch_add(1, Ordering::Relaxed) >= 13 {
            return Ok(());
        }
        // From the manager's own client, this source would count as an outage, which gets no event.
        Err(Error::custom(InventoryError(kube::Error::Service("connection refused".into()))))
    };

    let started = tokio::time::Instant::now();
    let _stop = cluster
        .run_manager(|manager| manager.with(|informers| Labeler::<ConfigMap>::new(informers, fail_at_first)));
    wait_until_seen(&cluster, "a").await;
    assert!(started.elapsed() > Duration::from_secs(40), "13 delays double from 5 ms");
    assert_eq!(cluster.events().await, ["ReconcileFailed cannot read the inventory: connection refused"]);
}

#[tokio::test(start_paused = true)]
async fn amend_from_metadata_only_cache_keeps_data() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &[]).await;
    create_config_map(&cluster, "a").await;
    let _stop = cluster.run_manager(|manager| {
        manager.with(|informers| Labeler::<PartialObjectMeta<ConfigMap>>::new(informers, |_| Ok(())))
    });
    assert_eq!(json!(wait_until_seen(&cluster, "a").await.data), json!({"a": "b"}));
}

/// A controller whose plan always fails, and asks for a requeue after two seconds.
struct FailingController {
    requeues: bool,
    attempts: Arc<AtomicUsize>,
}

impl Reconcile for FailingController {
    type View = ConfigMap;

    fn name(&self) -> &'static str {
        "failing"
    }

    fn requeues_after_failure(&self) -> bool {
        self.requeues
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.once(Key::new("default", "w"));
    }

    async fn observe(&self, _: &Key) -> Result<Option<ConfigMap>> {
        self.attempts.fetch_add(1, Ordering::Relaxed);
        Ok(Some(from(json!({"metadata": {"namespace": "default", "name": "w"}}))))
    }

    fn plan(&self, missing: &ConfigMap, _: Timestamp) -> Plan {
        Plan::of(vec![Action::UpdateStatus(missing.clone().into())]).again_after(Duration::from_secs(2))
    }
}

#[tokio::test(start_paused = true)]
async fn requeue_delay_overrides_backoff_only_with_requeues_after_failure() {
    for requeues in [false, true] {
        let clock = Clock::anchored("2026-01-01T00:00:00Z".parse().unwrap());
        let config = Config { controllers: Vec::new(), clock, ..Config::default() };
        let attempts = Arc::new(AtomicUsize::new(0));
        let counter = attempts.clone();
        let controller = move |_: &Arc<Informers>| FailingController { requeues, attempts: counter.clone() };
        let manager = ControllerManager::new(FakeApiServer::new(clock).client(), config).with(controller);

        let shutdown = CancellationToken::new();
        let running = tokio::spawn(manager.run(shutdown.clone()));
        tokio::time::sleep(Duration::from_secs(200)).await;
        shutdown.cancel();
        running.await.unwrap().unwrap();

        let attempts = attempts.load(Ordering::Relaxed);
        assert_eq!(attempts > 60, requeues, "{attempts} attempts");
    }
}
