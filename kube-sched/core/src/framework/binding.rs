//! The extension points from Reserve to PostBind.

use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "client")]
use async_trait::async_trait;
#[cfg(feature = "client")]
use kube::Client;

use super::Status;
use crate::Error;
use crate::pod::PodInfo;
use crate::snapshot::{DevicePlan, PodVolumeBindings, Snapshot};

/// A pod and its chosen node, to be bound through the API server.
#[derive(Clone, Debug)]
pub struct Binding<'a> {
    /// The pod to bind.
    pub pod: &'a PodInfo,
    /// The name of the chosen node.
    pub node: &'a str,
    /// The volumes that Reserve has chosen. Only the `VolumeBinding` plugin reads them.
    pub volumes: Option<&'a PodVolumeBindings>,
    /// The devices that Reserve has allocated. Only the `DynamicResources` plugin reads them.
    pub devices: Option<&'a DevicePlan>,
}

/// The Reserve extension point: claims something on the chosen node until the pod is bound, inside the scheduling cycle.
///
/// As upstream, [`unreserve`](Self::unreserve) only rolls back an attempt that fails. No plugin is called when a placed
/// pod finishes, or is deleted, drained or preempted, nor for the pods that were bound before the scheduler started. So
/// a plugin must not keep its own record of placed pods: it reads them from the [`Snapshot`].
///
/// # Counting a cluster-wide pool
/// A pool, such as licences, needs no Reserve and no state. Count its holders among [`Snapshot::pods`], which has each
/// pod from the moment its node is chosen until it is gone, in a live scheduler, a simulation and a fork alike. Count in
/// a [`Filter`](super::Filter): preemption runs it again without the victims, so an urgent pod can take a licence.
/// ```
/// # use kube_sched_core as kube_sched;
/// # use std::sync::Arc;
/// use kube_sched::framework::{Cycle, Filter, NodeFilter, Plugin, Profile, Reason, Status};
/// use kube_sched::snapshot::NodeView;
/// use kube_sched::{NodeInfo, PodInfo, Simulation};
///
/// #[derive(Debug)]
/// struct LicencePool {
///     size: usize,
/// }
///
/// impl Plugin for LicencePool {
///     fn name(&self) -> &'static str { "LicencePool" }
///     kube_sched::takes_part!(Filter);
/// }
///
/// impl Filter for LicencePool {
///     fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
///         if !needs_licence(cycle.pod) {
///             return None;
///         }
///         let in_use = cycle.snapshot.pods().filter(|pod| needs_licence(pod)).count();
///         Some(Box::new(FreeLicences(self.size.saturating_sub(in_use))))
///     }
/// }
///
/// struct FreeLicences(usize);
///
/// impl NodeFilter for FreeLicences {
///     fn check(&mut self, _: NodeView<'_>) -> Result<(), Status> {
///         if self.0 == 0 {
///             return Err(Status::unschedulable(Reason::insufficient("licence")));
///         }
///         Ok(())
///     }
/// }
///
/// fn needs_licence(pod: &PodInfo) -> bool {
///     pod.labels().is_some_and(|labels| labels.contains_key("licence"))
/// }
///
/// let profile = Profile::default().with(Arc::new(LicencePool { size: 1 }), 0);
/// let mut cluster = Simulation::default().with_profiles(&[profile]);
/// cluster.add_node(NodeInfo::builder("a").cpu(4).build()?);
/// let render = |name: &str| PodInfo::builder(name).label("licence", "renderer").build();
///
/// assert!(cluster.place(&render("first")?).node.is_some());
/// assert_eq!(cluster.place(&render("second")?).reasons_on("a"), [Reason::insufficient("licence")]);
///
/// cluster.remove("default/first");
/// assert!(cluster.place(&render("second")?).node.is_some());
/// # Ok::<(), kube_sched::Error>(())
/// ```
///
/// # A plugin with state
/// State suits what stays true after a pod is gone, such as this count of attempts. A fork of a simulation runs Reserve on
/// the copy that [`Plugin::fork`](super::Plugin::fork) returns:
/// ```
/// # use kube_sched_core as kube_sched;
/// # use std::sync::Arc;
/// # use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
/// use kube_sched::framework::{Binding, Plugin, Profile, Reserve, Status};
/// use kube_sched::{NodeInfo, PodInfo, Simulation, Snapshot};
///
/// #[derive(Debug, Default)]
/// struct Attempts(AtomicU64);
///
/// impl Plugin for Attempts {
///     fn name(&self) -> &'static str { "Attempts" }
///     kube_sched::takes_part!(Reserve);
///
///     fn fork(self: Arc<Self>) -> Option<Arc<dyn Plugin>> {
///         Some(Arc::new(Self(AtomicU64::new(self.0.load(Relaxed)))))
///     }
/// }
///
/// impl Reserve for Attempts {
///     fn reserve(&self, _: &mut Snapshot, _: &Binding<'_>) -> Result<(), Status> {
///         self.0.fetch_add(1, Relaxed);
///         Ok(())
///     }
///
///     fn unreserve(&self, _: &mut Snapshot, _: &Binding<'_>) {}
/// }
///
/// let attempts = Arc::new(Attempts::default());
/// let mut cluster = Simulation::default().with_profiles(&[Profile::default().with(attempts.clone(), 0)]);
/// cluster.add_node(NodeInfo::builder("a").cpu(4).build()?);
/// cluster.place(&PodInfo::builder("web").build()?);
/// assert!(cluster.fork().place(&PodInfo::builder("trial").build()?).node.is_some());
/// assert_eq!(attempts.0.load(Relaxed), 1);
/// # Ok::<(), kube_sched::Error>(())
/// ```
#[doc(alias = "ReservePlugin")]
pub trait Reserve {
    /// Reserves resources for the pod on its chosen node.
    ///
    /// # Errors
    /// Returns a [`Status`] if reserving fails; `unreserve` is then called on every plugin.
    fn reserve(&self, snapshot: &mut Snapshot, binding: &Binding<'_>) -> Result<(), Status>;

    /// Rolls `reserve` back when the attempt fails at Reserve, Permit, PreBind or Bind. Never called when a placed pod
    /// is removed. Must be idempotent, and is also called for plugins whose `reserve` was never called.
    fn unreserve(&self, snapshot: &mut Snapshot, binding: &Binding<'_>);
}

/// A [`Permit`] plugin's verdict for a pod that it does not reject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PermitDecision {
    /// Allow the pod.
    Allow,
    /// Allow the pod, and the pods with these keys that are waiting on this plugin.
    AllowTogether(Vec<Arc<str>>),
    /// Keep the pod waiting on its node until the plugin allows it through `WaitingPods`;
    /// it is rejected after this timeout, at most 15 minutes.
    Wait(Duration),
}

/// The Permit extension point: allows, rejects or delays binding, as for gang scheduling.
///
/// This plugin holds production pods until the application calls `WaitingPods::allow`:
/// ```
/// # use kube_sched_core as kube_sched;
/// # use std::time::Duration;
/// # use serde_json::json;
/// use kube_sched::Snapshot;
/// use kube_sched::framework::{Binding, Permit, PermitDecision, Status};
/// use kube_sched::testing::pod;
///
/// struct Approval;
///
/// impl Permit for Approval {
///     fn permit(&self, _: &Snapshot, binding: &Binding<'_>) -> Result<PermitDecision, Status> {
///         match binding.pod.namespace() {
///             "production" => Ok(PermitDecision::Wait(Duration::from_secs(600))),
///             _ => Ok(PermitDecision::Allow),
///         }
///     }
/// }
///
/// let web = pod("web", json!({"metadata": {"namespace": "production"}}));
/// let binding = Binding { pod: &web, node: "a", volumes: None, devices: None };
/// assert!(matches!(Approval.permit(&Snapshot::new(), &binding), Ok(PermitDecision::Wait(_))));
/// ```
#[doc(alias = "PermitPlugin")]
pub trait Permit: Send + Sync {
    /// Decides whether binding may begin. Called once, inside the scheduling cycle, after every `reserve` and
    /// before the pod is assumed in the snapshot.
    ///
    /// # Errors
    /// A [`Status`] when the pod is rejected.
    fn permit(&self, snapshot: &Snapshot, binding: &Binding<'_>) -> Result<PermitDecision, Status>;
}

/// The PreBind extension point: prepares the node, for example by attaching volumes.
///
/// Requires the `client` feature of `kube-sched-core`, which `kube-sched` enables.
///
/// This plugin labels the node with the pod's namespace before the pod can start there:
/// ```
/// # use kube_sched_core as kube_sched;
/// # use std::sync::Arc;
/// # use serde_json::json;
/// use k8s_openapi::api::core::v1::Node;
/// use kube::api::{Api, Patch};
/// use kube_sched::framework::{Binding, Plugin, PreBind, Profile};
/// use kube_sched::{Error, async_trait};
///
/// #[derive(Debug)]
/// struct LabelTenant;
///
/// impl Plugin for LabelTenant {
///     fn name(&self) -> &'static str { "LabelTenant" }
///     kube_sched::takes_part!(PreBind);
/// }
///
/// #[async_trait]
/// impl PreBind for LabelTenant {
///     async fn pre_bind(&self, client: &kube::Client, binding: &Binding<'_>) -> Result<(), Error> {
///         let nodes = Api::<Node>::all(client.clone());
///         let patch = Patch::Merge(json!({"metadata": {"labels": {"tenant": binding.pod.namespace()}}}));
///         let response = nodes.patch(binding.node, &Default::default(), &patch).await;
///         response.map(drop).map_err(|error| Error::Api(Box::new(error)))
///     }
/// }
///
/// let profile = Profile::default().with(Arc::new(LabelTenant), 0);
/// assert!(profile.plugin("LabelTenant").unwrap().as_pre_bind().is_some());
/// ```
#[cfg(feature = "client")]
#[doc(alias = "PreBindPlugin")]
#[async_trait]
pub trait PreBind: Send + Sync {
    /// Prepares the node for the pod. May be cancelled at any await; must be idempotent.
    ///
    /// # Errors
    /// Any [`Error`] stops the binding; the pod is retried after a backoff.
    async fn pre_bind(&self, client: &Client, binding: &Binding<'_>) -> Result<(), Error>;
}

/// The Bind extension point: binds a pod to its node.
///
/// Requires the `client` feature of `kube-sched-core`, which `kube-sched` enables.
///
/// A custom binder must precede the default one, which binds every pod. This one limits the time of a binding:
/// ```
/// # use kube_sched_core as kube_sched;
/// # use std::sync::Arc;
/// # use std::time::Duration;
/// use kube_sched::framework::{Bind, Binding, EnabledPlugin, Plugin, Profile};
/// use kube_sched::plugins::DefaultBinder;
/// use kube_sched::{Error, async_trait};
///
/// #[derive(Debug)]
/// struct TimedBinder;
///
/// impl Plugin for TimedBinder {
///     fn name(&self) -> &'static str { "TimedBinder" }
///     kube_sched::takes_part!(Bind);
/// }
///
/// #[async_trait]
/// impl Bind for TimedBinder {
///     async fn bind(&self, client: &kube::Client, binding: &Binding<'_>) -> Result<bool, Error> {
///         let bound = tokio::time::timeout(Duration::from_secs(5), DefaultBinder.bind(client, binding)).await;
///         bound.map_err(|error| Error::Refused { plugin: self.name(), reason: error.to_string() })?
///     }
/// }
///
/// let mut profile = Profile::default();
/// profile.plugins.insert(0, EnabledPlugin { plugin: Arc::new(TimedBinder), weight: 0 });
///
/// let first = profile.plugins.iter().find(|enabled| enabled.plugin.as_bind().is_some());
/// assert_eq!(first.unwrap().plugin.name(), "TimedBinder");
/// ```
#[cfg(feature = "client")]
#[doc(alias = "BindPlugin")]
#[async_trait]
pub trait Bind: Send + Sync {
    /// Binds the pod; `Ok(false)` leaves it to the next plugin. Must be idempotent.
    ///
    /// # Errors
    /// Any [`Error`] stops the binding; the pod is retried after a backoff.
    async fn bind(&self, client: &Client, binding: &Binding<'_>) -> Result<bool, Error>;
}

/// The PostBind extension point: a notification after binding.
///
/// This plugin tells another task, without blocking:
/// ```
/// # use kube_sched_core as kube_sched;
/// # use serde_json::json;
/// use kube_sched::framework::{Binding, PostBind};
/// use kube_sched::testing::pod;
/// use tokio::sync::mpsc;
///
/// struct Announce(mpsc::Sender<String>);
///
/// impl PostBind for Announce {
///     fn post_bind(&self, binding: &Binding<'_>) {
///         // A plugin must not block, so the message is dropped if the channel is full.
///         let _ = self.0.try_send(format!("{} is on {}", binding.pod.name(), binding.node));
///     }
/// }
///
/// let (sender, mut messages) = mpsc::channel(100);
/// let web = pod("web", json!({}));
/// Announce(sender).post_bind(&Binding { pod: &web, node: "a", volumes: None, devices: None });
/// assert_eq!(messages.try_recv()?, "web is on a");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "PostBindPlugin")]
pub trait PostBind: Send + Sync {
    /// Called after the pod has been bound.
    fn post_bind(&self, binding: &Binding<'_>);
}
