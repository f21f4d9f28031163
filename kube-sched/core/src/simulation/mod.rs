//! What-if scheduling: a cluster as a value, on which the whole scheduling cycle runs.
//!
//! [`Objects`] collects a live cluster, a dump or manifests, and [`Simulation::load`] turns them into a
//! [`Simulation`]. That places and removes pods, adds and drains nodes, and answers capacity questions.
//!
//! # What is modelled
//! Besides the scheduler, a simulation does at once what controllers would do for it. It creates the pods of
//! workloads and their PVCs and ResourceClaims, binds and provisions volumes, deletes preemption victims, frees their
//! devices, and replaces evicted pods that have a controller. A replacement keeps the name and spec of the old pod,
//! with a warning where its controller may do otherwise. `cluster plan` runs the real controllers and admission instead.
//!
//! Every feasible node is scored, unless the simulation [predicts a live scheduler](Simulation::with_live_sampling).
//!
//! No time passes: every placed pod is healthy, no Job ends, and terminating pods keep their resources. Pods are
//! ordered by priority, whatever the QueueSort plugin. Extenders, admission webhooks and policies, autoscalers and the
//! binding conditions of devices do not apply. [`Simulation::warnings`] names the gaps that the input touches.
//!
//! # Objects that no API server has stored
//! Objects from manifests, templates or code get the defaults and admission changes that scheduling depends on, so
//! the decision is the one that a cluster would make:
//!
//! | Object | Change |
//! |---|---|
//! | Pod | requests from limits, pod-level requests, host ports with `hostNetwork`, the priority of the system classes, the default tolerations |
//! | Pod, with a [`PodAdmission`] | the effects of PriorityClasses, RuntimeClasses and LimitRanges; a pod that names an unknown class is an [`Error::Rejected`] |
//! | Node | `allocatable` from `capacity` |
//! | Namespace | the label `kubernetes.io/metadata.name`, also if the snapshot lacks the namespace |
//! | PersistentVolumeClaim | the default StorageClass |
//! | ResourceClaim | the device count |
//! | all | the namespace `default`, and a unique name for `generateName`; a pod or node without any name is an [`Error::Rejected`] |
//!
//! A pod with scheduling gates is not placed. An object with a `resourceVersion` counts as stored, and is not admitted
//! again, so a dump of a cluster needs no classes. [`PodInfo::parse`] also takes a pod with both `priority` and
//! `preemptionPolicy` as admitted, such as a renamed copy of a stored pod.
//!
//! Objects are not validated in full, and no quota, admission policy or webhook applies. A bare [`Snapshot`] has no
//! kubelets or controllers: a node has only the labels and taints that you give it, and a PV needs its
//! `status.phase`. A pod gets its node's zone and region labels in [`Snapshot::from_objects`], but not when it is assumed.
//!
//! [`PodAdmission`]: crate::PodAdmission
//! [`Error::Rejected`]: crate::Error::Rejected
//! [`PodInfo::parse`]: crate::PodInfo::parse
//! [`Snapshot`]: crate::Snapshot
//! [`Snapshot::from_objects`]: crate::Snapshot::from_objects

mod apply;
mod budgets;
mod consolidate;
pub(crate) mod control_plane;
mod devices;
mod documents;
mod drain;
mod evict;
mod fit;
mod group;
mod kinds;
#[cfg(feature = "client")]
mod list;
mod load;
mod nodes;
mod objects;
mod place;
mod placement;
mod state;
mod transaction;
mod volumes;
mod warnings;
mod workloads;

#[cfg(test)]
mod tests;

pub use consolidate::Consolidation;
use control_plane::ControlPlane;
pub use drain::{Drain, DrainOptions};
pub use fit::Fit;
pub use group::GroupError;
pub use objects::Objects;
pub use placement::Placement;
pub use state::Simulation;
pub use workloads::WorkloadTemplate;
