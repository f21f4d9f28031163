//! The controllers that create, scale and remove pods.
//!
//! A module uses only those before it.
//!
//! | module | purpose |
//! |---|---|
//! | `int_or_percent` | counts that may be percentages, such as `maxUnavailable` |
//! | `scales` | the `scale` subresource of any kind |
//! | `claim` | adopting and releasing dependents by label selector |
//! | `zeros`, `pod_template`, `revisions` | normalizing, hashing and comparing pod templates; ControllerRevisions |
//! | `replicaset`, `replicationcontroller` | a number of equal pods; building a pod from a template, and ranking pods for deletion |
//! | `deployment` | rollouts through ReplicaSets |
//! | `statefulset`, `daemonset` | pods with stable identities, and one pod per node |
//! | `job`, `cronjob`, `ttlafterfinished` | batch workloads, their schedules and their cleanup |
//! | `horizontalpodautoscaler` | scaling on metrics |
//! | `disruption` | PodDisruptionBudget status |
//! | `podgc` | deleting terminated and orphaned pods |
//! | `workload`, `dry_run` | the controllers' first objects and next steps, computed without a cluster |

mod claim;
pub mod cronjob;
pub mod daemonset;
pub mod deployment;
pub mod disruption;
#[doc(hidden)]
pub mod dry_run;
pub mod horizontalpodautoscaler;
mod int_or_percent;
pub mod job;
pub(crate) mod pod_template;
pub mod podgc;
pub mod replicaset;
pub mod replicationcontroller;
mod revisions;
mod scales;
pub mod statefulset;
pub mod ttlafterfinished;
pub mod workload;
mod zeros;
