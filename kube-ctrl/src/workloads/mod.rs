//! The controllers that create, scale and remove pods.
//!
//! Each controller is a folder whose `mod.rs` implements [`Reconcile`](crate::runner::Reconcile): it sets up the
//! watches and reads the caches. The decisions are pure functions of what it has read, which start in `plan.rs` and,
//! for the status update after a plan has run, in `status.rs`. `replicaset` is the simplest one to read first.
//!
//! A module uses only those before it.
//!
//! | module | purpose |
//! |---|---|
//! | `int_or_percent` | counts that may be percentages, such as `maxUnavailable` |
//! | `fields` | converting counts and lists to the fields of API objects |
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
pub(crate) mod cronjob;
pub(crate) mod daemonset;
pub(crate) mod deployment;
pub(crate) mod disruption;
pub(crate) mod dry_run;
mod fields;
pub(crate) mod horizontalpodautoscaler;
mod int_or_percent;
pub(crate) mod job;
pub(crate) mod pod_template;
pub(crate) mod podgc;
pub(crate) mod replicaset;
pub(crate) mod replicationcontroller;
mod revisions;
mod scales;
pub(crate) mod statefulset;
pub(crate) mod ttlafterfinished;
pub mod workload;
mod zeros;
