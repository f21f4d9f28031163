//! The builder that configures a test cluster.

use std::env::VarError;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use kube::CustomResourceExt;
use kube_api::admission::InProcessWebhook;
use kube_api::{Clock, Level};
use kube_ctrl::internal::{FailureLog, with_failure_log};
use serde::Serialize;
use serde_json::Value;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

use super::history::HistoryRecorder;
use super::network::TestNetwork;
use super::object::to_json;
use super::sequencer::Sequencer;
use super::{NodeConfig, TestCluster, TestNode, epoch, not_ready};
use crate::builder::credentials::{PLACEHOLDER_ROOT_CA, random_key, with_default_key};
use crate::node::numbered_name;
use crate::{Builder, Cluster, Error, Result, StartingCluster};

/// The ServiceAccount key for paused time. It is published, and protects nothing. It is an RSA key because ECDSA
/// signatures are randomized, and tokens must repeat with the seed.
const FIXED_KEY: &str = include_str!("service_account_key.pem");

/// The environment variable with the default seed.
pub(super) const SEED_VARIABLE: &str = "KUBE_TEST_SEED";
/// The time after which a start is considered hung.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// The default timeout of a wait in paused time.
const PAUSED_WAIT_TIMEOUT: Duration = Duration::from_mins(15);
/// The default timeout of a wait in real time.
const REAL_WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Builds a [`TestCluster`]. The default has one node and all controllers, and serves the newest Kubernetes
/// version.
///
/// ```
/// # use kube_cluster_compose as kube_cluster;
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), kube_cluster::Failure> {
/// use kube_cluster::testing::{NodeConfig, TestCluster};
///
/// let gpu = NodeConfig::new("gpu").capacity("example.com/gpu", "2");
/// let cluster = TestCluster::builder().nodes(2).node(gpu).start().await?;
///
/// assert_eq!(cluster.nodes().len(), 3);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use]
pub struct TestBuilder {
    cluster: Builder,
    numbered_nodes: Option<usize>,
    nodes: Vec<NodeConfig>,
    /// The objects to apply at the start, or why one could not be serialized.
    objects: Vec<Result<Value>>,
    timeout: Option<Duration>,
    history_limit: usize,
}

impl Default for TestBuilder {
    fn default() -> Self {
        Self {
            cluster: Builder::default(),
            numbered_nodes: None,
            nodes: Vec::new(),
            objects: Vec::new(),
            timeout: None,
            history_limit: 10_000,
        }
    }
}

impl TestBuilder {
    /// Sets the number of nodes, named `node-1` to `node-COUNT`. Each has 16 CPUs, 64 GiB of memory and
    /// capacity for 110 pods.
    pub fn nodes(self, count: usize) -> Self {
        Self { numbered_nodes: Some(count), ..self }
    }

    /// Adds a node with its own name, labels, taints and size. It replaces the default node, but not those of
    /// [`nodes`](Self::nodes).
    pub fn node(mut self, node: NodeConfig) -> Self {
        self.nodes.push(node);
        self
    }

    /// Sets the Kubernetes minor version to serve. Default: the newest.
    pub fn level(self, level: Level) -> Self {
        self.with(|cluster| cluster.level(level))
    }

    /// Sets the random seed for generated names, UIDs, jitter and scheduler tie-breaking. Default: the
    /// environment variable `KUBE_TEST_SEED`, or 0.
    pub fn seed(self, seed: u64) -> Self {
        self.with(|cluster| cluster.seed(seed))
    }

    /// Installs the CRD of a type that derives `CustomResource`. With another version of kube, call
    /// [`install`](Self::install).
    pub fn crd<K: CustomResourceExt>(self) -> Self {
        self.install(&K::crd())
    }

    /// Applies an object of any type at the start, after those of earlier calls, as in `.install(&Database::crd())`.
    pub fn install(mut self, object: &impl Serialize) -> Self {
        self.objects.push(to_json(object));
        self
    }

    /// Selects the built-in controllers, in the syntax of `--controllers`: `*` enables all, and `-name`
    /// disables one.
    pub fn controllers(self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.with(|cluster| cluster.controllers(names))
    }

    /// Registers an in-process handler for the webhooks at `host` (`NAME.NAMESPACE.svc`). Apply their webhook
    /// configurations like any manifest; they need no `caBundle` or Service.
    ///
    /// ```
    /// # use kube_cluster_compose as kube_cluster;
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), kube_cluster::Failure> {
    /// use kube_cluster::testing::TestCluster;
    /// use serde_json::{Value, json};
    ///
    /// async fn deny(_path: String, review: Value) -> Result<Value, String> {
    ///     let response = json!({"uid": review["request"]["uid"], "allowed": false, "status": {"message": "frozen"}});
    ///     Ok(json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}))
    /// }
    ///
    /// let cluster = TestCluster::builder().webhook("freeze.system.svc", deny).start().await?;
    /// cluster.apply("
    /// apiVersion: admissionregistration.k8s.io/v1
    /// kind: ValidatingWebhookConfiguration
    /// metadata: {name: freeze}
    /// webhooks:
    /// - name: freeze.example.com
    ///   sideEffects: None
    ///   admissionReviewVersions: [v1]
    ///   clientConfig: {service: {name: freeze, namespace: system}}
    ///   rules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [secrets]}]
    /// ").await?;
    ///
    /// let error = cluster.apply("{apiVersion: v1, kind: Secret, metadata: {name: key}}").await.unwrap_err();
    /// assert!(error.to_string().contains("frozen"));
    /// # Ok(())
    /// # }
    /// ```
    pub fn webhook(self, host: impl Into<String>, webhook: impl InProcessWebhook) -> Self {
        self.with(|cluster| cluster.webhook(host, webhook))
    }

    /// Sets the timeout of the `wait_*` methods. Default: 15 simulated minutes with paused time, otherwise 30
    /// seconds.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Sets the maximum length of the [history](TestCluster::history) and of the
    /// [request log](TestCluster::requests). A log that exceeds it is discarded. Default: 10,000.
    pub fn history_limit(self, limit: usize) -> Self {
        Self { history_limit: limit, ..self }
    }

    /// Customizes the underlying cluster builder, for example its store, admission plugins, custom
    /// controllers or scheduler plugins.
    pub fn with(self, change: impl FnOnce(Builder) -> Builder) -> Self {
        Self { cluster: change(self.cluster), ..self }
    }

    /// Starts the cluster, and waits until its nodes are Ready and its CRDs are established. The nodes have lost
    /// their initial `not-ready` taint by then, even without the node lifecycle controller.
    ///
    /// With paused time, it also seeds this thread's `fastrand` generator, from which kube-rs takes its backoff jitter.
    ///
    /// # Errors
    /// Returns an error if a component fails to start, or if a node or an installed object is invalid.
    pub fn start(self) -> BoxFuture<'static, Result<TestCluster>> {
        // An unboxed future would be compiled in every crate that polls it. Boxing compiles it once, in this crate.
        Box::pin(async {
            let hung =
                "the cluster did not start: a component is not ready, and logs the reason with `tracing`";
            let started = tokio::time::timeout(START_TIMEOUT, self.start_all()).await;
            started.map_err(|_| Error::Timeout(hung.to_owned()))?
        })
    }

    async fn start_all(self) -> Result<TestCluster> {
        let mut builder = self.cluster;
        let is_paused = Clock::is_paused();
        let seed = match builder.seed {
            Some(seed) => seed,
            None => parse_seed(std::env::var(SEED_VARIABLE))?,
        };

        let has_default_node = self.numbered_nodes.is_none() && self.nodes.is_empty();
        let node_count = if has_default_node { 1 } else { self.numbered_nodes.unwrap_or(0) };
        let mut node_configs: Vec<_> = (1..=node_count).map(numbered_name).map(NodeConfig::new).collect();
        node_configs.extend(self.nodes);
        builder.provisioned_nodes.extend(node_configs.iter().map(|node| node.name.clone()));

        let builder = builder.controller_config(|config| {
            if config.root_ca.is_empty() {
                config.root_ca = PLACEHOLDER_ROOT_CA.to_owned();
            }
        });
        let builder = if is_paused {
            deterministic(builder, seed).await?
        } else {
            with_default_key(builder, random_key)
        };

        let sequencer = if is_paused { Sequencer::spawn() } else { Sequencer::default() };
        let network = Arc::new(TestNetwork::new(sequencer, self.history_limit));
        let controller_failures = FailureLog::default();
        let cluster = start_control_plane(builder.seed(seed), &network, controller_failures.clone()).await?;

        // The test has not asked for the default node, so a cluster without the Node API starts without it.
        if has_default_node && !cluster.serves("", "nodes") {
            node_configs.clear();
        }
        let nodes = start_nodes(&cluster, &network.sequencer, node_configs).await?;

        let default_timeout = if is_paused { PAUSED_WAIT_TIMEOUT } else { REAL_WAIT_TIMEOUT };
        let timeout = self.timeout.unwrap_or(default_timeout);
        let history = HistoryRecorder::start(&cluster, self.history_limit).await?;
        let cluster = TestCluster { cluster, nodes, network, controller_failures, history, timeout };

        for object in self.objects {
            cluster.apply_json(&object?).await?;
        }
        Ok(cluster)
    }
}

/// Boots the nodes concurrently, and waits until pods can be scheduled on them.
async fn start_nodes(
    cluster: &Cluster,
    sequencer: &Sequencer,
    configs: Vec<NodeConfig>,
) -> Result<Vec<TestNode>> {
    let mut nodes = Vec::new();
    for (number, config) in (1..).zip(configs) {
        nodes.push(TestNode::new(cluster, sequencer, number, config));
    }

    try_join_all(nodes.iter().map(TestNode::restart)).await?;
    not_ready::remove_taints(cluster, &nodes).await?;
    Ok(nodes)
}

/// Replaces the clock and the remaining sources of randomness.
async fn deterministic(mut builder: Builder, seed: u64) -> Result<Builder> {
    fastrand::seed(seed);
    let start = match builder.store.clone() {
        Some(store) => epoch::resume(&*store).await.map_err(Error::for_component("store"))?,
        None => epoch::EPOCH,
    };
    builder.clock.get_or_insert_with(|| Clock::starting_at(start));
    Ok(with_default_key(builder, || Ok(FIXED_KEY.to_owned())))
}

async fn start_control_plane(
    mut builder: Builder,
    network: &Arc<TestNetwork>,
    failures: FailureLog,
) -> Result<Cluster> {
    let wrapper = network.clone();
    builder.transport = Some(Box::new(|transport| wrapper.wrap_transport(transport)));
    let mut starting = start_api_server(builder).await?;
    network.server.get_or_init(|| (starting.cluster().api().clone(), starting.cluster().clock()));

    let cluster = starting.cluster().clone();
    let controllers = starting.start_controllers(move |manager| {
        fail_on_panic(&cluster, &manager);
        with_failure_log(manager, failures)
    });
    controllers.await?;
    starting.finish().await
}

/// Stops the cluster when a reconcile panics. A controller manager survives that, but a test should not.
fn fail_on_panic(cluster: &Cluster, manager: &kube_ctrl::ControllerManager) {
    let supervisor = cluster.assembly().supervisor();
    let mut panics = manager.panics();
    let shutdown = supervisor.shutdown();
    supervisor.spawn("kube-controller-manager", async move {
        match shutdown.run_until_cancelled(panics.changed()).await {
            Some(Ok(())) => Err(panics.borrow().clone()),
            _ => Ok(()),
        }
    });
}

/// Starts the API server in a task, which waits its turn behind all the watch caches that it spawns. tokio would poll
/// the test's own future after 61 of them, and which caches are ready by then differs between runs.
async fn start_api_server(builder: Builder) -> Result<StartingCluster> {
    let task = AbortOnDropHandle::new(tokio::spawn(builder.start_api_server().in_current_span()));
    task.await.map_err(Error::for_component("kube-apiserver"))?
}

fn parse_seed(variable: Result<String, VarError>) -> Result<u64> {
    let seed = match &variable {
        Err(VarError::NotPresent) => Some(0),
        Ok(text) if text.is_empty() => Some(0),
        Ok(text) => text.trim().parse().ok(),
        Err(VarError::NotUnicode(_)) => None,
    };
    seed.ok_or_else(|| Error::Invalid(format!("{SEED_VARIABLE} must be an unsigned integer")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_variable_is_an_unsigned_integer() {
        assert_eq!(parse_seed(Err(VarError::NotPresent)).unwrap(), 0);
        for (text, expected) in [("", Some(0)), ("42", Some(42)), ("-1", None), ("any", None)] {
            assert_eq!(parse_seed(Ok(text.to_owned())).ok(), expected, "{text:?}");
        }
    }
}
