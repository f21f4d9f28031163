//! What a test cluster is made of.

use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use jiff::Timestamp;
use kube::CustomResourceExt;
use kube_api::Clock;
use kube_api::admission::Webhook;
use serde_json::Value;

use super::{TestCluster, sequencer};
use crate::{Builder, Result};

/// Where simulated time begins: 2030-01-01T00:00:00Z.
const EPOCH: Timestamp = Timestamp::constant(1_893_456_000, 0);

/// Builds a [`TestCluster`]. By default that has one node, all controllers, and the seed 0.
#[derive(Debug)]
#[must_use]
pub struct TestBuilder {
    cluster: Builder,
    nodes: usize,
    crds: Vec<Value>,
    timeout: Option<Duration>,
}

impl Default for TestBuilder {
    fn default() -> Self {
        Self { cluster: Builder::default().seed(0), nodes: 1, crds: Vec::new(), timeout: None }
    }
}

impl TestBuilder {
    /// The number of nodes, `node-1` to `node-COUNT`; each has 16 CPUs, 64 GiB and room for 110 pods.
    pub fn nodes(self, count: usize) -> Self {
        Self { nodes: count, ..self }
    }

    /// The seed of names, UIDs, jitter and the scheduler's ties.
    pub fn seed(self, seed: u64) -> Self {
        self.with(|cluster| cluster.seed(seed))
    }

    /// Installs the CRD of a type that derives `CustomResource`.
    pub fn crd<K: CustomResourceExt>(mut self) -> Self {
        self.crds.push(serde_json::json!(K::crd()));
        self
    }

    /// Which built-in controllers run, as `--controllers` names them: `*` is all, `-name` leaves one out.
    pub fn controllers(self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.with(|cluster| cluster.controllers(names))
    }

    /// Answers in this process for the webhooks at `host`, `NAME.NAMESPACE.svc`. Their configurations are applied as any manifest;
    /// they need no `caBundle` and no Service.
    pub fn webhook(self, host: impl Into<String>, webhook: impl Webhook) -> Self {
        self.with(|cluster| cluster.webhook(host, webhook))
    }

    /// How long waits take at most. Default: 15 simulated minutes with paused time, otherwise 30 seconds.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Changes anything else: the store, admission plugins, controllers of your own, scheduler plugins.
    pub fn with(self, change: impl FnOnce(Builder) -> Builder) -> Self {
        Self { cluster: change(self.cluster), ..self }
    }

    /// Starts the cluster, and returns when its nodes are Ready and its CRDs established.
    ///
    /// # Errors
    /// If a component does not start, or a CRD is invalid.
    pub fn start(self) -> BoxFuture<'static, Result<TestCluster>> {
        // An async function is compiled wherever it is polled; boxed, it is compiled here.
        Box::pin(self.start_all())
    }

    async fn start_all(self) -> Result<TestCluster> {
        let (mut builder, is_paused) = (self.cluster, Clock::is_paused());
        builder.provisioned = self.nodes;
        if is_paused {
            builder.clock.get_or_insert_with(|| Clock::starting_at(EPOCH));
            builder.transport = Some(Box::new(sequencer::one_at_a_time));
        }
        let timeout = self.timeout.unwrap_or(Duration::from_secs(if is_paused { 900 } else { 30 }));
        let cluster = TestCluster::new(builder.start().await?, self.nodes, timeout);
        try_join_all(cluster.nodes().iter().map(super::TestNode::restart)).await?;
        for crd in self.crds {
            cluster.apply_object(crd).await?;
        }
        Ok(cluster)
    }
}
