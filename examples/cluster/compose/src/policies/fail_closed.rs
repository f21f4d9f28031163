//! Keeps the pods that a NetworkPolicy selects from running on a node that cannot enforce it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::core::{Selector, SelectorExt};
use kube::{Client, ResourceExt};
use kube_ctrl_informer::{Source, WatchedMap, seed_for};
use kube_node::seam::{
    ContainerConfig, ContainerId, NamespaceMode, PodRef, Runtime, SandboxConfig, SandboxFilter, SandboxId,
    SandboxState,
};
use kube_node::{Error, Result};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::assembly::NetworkComponent;
use crate::wrap::RuntimeWrapper;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

type Labels = BTreeMap<String, String>;

/// A runtime that refuses the pods that a NetworkPolicy selects, and stops those that one comes to select. Stopping
/// the node instead would let any tenant do so. Clones share their state.
#[derive(Clone)]
pub(crate) struct FailClosedRuntime {
    runtime: Arc<dyn Runtime>,
    /// `None` until the policies and the pods have been listed.
    selection: watch::Sender<Option<PolicySelection>>,
}

/// The objects that decide which pods are selected, by `NAMESPACE/NAME`.
struct PolicySelection {
    policies: BTreeMap<String, Selector>,
    pods: BTreeMap<String, Labels>,
}

impl FailClosedRuntime {
    pub(crate) fn new(runtime: Arc<dyn Runtime>) -> Self {
        Self { runtime, selection: watch::Sender::default() }
    }

    pub(crate) fn component(self, client: Client, node: &str, stop: CancellationToken) -> NetworkComponent {
        let (sender, ready) = watch::channel(false);
        let run = stop.run_until_cancelled_owned(self.run(client, node.to_owned(), sender));
        NetworkComponent { name: super::COMPONENT, ready, run: run.map(|_| Ok(())).boxed() }
    }

    async fn run(self, client: Client, node: String, ready: watch::Sender<bool>) {
        let policy_source = Source::all::<NetworkPolicy>(client.clone(), seed_for(&node));
        let pod_source = Source::all::<Pod>(client, seed_for(&node)).fields(format!("spec.nodeName={node}"));
        let mut policy_watch = WatchedMap::of(policy_source, |policy| Some(pod_selector(policy)));
        let mut pod_watch = WatchedMap::of(pod_source, |pod: &Pod| Some(pod.labels().clone()));

        let policies = policy_watch.changed(None).await.clone();
        let pods = pod_watch.changed(None).await.clone();
        self.selection.send_replace(Some(PolicySelection { policies, pods }));
        loop {
            // The selection refuses new pods by now, so none starts unseen while the running ones are stopped.
            let mut retry = None;
            if let Err(error) = self.stop_selected_pods().await {
                tracing::warn!(%error, "failed to stop the pods that a NetworkPolicy selects, retrying");
                retry = Some(RETRY_INTERVAL);
            }
            ready.send_replace(true);

            tokio::select! {
                biased;
                policies = policy_watch.changed(retry) => {
                    self.update(|selection| selection.policies.clone_from(policies));
                }
                pods = pod_watch.changed(None) => self.update(|selection| selection.pods.clone_from(pods)),
            }
        }
    }

    fn update(&self, change: impl FnOnce(&mut PolicySelection)) {
        self.selection.send_modify(|selection| {
            if let Some(selection) = selection {
                change(selection);
            }
        });
    }

    /// Returns the first error, after trying every pod.
    async fn stop_selected_pods(&self) -> Result<()> {
        if self.selection.borrow().as_ref().is_some_and(|selection| selection.policies.is_empty()) {
            return Ok(());
        }

        let filter = SandboxFilter { state: Some(SandboxState::Ready), ..SandboxFilter::default() };
        let mut result = Ok(());
        for sandbox in self.runtime.sandboxes(&filter).await? {
            let has_host_network = sandbox.ips.is_empty();
            if !has_host_network && let Err(reason) = self.check(&sandbox.pod, &sandbox.labels) {
                tracing::warn!(%reason, "stopping the pod {}/{}", sandbox.pod.namespace, sandbox.pod.name);
                result = result.and(self.runtime.stop_sandbox(&sandbox.id).await);
            }
        }
        result
    }

    fn admit(&self, config: &SandboxConfig) -> Result<()> {
        // NetworkPolicies do not apply to pods on the host's network.
        if config.linux.namespaces.network == NamespaceMode::Node {
            return Ok(());
        }
        self.check(&config.pod, &config.labels)
    }

    /// Fails if a policy selects the pod. The sandbox's labels stand in for those of a pod that is not listed yet.
    fn check(&self, pod: &PodRef, sandbox_labels: &Labels) -> Result<()> {
        let selection = self.selection.borrow();
        let Some(PolicySelection { policies, pods }) = &*selection else {
            let reason = "the NetworkPolicies are not listed yet".to_owned();
            return Err(Error::Unavailable { what: "pod network", reason });
        };

        let prefix = format!("{}/", pod.namespace);
        let labels = pods.get(&format!("{prefix}{}", pod.name)).unwrap_or(sandbox_labels);
        let mut in_namespace =
            policies.range(prefix.clone()..).take_while(|(name, _)| name.starts_with(&prefix));
        match in_namespace.find(|(_, selector)| selector.matches(labels)) {
            None => Ok(()),
            Some((policy, _)) => Err(Error::Failed(format!(
                "NetworkPolicy {policy} selects this pod, and its node has no dataplane that enforces policies: give \
                 it one with Node::dataplane, or call Node::without_network_policies if its network enforces them"
            ))),
        }
    }
}

/// An invalid selector selects every pod.
fn pod_selector(policy: &NetworkPolicy) -> Selector {
    let selector = policy.spec.as_ref().and_then(|spec| spec.pod_selector.clone());
    Selector::try_from(selector.unwrap_or_default()).unwrap_or_default()
}

#[async_trait]
impl RuntimeWrapper for FailClosedRuntime {
    fn inner(&self) -> &dyn Runtime {
        &*self.runtime
    }

    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<SandboxId> {
        self.admit(config)?;
        self.runtime.run_sandbox(config).await
    }

    // A policy may have arrived while the sandbox was being created.
    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        pod: &SandboxConfig,
    ) -> Result<ContainerId> {
        self.admit(pod)?;
        self.runtime.create_container(sandbox, config, pod).await
    }
}
