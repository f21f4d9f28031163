//! The builder that configures a test cluster.

use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use jiff::Timestamp;
use kube::CustomResourceExt;
use kube_api::Clock;
use kube_api::admission::InProcessWebhook;
use serde_json::Value;

use super::{TestCluster, sequencer};
use crate::{Builder, Result};

/// The start of simulated time: 2030-01-01T00:00:00Z.
const EPOCH: Timestamp = Timestamp::constant(1_893_456_000, 0);

/// Builds a [`TestCluster`]. The default has one node, all controllers, and seed 0.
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
    /// Sets the number of nodes, named `node-1` to `node-COUNT`. Each has 16 CPUs, 64 GiB of memory and
    /// capacity for 110 pods.
    pub fn nodes(self, count: usize) -> Self {
        Self { nodes: count, ..self }
    }

    /// Sets the random seed for generated names, UIDs, jitter and scheduler tie-breaking.
    pub fn seed(self, seed: u64) -> Self {
        self.with(|cluster| cluster.seed(seed))
    }

    /// Installs the CRD of a type that derives `CustomResource`.
    pub fn crd<K: CustomResourceExt>(mut self) -> Self {
        self.crds.push(serde_json::json!(K::crd()));
        self
    }

    /// Selects the built-in controllers, in the syntax of `--controllers`: `*` enables all, and `-name`
    /// disables one.
    pub fn controllers(self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.with(|cluster| cluster.controllers(names))
    }

    /// Registers an in-process handler for the webhooks at `host` (`NAME.NAMESPACE.svc`). Apply their webhook
    /// configurations like any manifest; they need no `caBundle` or Service.
    pub fn webhook(self, host: impl Into<String>, webhook: impl InProcessWebhook) -> Self {
        self.with(|cluster| cluster.webhook(host, webhook))
    }

    /// Sets the timeout of the `wait_*` methods. Default: 15 simulated minutes with paused time, otherwise 30
    /// seconds.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Customizes the underlying cluster builder, for example its store, admission plugins, custom
    /// controllers or scheduler plugins.
    pub fn with(self, change: impl FnOnce(Builder) -> Builder) -> Self {
        Self { cluster: change(self.cluster), ..self }
    }

    /// Starts the cluster, and waits until its nodes are Ready and its CRDs are established.
    ///
    /// # Errors
    /// Returns an error if a component fails to start or a CRD is invalid.
    pub fn start(self) -> BoxFuture<'static, Result<TestCluster>> {
        // An unboxed future would be compiled in every crate that polls it. Boxing compiles it once, in this crate.
        Box::pin(self.start_all())
    }

    async fn start_all(self) -> Result<TestCluster> {
        let (mut builder, is_paused) = (self.cluster, Clock::is_paused());
        builder.provisioned_node_count = self.nodes;
        if is_paused {
            builder.clock.get_or_insert_with(|| Clock::starting_at(EPOCH));
            builder.transport = Some(Box::new(sequencer::sequential_transport));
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
