//! A running test cluster.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use kube::Client;
use kube_api::User;

use super::faults::Faults;
use super::node::Scripts;
use super::{Fault, Script, TestBuilder, TestNode};
use crate::{Cluster, clients};

/// A cluster for one test; see [the module](super). It dereferences to its [`Cluster`], and stops when it is dropped.
#[derive(Debug)]
pub struct TestCluster {
    cluster: Cluster,
    nodes: Vec<TestNode>,
    scripts: Scripts,
    faults: Arc<Faults>,
    pub(super) timeout: Duration,
}

impl TestCluster {
    /// The builder of a test cluster.
    pub fn builder() -> TestBuilder {
        TestBuilder::default()
    }

    pub(super) fn new(cluster: Cluster, nodes: usize, timeout: Duration) -> Self {
        let scripts = Scripts::default();
        let nodes = (1..=nodes).map(|n| TestNode::new(cluster.clone(), n, scripts.clone())).collect();
        Self { cluster, nodes, scripts, faults: Arc::default(), timeout }
    }

    /// An administrator's client for the code under test: [faults](Self::inject) hit it. [`Cluster::admin`] is free of them.
    pub fn client(&self) -> Client {
        self.client_as(User::admin())
    }

    /// A client of this user for the code under test, with the permissions that RBAC gives it.
    pub fn client_as(&self, user: User) -> Client {
        let transport = self.faults.clone().before(self.cluster.transport.clone());
        clients::in_process(transport, user, "test")
    }

    /// A client of a ServiceAccount for the code under test: it finds the rules that your ClusterRole lacks.
    pub fn service_account_client(&self, namespace: &str, name: &str) -> Client {
        self.client_as(clients::service_account(namespace, name))
    }

    /// Fails the next matching requests of the code under test.
    pub fn inject(&self, fault: Fault) {
        self.faults.add(fault);
    }

    /// How many injected failures no request has met yet.
    pub fn pending_faults(&self) -> usize {
        self.faults.pending()
    }

    /// Ends the open watches of the code under test, as the restart of an API server does.
    pub fn drop_watches(&self) {
        self.faults.drop_watches();
    }

    /// Says what containers of an image, as pods write it, do on every node from now on. Others run until they are stopped, and pass
    /// every probe.
    pub fn script(&self, image: &str, script: Script) {
        self.nodes.iter().for_each(|node| node.runtime().script(image, script.clone()));
        self.scripts.lock().insert(image.to_owned(), script);
    }

    /// The simulated nodes.
    pub fn nodes(&self) -> &[TestNode] {
        &self.nodes
    }

    /// The simulated node of this name.
    ///
    /// # Panics
    /// If there is none, as indexing does: that is a mistake in the test.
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
