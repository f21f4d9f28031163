//! Watches the cluster and keeps the policies of one node in force.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, select_all};
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Api, Client};
use kube_ctrl_informer::{Event, Source, Versioned, decode, seed_for};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::builtin::{MANAGED_BY, NAMESPACE};
use super::gate::{Admission, Gate};
use super::world::Policies;
use crate::compile::key;
use crate::{Dataplane, Error, Result};

/// Settings of an [`Enforcer`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnforcerConfig {
    /// Name of the node on which policies are enforced.
    pub node_name: String,
    /// Minimum interval between two rule syncs; changes in between are batched. Default: 10 ms.
    pub min_sync_period: Duration,
    /// Delay before a failed sync is retried. Default: 1 s.
    pub retry_period: Duration,
    /// Maximum time the [`Gate`] blocks a pod. Default: 20 s.
    #[doc(alias = "timeout")]
    pub patience: Duration,
}

impl Default for EnforcerConfig {
    fn default() -> Self {
        Self {
            node_name: String::new(),
            min_sync_period: Duration::from_millis(10),
            retry_period: Duration::from_secs(1),
            patience: Duration::from_secs(20),
        }
    }
}

/// Pods that wait at the gate at a time; more wait before it.
const WAITING: usize = 256;
/// How long the first rules wait for EndpointSlices, which a client may not be allowed to read.
const SLICES_WITHIN: Duration = Duration::from_secs(2);

/// Enforces a cluster's NetworkPolicies for the pods of one node.
pub struct Enforcer {
    client: Client,
    dataplane: Arc<dyn Dataplane>,
    config: EnforcerConfig,
    gate: Gate,
    admissions: mpsc::Receiver<Admission>,
    ready: watch::Sender<bool>,
}

impl fmt::Debug for Enforcer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Enforcer").field("config", &self.config).finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Pod,
    Namespace,
    Policy,
    Slice,
}

enum Object {
    Pod(Box<Pod>),
    Namespace(Box<Namespace>),
    Policy(Box<NetworkPolicy>),
    Slice(Box<EndpointSlice>),
}

impl Object {
    fn metadata(&self) -> &ObjectMeta {
        match self {
            Self::Pod(pod) => &pod.metadata,
            Self::Namespace(namespace) => &namespace.metadata,
            Self::Policy(policy) => &policy.metadata,
            Self::Slice(slice) => &slice.metadata,
        }
    }
}

impl Versioned for Object {
    fn version(&self) -> Option<&str> {
        self.metadata().resource_version.as_deref()
    }
}

impl Enforcer {
    /// Creates an enforcer, which does nothing until it is run. The client needs cluster-wide permission to read Pods,
    /// Namespaces and NetworkPolicies, and for [built-in DNS and ingress](Policies::set_endpoint_slice) the
    /// EndpointSlices in `kube-system`.
    #[must_use]
    pub fn new(client: Client, dataplane: Arc<dyn Dataplane>, config: EnforcerConfig) -> Self {
        let (sender, admissions) = mpsc::channel(WAITING);
        let gate = Gate { admissions: sender, patience: config.patience };
        Self { client, dataplane, config, gate, admissions, ready: watch::Sender::default() }
    }

    /// Returns the gate that blocks the node's new pods until their policies are enforced.
    #[must_use]
    pub fn gate(&self) -> Gate {
        self.gate.clone()
    }

    /// Becomes true once the existing policies have been applied for the first time.
    #[must_use]
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Runs until `shutdown`. The rules stay in force afterwards.
    ///
    /// # Errors
    /// Only permanent errors: [`Error::Denied`], [`Error::Unsupported`].
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, Result<()>> {
        Box::pin(self.keep_in_force(shutdown))
    }

    async fn keep_in_force(mut self, shutdown: CancellationToken) -> Result<()> {
        let mut events = self.events();
        let mut state = State::default();
        let (mut dirty, mut due) = (true, Instant::now());
        let dataplane = self.dataplane.clone();
        match dataplane.honours_egress_to_node() {
            true => state.policies.restrict_egress_to_node(),
            false => tracing::warn!(
                "dataplane does not enforce egress policies on traffic from pods to their node"
            ),
        }
        loop {
            let known = state.is_complete();
            tokio::select! {
                biased;
                () = shutdown.cancelled() => return Ok(()),
                () = tokio::time::sleep_until(due), if known && dirty => {
                    self.settle_deletions(&mut state).await;
                    dirty = !self.apply(&mut state).await? || !state.deleted.is_empty();
                    due = Instant::now() + if dirty { self.config.retry_period } else { self.config.min_sync_period };
                }
                Some((pod, done)) = self.admissions.recv() => {
                    state.policies.admit(pod, &self.config.node_name);
                    state.waiting.push(done);
                    // Nobody should wait for what another application failed at.
                    (dirty, due) = (true, due.min(Instant::now() + self.config.min_sync_period));
                }
                Some((kind, event)) = events.next() => {
                    state.take(kind, event);
                    dirty = true;
                }
                () = dataplane.disturbed(), if !dirty => {
                    tracing::warn!("NetworkPolicy rules were modified externally, restoring them");
                    (dirty, due) = (true, due.max(Instant::now()) + self.config.min_sync_period);
                }
            }
        }
    }

    fn events(&self) -> BoxStream<'static, (Kind, Event<Object>)> {
        let (client, seed) = (&self.client, seed_for(&self.config.node_name));
        let pods = Source::all::<Pod>(client.clone(), seed ^ 3)
            .events(|text| Ok(Object::Pod(decode(text)?)))
            .map(|event| (Kind::Pod, event));
        let namespaces = Source::all::<Namespace>(client.clone(), seed ^ 4)
            .events(|text| Ok(Object::Namespace(decode(text)?)))
            .map(|event| (Kind::Namespace, event));
        let policies = Source::all::<NetworkPolicy>(client.clone(), seed ^ 5)
            .events(|text| Ok(Object::Policy(decode(text)?)))
            .map(|event| (Kind::Policy, event));
        let path = format!("/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices");
        let slices = Source::new(client.clone(), path, seed ^ 6)
            .labels(format!("{}={}", MANAGED_BY.0, MANAGED_BY.1))
            .events(|text| Ok(Object::Slice(decode(text)?)))
            .map(|event| (Kind::Slice, event));
        let late =
            futures::stream::once(tokio::time::sleep(SLICES_WITHIN)).map(|()| (Kind::Slice, Event::Absent));
        select_all([pods.boxed(), namespaces.boxed(), policies.boxed(), slices.boxed(), late.boxed()]).boxed()
    }

    /// Applies the rules as they are now; says whether that worked.
    async fn apply(&self, state: &mut State) -> Result<bool> {
        let rules = state.policies.rules_for(&self.config.node_name);
        match self.dataplane.apply_policies(&rules).await {
            Ok(_) => {
                self.ready.send_replace(true);
                state.waiting.drain(..).for_each(|waits| _ = waits.send(()));
                Ok(true)
            }
            Err(error @ (Error::Denied { .. } | Error::Unsupported { .. })) => Err(error),
            Err(error) => {
                tracing::warn!(%error, "failed to sync NetworkPolicy rules, retrying");
                Ok(false)
            }
        }
    }

    /// A policy that is deleted alone is gone at once. One that is deleted because its namespace is stays until the last pod there is gone, and
    /// so does one of which that cannot be found out: the watch of namespaces may be behind that of policies.
    async fn settle_deletions(&self, state: &mut State) {
        let namespaces = Api::<Namespace>::all(self.client.clone());
        for name in std::mem::take(&mut state.deleted) {
            let namespace = name.split_once('/').map_or("", |(namespace, _)| namespace);
            match timeout(self.config.retry_period, namespaces.get_metadata_opt(namespace)).await {
                Ok(Ok(Some(object))) if object.metadata.deletion_timestamp.is_none() => {
                    state.policies.remove_policy(&name);
                }
                Ok(Ok(_)) => state.policies.retire_policy(&name),
                Ok(Err(_)) | Err(_) => _ = state.deleted.insert(name),
            }
        }
    }
}

/// What is known, and who waits.
#[derive(Default)]
struct State {
    policies: Policies,
    /// Deleted policies of which it is open what happens to their pods.
    deleted: BTreeSet<String>,
    waiting: Vec<oneshot::Sender<()>>,
    /// What the lists under way have named so far, and which have been complete.
    lists: [(Option<BTreeSet<String>>, bool); 4],
}

impl State {
    fn is_complete(&self) -> bool {
        self.lists.iter().all(|(_, complete)| *complete)
    }

    fn take(&mut self, kind: Kind, event: Event<Object>) {
        let (names, complete) = &mut self.lists[kind as usize];
        let name_of = |metadata: &ObjectMeta| match kind {
            Kind::Namespace => metadata.name.clone().unwrap_or_default(),
            Kind::Pod | Kind::Policy | Kind::Slice => key(metadata),
        };
        match event {
            Event::Begun => *names = Some(BTreeSet::new()),
            Event::Applied(object) => {
                let name = name_of(object.metadata());
                names.iter_mut().for_each(|names| _ = names.insert(name.clone()));
                match object {
                    Object::Pod(pod) => self.policies.set_pod(&pod),
                    Object::Namespace(namespace) => self.policies.set_namespace(&namespace),
                    Object::Slice(slice) => self.policies.set_endpoint_slice(&slice),
                    Object::Policy(policy) => {
                        self.deleted.remove(&name);
                        self.policies.set_policy(&policy);
                    }
                }
            }
            Event::Unreadable(object) => {
                names.iter_mut().for_each(|names| _ = names.insert(name_of(&object.metadata)));
            }
            Event::Deleted(metadata) => match kind {
                Kind::Pod => self.policies.remove_pod(&name_of(&metadata)),
                Kind::Namespace => self.policies.remove_namespace(&name_of(&metadata)),
                Kind::Slice => self.policies.remove_endpoint_slice(&name_of(&metadata)),
                Kind::Policy => _ = self.deleted.insert(name_of(&metadata)),
            },
            Event::Listed(_) => {
                let names = names.take().unwrap_or_default();
                *complete = true;
                match kind {
                    Kind::Pod => self.policies.retain_pods(&names),
                    Kind::Namespace => self.policies.retain_namespaces(&names),
                    Kind::Slice => self.policies.builtins.retain(|name, _| names.contains(name)),
                    Kind::Policy => self.deleted.extend(self.policies.policies_but(&names)),
                }
            }
            // Without the kind there are no policies.
            Event::Absent => *complete = true,
            _ => {}
        }
    }
}
