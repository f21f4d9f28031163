//! The scheduling framework: extension points, the plugin registry and profiles.
//!
//! A plugin is one type that implements [`Plugin`] and the traits of its extension points, which
//! [`takes_part!`](crate::takes_part) enables. Adding it to a [`Registry`] makes it available to profiles.
//!
//! The examples take `node` and `pod` from the `testing` module, which requires the `testing` feature.
//!
//! | Upstream extension point | Trait in this crate |
//! |---|---|
//! | QueueSort | [`QueueSort`] |
//! | PreEnqueue | [`PreEnqueue`] |
//! | PreFilter | [`PreFilter`]: checks the pod, may narrow the nodes |
//! | PreFilter's cycle state, Filter | [`Filter`] compiles the pod into a [`NodeFilter`]; no `CycleState` map, and no lookups per node |
//! | PreFilter's AddPod, RemovePod | not needed: preemption dry runs use a [fork](crate::Snapshot::fork) of the snapshot |
//! | PostFilter | [`PostFilter`] |
//! | PreScore, Score, NormalizeScore | [`Score`] compiles the pod into a [`NodeScore`], which scores many nodes at once |
//! | Reserve | [`Reserve`] |
//! | Permit | [`Permit`] |
//! | PreBind, Bind, PostBind | [`PreBind`], [`Bind`], [`PostBind`] (the only ones in the asynchronous binding cycle) |
//! | EventsToRegister, QueueingHintFn | [`QueueingHints`] |

#[cfg(not(feature = "client"))]
mod bind_markers;
mod binding;
pub(crate) mod event;
mod filter;
pub(crate) mod memo;
pub(crate) mod observer;
pub(crate) mod plugin;
mod profile;
pub(crate) mod queued_pod;
mod queueing;
mod reason;
mod registry;
mod score;
mod status;
mod text;

#[cfg(not(feature = "client"))]
pub use bind_markers::{Bind, PreBind};
#[cfg(feature = "client")]
pub use binding::{Bind, PreBind};
pub use binding::{Binding, Permit, PermitDecision, PostBind, Reserve};
pub use event::{ClusterEvent, EventKind};
pub use filter::{
    Cycle, FeasibleNodes, Filter, NodeFilter, NodeStatus, PostFilter, PostFilterOutcome, PreFilter,
    Preemption, ResultDependencies,
};
pub(crate) use memo::PluginCache;
pub(crate) use observer::ObserverHandle;
pub use observer::{CycleExtensionPoint, Observer};
pub use plugin::Plugin;
pub use profile::{EnabledPlugin, Profile};
pub use queueing::{Hint, PreEnqueue, QueueSort, QueueingHints};
pub use reason::Reason;
pub(crate) use registry::PluginArgs;
pub use registry::Registry;
pub use score::{MAX_NODE_SCORE, NodeScore, Score, normalize};
pub use status::{Code, Status};
pub use text::Text;
