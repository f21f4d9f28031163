//! The handle to a running test cluster.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use kube::Client;
use kube_api::User;

use super::faults::FaultInjector;
use super::node::ScriptsByImage;
use super::{Fault, Script, TestBuilder, TestNode};
use crate::{Cluster, clients};

/// A cluster for a single test; see [the module](super). It dereferences to [`Cluster`], and stops when dropped.
#[derive(Debug)]
pub struct TestCluster {
    cluster: Cluster,
    nodes: Vec<TestNode>,
    scripts: ScriptsByImage,
    faults: Arc<FaultInjector>,
    pub(super) timeout: Duration,
}

impl TestCluster {
    /// Returns a test cluster builder with the default configuration.
    pub fn builder() -> TestBuilder {
        TestBuilder::default()
    }

    pub(super) fn new(cluster: Cluster, nodes: usize, timeout: Duration) -> Self {
        let scripts = ScriptsByImage::default();
        let nodes = (1..=nodes).map(|n| TestNode::new(cluster.clone(), n, scripts.clone())).collect();
        Self { cluster, nodes, scripts, faults: Arc::default(), timeout }
    }

    /// Returns an admin client for the code under test, which is subject to [injected faults](Self::inject).
    /// [`Cluster::admin`] bypasses them.
    pub fn client(&self) -> Client {
        self.client_as(User::admin())
    }

    /// Returns a client for the code under test that authenticates as `user` and is subject to RBAC.
    pub fn client_as(&self, user: User) -> Client {
        let transport = self.faults.clone().wrap_transport(self.cluster.transport.clone());
        clients::in_process(transport, user, "test")
    }

    /// Returns a client for the code under test that authenticates as a ServiceAccount. Use it to find rules
    /// that are missing from your ClusterRole.
    pub fn service_account_client(&self, namespace: &str, name: &str) -> Client {
        self.client_as(clients::service_account(namespace, name))
    }

    /// Injects a fault into the next matching requests of the code under test.
    pub fn inject(&self, fault: Fault) {
        self.faults.add(fault);
    }

    /// Returns the number of injected failures that no request has triggered yet.
    pub fn pending_faults(&self) -> usize {
        self.faults.pending()
    }

    /// Closes the open watches of the code under test, as an API server restart would.
    pub fn drop_watches(&self) {
        self.faults.drop_watches();
    }

    /// Sets the simulated behaviour of containers with `image`, as spelled in the pod spec, on all nodes.
    /// Containers without a script run until stopped and pass every probe.
    pub fn script(&self, image: &str, script: Script) {
        self.nodes.iter().for_each(|node| node.runtime().script(image, script.clone()));
        self.scripts.lock().insert(image.to_owned(), script);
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
            panic!("node {name:?} not found: the cluster has {} nodes, from node-1", self.nodes.len())
        };
        node
    }
}

impl Deref for TestCluster {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}
