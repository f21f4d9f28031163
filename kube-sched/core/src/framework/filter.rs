//! Extension points that decide which nodes are feasible.

use std::sync::Arc;

use k8s_openapi::api::resource::v1::ResourceClaim;

use super::{PluginCache, Reason, Status};
use crate::framework::Profile;
use crate::pod::PodInfo;
use crate::snapshot::{NodeId, NodeView, Snapshot};

/// One scheduling cycle: the pod and the snapshot it is evaluated against.
#[derive(Debug, Clone, Copy)]
pub struct Cycle<'a> {
    /// The snapshot of the cluster.
    pub snapshot: &'a Snapshot,
    /// The pod being scheduled.
    pub pod: &'a PodInfo,
}

/// The nodes that remain candidates after a [`PreFilter`].
#[doc(alias = "PreFilterResult")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FeasibleNodes {
    /// All nodes remain candidates.
    All,
    /// Only the listed nodes can be feasible.
    Only(Vec<NodeId>),
}

/// The PreFilter extension point: checks the pod before any node is evaluated.
///
/// This plugin looks up the one node that a label names, so that no other is filtered:
/// ```
/// # use kube_sched_core as kube_sched;
/// # use std::sync::Arc;
/// # use serde_json::json;
/// use kube_sched::Snapshot;
/// use kube_sched::framework::{Cycle, FeasibleNodes, PreFilter, Status};
/// use kube_sched::testing::{node, pod};
///
/// struct Pinned;
///
/// impl PreFilter for Pinned {
///     fn pre_filter(&self, cycle: &Cycle<'_>) -> Result<FeasibleNodes, Status> {
///         let Some(name) = cycle.pod.labels().and_then(|labels| labels.get("pinned-to")) else {
///             return Ok(FeasibleNodes::All);
///         };
///         let node = cycle.snapshot.node(name).ok_or_else(|| Status::unresolvable("no such node"))?;
///         Ok(FeasibleNodes::Only(vec![node.id()]))
///     }
/// }
///
/// let mut snapshot = Snapshot::new();
/// let id = snapshot.upsert_node(Arc::new(node("a", json!({}))));
/// let web = pod("web", json!({"metadata": {"labels": {"pinned-to": "a"}}}));
/// assert_eq!(Pinned.pre_filter(&Cycle { snapshot: &snapshot, pod: &web }), Ok(FeasibleNodes::Only(vec![id])));
/// ```
#[doc(alias = "PreFilterPlugin")]
pub trait PreFilter {
    /// Narrows down the candidate nodes, or rejects the pod.
    ///
    /// # Errors
    /// A [`Status`] when the pod cannot be scheduled on any node.
    fn pre_filter(&self, cycle: &Cycle<'_>) -> Result<FeasibleNodes, Status>;
}

/// The Filter extension point: rules out nodes that cannot run the pod.
///
/// This plugin never lets two namespaces share a node:
/// ```
/// # use kube_sched_core as kube_sched;
/// # use std::sync::Arc;
/// # use serde_json::json;
/// use kube_sched::Simulation;
/// use kube_sched::framework::{Cycle, Filter, NodeFilter, Plugin, Profile, Status};
/// use kube_sched::snapshot::NodeView;
/// use kube_sched::testing::{node, pod};
///
/// #[derive(Debug)]
/// struct SingleTenant;
///
/// impl Plugin for SingleTenant {
///     fn name(&self) -> &'static str { "SingleTenant" }
///     kube_sched::takes_part!(Filter);
/// }
///
/// impl Filter for SingleTenant {
///     fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
///         Some(Box::new(OnlyNamespace(cycle.pod.namespace())))
///     }
/// }
///
/// struct OnlyNamespace<'a>(&'a str);
///
/// impl NodeFilter for OnlyNamespace<'_> {
///     fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
///         if node.pods().iter().any(|other| other.namespace() != self.0) {
///             return Err(Status::unschedulable("node(s) had another tenant"));
///         }
///         Ok(())
///     }
/// }
///
/// let profile = Profile::default().with(Arc::new(SingleTenant), 0);
/// let mut cluster = Simulation::default().with_profiles(&[profile]);
/// cluster.add_node(node("a", json!({})));
/// cluster.place(&pod("web", json!({"metadata": {"namespace": "shop"}})));
///
/// let second = cluster.place(&pod("web", json!({"metadata": {"namespace": "blog"}})));
/// assert_eq!(second.reasons["node(s) had another tenant"], 1);
/// ```
#[doc(alias("FilterPlugin", "predicate"))]
pub trait Filter {
    /// Precomputes a per-node filter from the pod's constraints and the snapshot, once per cycle. Returns
    /// `None` if every node satisfies the constraints, and still would if any pods were removed.
    fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>>;
}

/// The inputs that a filter or score result depends on, which determine whether it can be cached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResultDependencies {
    /// The result depends only on the pod's spec and shared metadata, the node with its pods, and properties
    /// of other nodes except their pods. It may be reused, until the node changes, for pods that differ only
    /// in name.
    Node,
    /// The result may depend on any cluster state, and is not cached.
    Cluster,
}

/// A pod's constraints, compiled for evaluation against each node. Called thousands of times per pod, so it should not
/// allocate on success.
///
/// [`Filter`] shows a whole plugin. This filter reads only the node, so its results can be cached:
/// ```
/// # use kube_sched_core as kube_sched;
/// # use std::sync::Arc;
/// # use serde_json::json;
/// use kube_sched::Snapshot;
/// use kube_sched::framework::{NodeFilter, ResultDependencies, Status};
/// use kube_sched::snapshot::NodeView;
/// use kube_sched::testing::node;
///
/// struct HasImage<'a>(&'a str);
///
/// impl NodeFilter for HasImage<'_> {
///     fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
///         if node.info().is_some_and(|info| info.images.contains_key(self.0)) {
///             return Ok(());
///         }
///         // Preempting pods would not help.
///         Err(Status::unresolvable("node(s) lacked the image"))
///     }
///
///     fn reach(&self) -> ResultDependencies {
///         ResultDependencies::Node
///     }
/// }
///
/// let images = json!([{"names": ["web:1"], "sizeBytes": 1000}]);
/// let mut snapshot = Snapshot::new();
/// let id = snapshot.upsert_node(Arc::new(node("a", json!({"status": {"images": images}}))));
/// assert!(HasImage("web:1").check(snapshot.view(id)).is_ok());
/// assert!(HasImage("web:2").check(snapshot.view(id)).is_err());
/// ```
pub trait NodeFilter {
    /// Whether the pod may run on `node`.
    ///
    /// # Errors
    /// A [`Status`] with the reasons when the node is rejected.
    fn check(&mut self, node: NodeView<'_>) -> Result<(), Status>;

    /// Returns whether the filter result depends only on the node or on the whole cluster, which decides
    /// whether it is cached. The safe default is the whole cluster.
    fn reach(&self) -> ResultDependencies {
        ResultDependencies::Cluster
    }
}

/// A node and the status it was rejected with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    /// The rejected node.
    pub node: NodeId,
    /// The plugin that rejected the node.
    pub plugin: &'static str,
    /// The status code and the reasons for the rejection.
    pub status: Status,
}

/// A preemption candidate found by a [`PostFilter`]: a node and its victims.
#[doc(alias = "Candidate")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Preemption {
    /// The node to nominate.
    pub node: NodeId,
    /// Keys of the victim pods, least important last.
    pub victims: Vec<Arc<str>>,
    /// How many victims violate a PodDisruptionBudget (PDB).
    pub violations: usize,
}

/// The result of a [`PostFilter`].
#[doc(alias = "PostFilterResult")]
#[derive(Debug, Clone, PartialEq)]
pub enum PostFilterOutcome {
    /// The pod becomes schedulable after this preemption.
    Resolved(Preemption),
    /// The PostFilter plugin cannot make the pod schedulable; the reasons are added to the pod's condition
    /// message, and its nominated node is cleared.
    Unresolved(Vec<Reason>),
    /// The pod is not eligible for this PostFilter plugin, at least for now; the reasons are added to its
    /// condition message, and it keeps its nominated node.
    Ineligible(Vec<Reason>),
    /// A ResourceClaim that keeps the pod unschedulable is to be deallocated. The pod is otherwise treated as
    /// for `Ineligible`.
    Deallocate {
        /// The ResourceClaim to deallocate.
        claim: Arc<ResourceClaim>,
        /// The reasons to add to the message of the pod's `PodScheduled` condition.
        reasons: Vec<Reason>,
    },
}

/// The PostFilter extension point: runs when no node is feasible, typically to preempt.
///
/// This plugin preempts one pod of the namespace `scratch`, whatever its priority:
/// ```
/// # use kube_sched_core as kube_sched;
/// # use std::sync::Arc;
/// # use serde_json::json;
/// use kube_sched::Simulation;
/// use kube_sched::framework::{Cycle, NodeStatus, Plugin, PostFilter, PostFilterOutcome, Preemption, Profile};
/// use kube_sched::schedule::check_node;
/// use kube_sched::testing::{node, pod};
///
/// #[derive(Debug)]
/// struct PreemptScratch;
///
/// impl Plugin for PreemptScratch {
///     fn name(&self) -> &'static str { "PreemptScratch" }
///     kube_sched::takes_part!(PostFilter);
/// }
///
/// impl PostFilter for PreemptScratch {
///     fn post_filter(&self, cycle: &Cycle<'_>, profile: &Profile, refused: &[NodeStatus]) -> PostFilterOutcome {
///         if cycle.pod.namespace() == "scratch" {
///             return PostFilterOutcome::Ineligible(Vec::new());
///         }
///
///         for &NodeStatus { node, .. } in refused {
///             for victim in cycle.snapshot.view(node).pods().iter().filter(|pod| pod.namespace() == "scratch") {
///                 let mut trial = cycle.snapshot.fork();
///                 trial.remove_pod(&victim.key);
///                 if check_node(&trial, cycle.pod, profile, node).is_ok() {
///                     let victims = vec![victim.key.clone()];
///                     return PostFilterOutcome::Resolved(Preemption { node, victims, violations: 0 });
///                 }
///             }
///         }
///         PostFilterOutcome::Unresolved(vec!["no scratch pod makes room".into()])
///     }
/// }
///
/// let profile = Profile::default().with(Arc::new(PreemptScratch), 0);
/// let mut cluster = Simulation::default().with_profiles(&[profile]);
/// cluster.add_node(node("a", json!({"status": {"allocatable": {"pods": "1"}}})));
/// cluster.place(&pod("experiment", json!({"metadata": {"namespace": "scratch"}})));
/// assert_eq!(cluster.place(&pod("web", json!({}))).victims[0].name(), "experiment");
/// ```
#[doc(alias = "PostFilterPlugin")]
pub trait PostFilter {
    /// Tries to make the pod schedulable. `refused` lists every node that a filter rejected; nodes that a
    /// [`PreFilter`] ruled out are absent.
    fn post_filter(&self, cycle: &Cycle<'_>, profile: &Profile, refused: &[NodeStatus]) -> PostFilterOutcome;

    /// Runs [`post_filter`](Self::post_filter) with a cache: if the pod differs from the previously scheduled
    /// pod only in name, `memo` holds the value that the plugin cached for that pod. The cache must not
    /// change the outcome. Default: nothing is cached.
    #[doc(hidden)]
    fn post_filter_again(
        &self,
        cycle: &Cycle<'_>,
        profile: &Profile,
        refused: &[NodeStatus],
        memo: &mut PluginCache,
    ) -> PostFilterOutcome {
        let _ = memo;
        self.post_filter(cycle, profile, refused)
    }

    /// Returns all preemption candidates, best first, for callers that let an extender make the final choice.
    /// Default: the candidate that [`post_filter`](Self::post_filter) finds.
    fn ways_out(&self, cycle: &Cycle<'_>, profile: &Profile, refused: &[NodeStatus]) -> Vec<Preemption> {
        match self.post_filter(cycle, profile, refused) {
            PostFilterOutcome::Resolved(preemption) => vec![preemption],
            PostFilterOutcome::Unresolved(_)
            | PostFilterOutcome::Ineligible(_)
            | PostFilterOutcome::Deallocate { .. } => Vec::new(),
        }
    }
}
