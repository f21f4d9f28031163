//! Watches the cluster and enforces NetworkPolicies on one node.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, select_all};
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Api, Client};
use kube_ctrl_informer::events::Recorder;
use kube_ctrl_informer::{Clock, Event, Pacer, Source, Versioned, decode, seed_for};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::builtin::{MANAGED_BY_LABEL, MANAGER, NAMESPACE};
use super::gate::{PodStartGate, PolicyEnforcementRequest};
use super::policies::Policies;
use super::sync::{PolicySync, report_unsupported, sync_policies};
use super::{EnforcerConfig, PolicyDataplane};
use crate::compile::key;
use crate::limits::LimitReporter;
use crate::{Error, Result};

/// Capacity of the queue of new pods that wait for their NetworkPolicies to be enforced. Further callers
/// block until there is space.
const ADMISSION_QUEUE_SIZE: usize = 256;
/// How long the initial sync waits for EndpointSlices and Nodes, which the client may lack permission to list.
const OPTIONAL_SYNC_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest interval between two syncs that sustained changes cause.
const MAX_SYNC_PAUSE: Duration = Duration::from_secs(1);

/// Enforces a cluster's NetworkPolicies for the pods of one node.
pub struct Enforcer {
    client: Client,
    dataplane: Arc<dyn PolicyDataplane>,
    config: EnforcerConfig,
    gate: PodStartGate,
    admissions: mpsc::Receiver<PolicyEnforcementRequest>,
    ready: watch::Sender<bool>,
    policies: watch::Sender<Policies>,
}

impl fmt::Debug for Enforcer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Enforcer").field("config", &self.config).finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ResourceKind {
    Pod,
    Namespace,
    Policy,
    Slice,
    Node,
}

impl ResourceKind {
    /// Returns the name under which [`Policies`] keeps an object of this kind.
    fn cache_key(self, metadata: &ObjectMeta) -> String {
        match self {
            Self::Namespace | Self::Node => metadata.name.clone().unwrap_or_default(),
            Self::Pod | Self::Policy | Self::Slice => key(metadata),
        }
    }
}

enum WatchedObject {
    Pod(Box<Pod>),
    Namespace(Box<Namespace>),
    Policy(Box<NetworkPolicy>),
    Slice(Box<EndpointSlice>),
    Node(Box<Node>),
}

impl WatchedObject {
    fn metadata(&self) -> &ObjectMeta {
        match self {
            Self::Pod(pod) => &pod.metadata,
            Self::Namespace(namespace) => &namespace.metadata,
            Self::Policy(policy) => &policy.metadata,
            Self::Slice(slice) => &slice.metadata,
            Self::Node(node) => &node.metadata,
        }
    }
}

impl Versioned for WatchedObject {
    fn version(&self) -> Option<&str> {
        self.metadata().resource_version.as_deref()
    }
}

impl Enforcer {
    /// Creates an enforcer, which does nothing until it is run. The client needs cluster-wide permission to read Pods,
    /// Namespaces and NetworkPolicies, and for [built-in DNS and ingress](Policies::set_endpoint_slice) the
    /// Nodes and the EndpointSlices in `kube-system`. It writes Events if it may.
    #[must_use]
    pub fn new(client: Client, dataplane: Arc<dyn PolicyDataplane>, config: EnforcerConfig) -> Self {
        let (sender, admissions) = mpsc::channel(ADMISSION_QUEUE_SIZE);
        let gate = PodStartGate { admissions: sender, admission_timeout: config.pod_start_timeout };
        let ready = watch::Sender::default();
        Self { client, dataplane, config, gate, admissions, ready, policies: watch::Sender::default() }
    }

    /// Keeps the watched objects in `policies`, so that its receivers can explain what is enforced. They are notified
    /// of changes to policies, and to the pods, namespaces and nodes that these depend on.
    #[must_use]
    pub fn with_shared_policies(self, policies: watch::Sender<Policies>) -> Self {
        Self { policies, ..self }
    }

    /// Returns the gate that blocks the node's new pods until their policies are enforced.
    #[must_use]
    pub fn gate(&self) -> PodStartGate {
        self.gate.clone()
    }

    /// Returns a receiver that becomes true once the existing policies have been applied for the first time.
    #[must_use]
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Runs the enforcer until `shutdown` is cancelled. The rules stay installed afterwards.
    ///
    /// # Errors
    /// Returns only permanent errors: [`Error::Invalid`], [`Error::Denied`], [`Error::Unsupported`].
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let (recorder, events) = Recorder::new(self.client.clone(), Clock::system());
            let reporter = LimitReporter::new("network-policies", Some(recorder));
            tokio::select! {
                biased;
                result = self.sync_loop(reporter, shutdown) => result,
                () = events.run(CancellationToken::new()) => Err(Error::Stopped),
            }
        })
    }

    async fn sync_loop(mut self, mut reporter: LimitReporter, shutdown: CancellationToken) -> Result<()> {
        self.config.validate()?;
        let mut events = self.events();
        let mut state = EnforcerState { policies: self.policies.clone(), ..EnforcerState::default() };
        let mut dirty = true;
        let mut next_sync = Instant::now();
        let dataplane = self.dataplane.clone();
        let mut pacer = Pacer::new(MAX_SYNC_PAUSE);

        loop {
            let synced = state.has_synced();
            let optional_deadline = state.optional_deadline();
            tokio::select! {
                biased;
                () = shutdown.cancelled() => return Ok(()),
                () = tokio::time::sleep_until(next_sync), if synced && dirty => {
                    self.process_deletions(&mut state).await;
                    let started = Instant::now();
                    let is_applied = self.apply(&mut state, &mut reporter).await?;
                    // A deletion whose namespace could not be read is tried again too.
                    dirty = !is_applied || !state.deleted.is_empty();

                    let pause = pacer.pause_after(started.elapsed()).max(self.config.min_sync_period);
                    next_sync = Instant::now() + if dirty { self.config.retry_period } else { pause };
                }
                Some(PolicyEnforcementRequest { pod, done }) = self.admissions.recv() => {
                    state.waiting.push(WaitingPod { ips: pod.ips.clone(), done });
                    // No Service leads to the pod yet, so the receivers are not notified.
                    state.policies.send_if_modified(|policies| {
                        policies.admit(pod, &self.config.node_name);
                        false
                    });
                    // A new pod should not wait out the retry delay of an earlier failed sync.
                    next_sync = next_sync.min(Instant::now() + self.config.min_sync_period);
                    dirty = true;
                }
                Some((kind, event)) = events.next() => {
                    dirty |= state.receive(kind, event);
                }
                () = tokio::time::sleep_until(optional_deadline.unwrap_or(next_sync)), if optional_deadline.is_some() => {
                    state.give_up_optional_lists();
                }
                () = dataplane.policies_modified(), if !dirty => {
                    tracing::warn!("NetworkPolicy rules were modified externally, restoring them");
                    next_sync = next_sync.max(Instant::now()) + self.config.min_sync_period;
                    dirty = true;
                }
            }
        }
    }

    fn events(&self) -> BoxStream<'static, (ResourceKind, Event<WatchedObject>)> {
        let client = &self.client;
        // Each watch has a seed of its own, so that they do not all reconnect at the same moment.
        let seed = seed_for(&self.config.node_name);
        let pods = Source::all::<Pod>(client.clone(), seed ^ 3)
            .events(|text| Ok(WatchedObject::Pod(decode(text)?)))
            .map(|event| (ResourceKind::Pod, event));
        let namespaces = Source::all::<Namespace>(client.clone(), seed ^ 4)
            .events(|text| Ok(WatchedObject::Namespace(decode(text)?)))
            .map(|event| (ResourceKind::Namespace, event));
        let policies = Source::all::<NetworkPolicy>(client.clone(), seed ^ 5)
            .events(|text| Ok(WatchedObject::Policy(decode(text)?)))
            .map(|event| (ResourceKind::Policy, event));
        let path = format!("/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices");
        let slices = Source::new(client.clone(), path, seed ^ 6)
            .labels(format!("{MANAGED_BY_LABEL}={MANAGER}"))
            .events(|text| Ok(WatchedObject::Slice(decode(text)?)))
            .map(|event| (ResourceKind::Slice, event));
        let nodes = Source::all::<Node>(client.clone(), seed ^ 7)
            .events(|text| Ok(WatchedObject::Node(decode(text)?)))
            .map(|event| (ResourceKind::Node, event));
        select_all([pods.boxed(), namespaces.boxed(), policies.boxed(), slices.boxed(), nodes.boxed()])
            .boxed()
    }

    /// Applies the current policy rules, and unblocks the new pods that were waiting for them. Returns
    /// whether the sync succeeded.
    async fn apply(&self, state: &mut EnforcerState, reporter: &mut LimitReporter) -> Result<bool> {
        let node = &self.config.node_name;
        let policies = &state.policies;
        let PolicySync { result, limit, oversized } =
            sync_policies(&*self.dataplane, self.config.namespace_rules, |limit| {
                policies.borrow().rules_within(node, limit)
            })
            .await;
        for name in oversized {
            reporter.report(&name, || {
                Some(state.policies.borrow().policies.get(&name)?.describe_oversized(node, limit))
            });
        }

        let unsupported = match result {
            Ok(_) => BTreeMap::new(),
            Err(Error::UnsupportedPolicies(pods)) => pods,
            Err(error @ (Error::Denied { .. } | Error::Unsupported { .. })) => return Err(error),
            Err(error) => {
                state.outage.failed("sync the NetworkPolicy rules", &error);
                return Ok(false);
            }
        };
        for (ip, feature) in &unsupported {
            report_unsupported(&state.policies.borrow(), *ip, feature, reporter);
        }

        state.outage.recovered();
        self.ready.send_replace(true);
        for WaitingPod { ips, done } in state.waiting.drain(..) {
            let result = match ips.iter().find_map(|ip| unsupported.get(ip).copied()) {
                Some(what) => Err(Error::Unsupported { what }),
                None => Ok(()),
            };
            // The gate may have timed out meanwhile.
            let _ = done.send(result);
        }
        Ok(true)
    }

    /// Processes deleted policies. A policy that was deleted on its own is removed immediately. A policy
    /// deleted with its namespace stays until the namespace's last pod is gone, and a policy also stays while
    /// the namespace lookup fails. The namespace is read from the API server because the Namespace watch may
    /// lag behind the NetworkPolicy watch.
    async fn process_deletions(&self, state: &mut EnforcerState) {
        let namespaces = Api::<Namespace>::all(self.client.clone());
        // One lookup serves all policies of a namespace, since new pods wait meanwhile.
        let mut lookups: HashMap<String, NamespaceState> = HashMap::new();
        for name in std::mem::take(&mut state.deleted) {
            let namespace = name.split_once('/').map_or("", |(namespace, _)| namespace);
            if !lookups.contains_key(namespace) {
                let found = read_namespace_state(&namespaces, namespace, self.config.retry_period).await;
                lookups.insert(namespace.to_owned(), found);
            }
            let namespace_state = lookups[namespace];
            match namespace_state {
                NamespaceState::Active => {
                    state.policies.send_modify(|policies| policies.remove_policy(&name))
                }
                NamespaceState::Deleted => {
                    state.policies.send_modify(|policies| policies.retire_policy(&name))
                }
                NamespaceState::Unknown => {
                    tracing::debug!(
                        policy = name,
                        "a deleted policy stays enforced until its namespace can be read"
                    );
                    state.deleted.insert(name);
                }
            }
        }
    }
}

/// The state of a deleted policy's namespace, according to the API server.
#[derive(Clone, Copy)]
enum NamespaceState {
    Active,
    /// The namespace is terminating or gone.
    Deleted,
    /// The lookup failed or timed out.
    Unknown,
}

async fn read_namespace_state(namespaces: &Api<Namespace>, name: &str, limit: Duration) -> NamespaceState {
    let Ok(result) = timeout(limit, namespaces.get_metadata_opt(name)).await else {
        tracing::debug!(namespace = name, "timed out reading the namespace of a deleted policy");
        return NamespaceState::Unknown;
    };
    match result {
        Ok(found) => {
            let is_active = found.is_some_and(|namespace| namespace.metadata.deletion_timestamp.is_none());
            if is_active { NamespaceState::Active } else { NamespaceState::Deleted }
        }
        Err(error) => {
            tracing::debug!(namespace = name, %error, "failed to read the namespace of a deleted policy");
            NamespaceState::Unknown
        }
    }
}

/// The enforcer's cached objects, and the pods that wait for the next sync.
#[derive(Default)]
struct EnforcerState {
    policies: watch::Sender<Policies>,
    /// Deleted policies that stay enforced until their namespace has been checked.
    deleted: BTreeSet<String>,
    waiting: Vec<WaitingPod>,
    lists: Lists,
    /// When pods, namespaces and policies were all listed for the first time.
    required_listed_at: Option<Instant>,
    outage: kube_shared_base::Outage,
}

struct WaitingPod {
    ips: Vec<IpAddr>,
    done: oneshot::Sender<Result<()>>,
}

#[derive(Default)]
struct ListProgress {
    /// The keys seen so far in the list in progress.
    names: Option<BTreeSet<String>>,
    /// Whether the initial list has completed.
    complete: bool,
}

/// The progress of listing each [`ResourceKind`].
#[derive(Default)]
struct Lists {
    pods: ListProgress,
    namespaces: ListProgress,
    policies: ListProgress,
    slices: ListProgress,
    nodes: ListProgress,
}

impl Lists {
    fn get_mut(&mut self, kind: ResourceKind) -> &mut ListProgress {
        match kind {
            ResourceKind::Pod => &mut self.pods,
            ResourceKind::Namespace => &mut self.namespaces,
            ResourceKind::Policy => &mut self.policies,
            ResourceKind::Slice => &mut self.slices,
            ResourceKind::Node => &mut self.nodes,
        }
    }

    fn has_required(&self) -> bool {
        self.pods.complete && self.namespaces.complete && self.policies.complete
    }

    fn has_optional(&self) -> bool {
        self.slices.complete && self.nodes.complete
    }
}

impl EnforcerState {
    fn has_synced(&self) -> bool {
        self.lists.has_required() && self.lists.has_optional()
    }

    /// Returns when to stop waiting for EndpointSlices and Nodes. The time runs only once the API server has answered,
    /// or a start during an outage would replace the rules of the last process by ones without any node.
    fn optional_deadline(&self) -> Option<Instant> {
        if self.has_synced() {
            return None;
        }
        Some(self.required_listed_at? + OPTIONAL_SYNC_TIMEOUT)
    }

    fn give_up_optional_lists(&mut self) {
        self.lists.slices.complete = true;
        self.lists.nodes.complete = true;
    }

    /// Applies an event to the cache, and returns whether the rules may have changed.
    fn receive(&mut self, kind: ResourceKind, event: Event<WatchedObject>) -> bool {
        let is_change = !is_cached(&event, &self.policies.borrow());
        self.policies.clone().send_if_modified(|policies| {
            let is_relevant = is_change && concerns_policies(&event, kind, policies);
            self.handle_event(kind, event, policies);
            is_relevant
        });

        if self.lists.has_required() {
            self.required_listed_at.get_or_insert_with(Instant::now);
        }
        is_change
    }

    fn handle_event(&mut self, kind: ResourceKind, event: Event<WatchedObject>, policies: &mut Policies) {
        let ListProgress { names, complete } = self.lists.get_mut(kind);
        match event {
            Event::Begun => *names = Some(BTreeSet::new()),
            Event::Applied(object) => {
                let name = kind.cache_key(object.metadata());
                if let Some(names) = names {
                    names.insert(name.clone());
                }
                match object {
                    WatchedObject::Pod(pod) => policies.set_pod(&pod),
                    WatchedObject::Namespace(namespace) => policies.set_namespace(&namespace),
                    WatchedObject::Slice(slice) => policies.set_endpoint_slice(&slice),
                    WatchedObject::Node(node) => policies.set_node(&node),
                    WatchedObject::Policy(policy) => {
                        self.deleted.remove(&name);
                        policies.set_policy(&policy);
                    }
                }
            }
            // The object still exists, so the end of the list must not remove its last readable version.
            Event::Unreadable(object) => {
                if let Some(names) = names {
                    names.insert(kind.cache_key(&object.metadata));
                }
            }
            Event::Deleted(metadata) => {
                let name = kind.cache_key(&metadata);
                match kind {
                    ResourceKind::Pod => policies.remove_pod(&name),
                    ResourceKind::Namespace => policies.remove_namespace(&name),
                    ResourceKind::Slice => policies.remove_endpoint_slice(&name),
                    ResourceKind::Node => policies.remove_node(&name),
                    ResourceKind::Policy => {
                        self.deleted.insert(name);
                    }
                }
            }
            Event::Listed(_) => {
                let names = names.take().unwrap_or_default();
                *complete = true;
                match kind {
                    ResourceKind::Pod => policies.retain_pods(&names),
                    ResourceKind::Namespace => policies.retain_namespaces(&names),
                    ResourceKind::Slice => policies.builtins.retain(|name, _| names.contains(name)),
                    ResourceKind::Node => policies.nodes.retain(|name, _| names.contains(name)),
                    ResourceKind::Policy => self.deleted.extend(policies.policies_not_in(&names)),
                }
            }
            // The API server does not serve this kind, so treat it as synced and empty.
            Event::Absent => *complete = true,
            _ => {}
        }
    }
}

/// Whether an event changes nothing that policies depend on, like most updates of a pod's or a node's status.
fn is_cached(event: &Event<WatchedObject>, policies: &Policies) -> bool {
    match event {
        Event::Applied(WatchedObject::Pod(pod)) => policies.has_pod(pod),
        Event::Applied(WatchedObject::Namespace(namespace)) => policies.has_namespace(namespace),
        Event::Applied(WatchedObject::Node(node)) => policies.has_node(node),
        _ => false,
    }
}

/// Whether an event can change the verdict for a pod that exists. Most pods change in namespaces without policies.
fn concerns_policies(event: &Event<WatchedObject>, kind: ResourceKind, policies: &Policies) -> bool {
    match kind {
        ResourceKind::Policy => true,
        ResourceKind::Pod => {
            let Event::Applied(pod) = event else { return false };
            let namespace = pod.metadata().namespace.as_deref().unwrap_or_default();
            policies.policies_in_namespace(namespace).next().is_some()
        }
        // A policy of any namespace may have these as peers.
        ResourceKind::Namespace | ResourceKind::Slice | ResourceKind::Node => !policies.policies.is_empty(),
    }
}

#[cfg(test)]
mod tests;
