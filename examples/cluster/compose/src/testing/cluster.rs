//! The handle to a running test cluster.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use kube::Client;
use kube_api::User;
use kube_ctrl::internal::FailureLog;

use super::faults::FaultEffect;
use super::history::HistoryRecorder;
use super::network::{TestNetwork, UnderTest};
use super::{Fault, LoggedRequest, Script, Selector, TestBuilder, TestNode};
use crate::clients;
use crate::{Cluster, Error, Result};

/// A cluster for a single test; see [the module](super). It dereferences to [`Cluster`], and stops when dropped.
/// Requires the `testing` feature.
///
/// ```
/// # use kube_cluster_compose as kube_cluster;
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), kube_cluster::Failure> {
/// use k8s_openapi::api::core::v1::Namespace;
/// use kube_cluster::testing::{Fault, TestCluster};
///
/// let cluster = TestCluster::builder().start().await?;
/// let namespaces = kube::Api::<Namespace>::all(cluster.client());
///
/// cluster.inject(Fault::unavailable().on("namespaces"));
/// assert!(namespaces.get("default").await.is_err());
/// assert!(namespaces.get("default").await.is_ok());
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct TestCluster {
    pub(super) cluster: Cluster,
    pub(super) nodes: Vec<TestNode>,
    pub(super) network: Arc<TestNetwork>,
    pub(super) controller_failures: FailureLog,
    pub(super) history: HistoryRecorder,
    pub(super) timeout: Duration,
}

impl TestCluster {
    /// Returns a test cluster builder with the default configuration.
    pub fn builder() -> TestBuilder {
        TestBuilder::default()
    }

    /// Returns the random seed of this run.
    pub fn seed(&self) -> u64 {
        self.cluster.seed.unwrap_or_default()
    }

    /// Runs the code under test until the cluster stops. If it panics, the cluster stops and the waits return
    /// the panic, which `tokio::spawn` would hide behind a timeout.
    pub fn spawn(&self, operator: impl Future<Output = ()> + Send + 'static) {
        self.assembly().supervisor().spawn_until_shutdown("the code under test", operator);
    }

    /// Returns an admin client for the code under test, which is subject to [injected faults](Self::inject).
    /// [`Cluster::admin`] bypasses them.
    pub fn client(&self) -> Client {
        self.client_as(User::admin())
    }

    /// Returns a client for the code under test that authenticates as `user` and is subject to RBAC.
    pub fn client_as(&self, user: User) -> Client {
        let transport = clients::with_extension(self.cluster.transport.clone(), UnderTest);
        clients::for_user(transport, user, "test")
    }

    /// Returns a client for the code under test that authenticates as a ServiceAccount. Use it to find rules
    /// that are missing from your ClusterRole.
    pub fn service_account_client(&self, namespace: &str, name: &str) -> Client {
        self.client_as(clients::service_account(namespace, name))
    }

    /// Injects a fault into the next matching requests of the code under test.
    ///
    /// # Panics
    /// Panics if the fault names an unknown verb or a misspelled resource, which is a bug in the test. A
    /// resource may still come with a later CRD; if it never does, dropping the cluster panics.
    #[track_caller]
    pub fn inject(&self, fault: Fault) {
        if fault.effect == FaultEffect::Gone {
            self.drop_watches();
        }
        if let Err(reason) = self.network.faults.add(fault, &self.api().kinds()) {
            panic!("invalid fault: {reason}");
        }
    }

    /// Returns the number of injected failures that no request has triggered yet.
    pub fn pending_faults(&self) -> usize {
        self.network.faults.pending()
    }

    /// Closes the open watches of the code under test, as a broken connection would.
    pub fn drop_watches(&self) {
        self.network.drop_watches();
    }

    /// Simulates a restart of the API server, and returns when it is back. All watches end, including those
    /// of the cluster's components, and requests get 503 for `downtime`. A watch that then resumes from an
    /// earlier `resourceVersion` gets 410, so that its client has to list again.
    ///
    /// # Errors
    /// Returns an error if the store has failed.
    pub async fn restart_api_server(&self, downtime: Duration) -> Result<()> {
        let revision = self.store().head().await.map_err(Error::for_component("store"))?;
        self.network.restart(revision, downtime).await;
        Ok(())
    }

    /// Returns the requests of the code under test, in the order in which they were answered or abandoned.
    /// A watch counts as answered when it opens.
    ///
    /// # Errors
    /// Returns an error after more requests than [`history_limit`](TestBuilder::history_limit).
    pub fn requests(&self) -> Result<Vec<LoggedRequest>> {
        self.network.requests.entries()
    }

    /// Sets the simulated behaviour of containers with `image`, with or without a tag, on all nodes.
    ///
    /// Without a script, init containers and the containers of a Job exit with code 0 after one second. All
    /// other containers run until stopped and pass every probe.
    pub fn script(&self, image: &str, script: Script) {
        self.script_for(Selector::all().image(image), script);
    }

    /// Sets the simulated behaviour of the selected containers on all nodes. The first script with CPU or
    /// memory usage also starts the metrics API, which autoscalers need.
    pub fn script_for(&self, selector: Selector, script: Script) {
        for node in &self.nodes {
            node.runtime().script_for(selector.clone(), script.clone());
        }

        if script.cpu_millis.is_some() || script.memory_bytes.is_some() {
            let cluster = self.cluster.clone();
            let start = async move { cluster.start_metrics_api().await };
            self.assembly().supervisor().spawn_until_shutdown("metrics", start);
        }
    }

    /// Returns the simulated nodes.
    pub fn nodes(&self) -> &[TestNode] {
        &self.nodes
    }

    /// Returns the simulated node with the given name.
    ///
    /// # Panics
    /// Panics if the node does not exist, which is a bug in the test.
    #[track_caller]
    pub fn node(&self, name: &str) -> &TestNode {
        let Some(node) = self.nodes.iter().find(|node| node.name() == name) else {
            let names: Vec<_> = self.nodes.iter().map(TestNode::name).collect();
            panic!("node {name:?} not found in {names:?}")
        };
        node
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        let unknown = self.network.faults.unknown_resources(&self.api().kinds());
        if !unknown.is_empty() && !std::thread::panicking() {
            panic!("invalid fault: the cluster does not serve the resources {unknown:?}");
        }
    }
}

impl Deref for TestCluster {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}
