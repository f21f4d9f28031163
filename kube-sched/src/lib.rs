//! The Kubernetes scheduler as a pure function, with a thin driver around it.
//!
//! [`schedule`](schedule()) takes a [`Snapshot`] of a cluster, a pod, a [`Profile`](framework::Profile) of plugins and
//! a seeded RNG, and returns a [`Decision`] with the reasons and scores behind it. It uses no I/O, clock or client, so
//! it can be embedded in autoscalers, simulators and tests. [`Scheduler`] is the drop-in kube-scheduler: it feeds the
//! same function from watches and binds pods through a [`kube::Client`].
//!
//! [`Settings`] parses a `KubeSchedulerConfiguration`. Leader election, serving HTTP and reading files are left to the
//! caller. The crate never talks to kubelets or to the store.
//!
//! # Why is this pod pending?
//! A complete program, after `cargo add kube-sched fastrand serde_json` and `cargo add k8s-openapi --features v1_35`:
//! ```
//! use k8s_openapi::api::core::v1::{Node, Pod};
//! use kube_sched::{PodInfo, Snapshot, framework::Profile, schedule};
//! use serde_json::{from_value, json};
//!
//! fn node(name: &str, cpu: &str) -> Result<Node, serde_json::Error> {
//!     from_value(json!({"metadata": {"name": name}, "status": {"allocatable": {"cpu": cpu, "memory": "4Gi", "pods": "110"}}}))
//! }
//!
//! fn pod(name: &str, cpu: &str) -> Result<Pod, serde_json::Error> {
//!     let container = json!({"name": "c", "resources": {"requests": {"cpu": cpu}}});
//!     from_value(json!({"metadata": {"name": name, "namespace": "default"}, "spec": {"containers": [container]}}))
//! }
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let mut snapshot = Snapshot::from_objects(&[node("small", "1")?, node("large", "4")?], &[])?;
//!     let (profile, mut rng) = (Profile::default(), fastrand::Rng::with_seed(1));
//!
//!     let fits = PodInfo::parse(pod("fits", "3")?)?;
//!     let chosen = schedule(&snapshot, &fits, &profile, &mut rng).node().cloned().ok_or("it fits")?;
//!     assert_eq!(&*chosen, "large");
//!     snapshot.assume(&fits, &chosen);
//!
//!     let decision = schedule(&snapshot, &PodInfo::parse(pod("pending", "2")?)?, &profile, &mut rng);
//!     assert_eq!(decision.node(), None);
//!     assert!(decision.message().starts_with("0/2 nodes are available: 2 Insufficient cpu."));
//!     Ok(())
//! }
//! ```
//!
//! # Memory
//! A snapshot takes 1.1 KB per node with two labels. A pod takes 0.6 KB if it shares a [template](PodTemplate) with
//! other pods of its workload, and 6 KB if it is unique. The `kube-scheduler` binary in this workspace's examples has
//! an RSS of 52 MiB with 5,000 nodes and 11,000 pods, right after binding 10,000 of them. Of that, 12 MiB is the
//! executable, and about as much is the connections used for bindings, [`Config::max_bindings`] at a time.
//!
//! # Differences from upstream
//! The default profile has the features that Kubernetes v1.37 enables by default, regardless of the API
//! server's version. Features that need an API field have no effect if the server drops the field; storage
//! capacity scoring, which v1.35 and v1.36 disable, does take effect. Two features are missing: a device with
//! `allowMultipleAllocations` is allocated to one claim at a time, and no claims are created for the extended
//! resources of DeviceClasses. `bindingTimeout` counts from the start of each binding attempt, not from the
//! allocation.
//!
//! Decisions, scores and messages were compared with kube-scheduler v1.35 on random clusters (`sim sched-peer`). These
//! differences are intentional, or remain because they only arise in hand-crafted states:
//! - A pod that references the same ResourceClaim twice is scheduled; upstream allocates devices twice, and its binding
//!   never succeeds.
//! - If two pods use one `ReadWriteOncePod` PVC, upstream considers it free as soon as one of them would be preempted.
//! - A device selector that fails during victim selection is one rejection reason among others; upstream aborts the
//!   preemption. If a node has too few free devices for a request, the selector is not evaluated against any of them,
//!   so it cannot fail there.
//! - Among victims that have not started, the most recently scheduled are preempted first; upstream's order is random.
//! - Configuration errors begin with `invalid configuration` or `failed to decode document`. Errors in plugin arguments
//!   give their field path in the document, where upstream names the plugin that failed to initialize. A negative
//!   weight is accepted.
//!
//! # Modules
//! - [`framework`]: extension points, the plugin registry and profiles
//! - [`plugins`]: the in-tree plugins
//! - [`snapshot`]: cluster state as a structure of arrays, forked in O(1)
//! - [`mod@schedule`]: the scheduling cycle
//! - [`queue`]: the scheduling queue
//! - [`resources`]: quantities and resource requests as integers
//! - [`selector`]: node selectors, label selectors and tolerations
//! - [`terms`]: pod affinity terms and topology spread constraints
//! - `testing` (feature `testing`): test fixtures, and the workloads of upstream's scheduler_perf

mod config;
mod driver;
mod error;
mod extender;
mod field_error;
pub mod framework;
mod metrics;
mod node;
mod phase;
pub mod plugins;
mod pod;
pub mod queue;
mod request;
pub mod resources;
pub mod schedule;
pub mod selector;
mod shared;
pub mod snapshot;
pub mod terms;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod workload;

#[doc(hidden)]
#[deprecated(note = "renamed to `EquivalenceCache`")]
pub use self::EquivalenceCache as Reuse;
#[doc(hidden)]
#[deprecated(note = "renamed to `FieldError`")]
pub use self::FieldError as Complaint;
pub use config::{ClientConnection, Config, LeaderElection, Settings};
pub use driver::{Scheduler, WaitingPod, WaitingPods};
pub use error::Error;
pub use extender::{Extender, ExtenderConfig, ExtenderTls};
pub use field_error::FieldError;
pub use kube_ctrl_informer::Clock;
pub use metrics::Metrics;
pub use node::NodeInfo;
pub use phase::Phase;
pub use pod::{HostPort, PodInfo};
pub use schedule::{Decision, EquivalenceCache, Outcome, schedule};
pub use shared::PodTemplate;
pub use snapshot::{NodeId, Snapshot};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
