//! The controller runtime: informers, work queue, workers, executor and event recorder.
//!
//! A controller is a type that implements [`Reconcile`]. [`ControllerManager::with`](crate::ControllerManager::with)
//! runs one alongside the built-in controllers, or alone if [`Config::controllers`](crate::Config::controllers) is
//! empty. The [crate's front page](crate) has a controller for a custom resource.
//!
//! | module | purpose |
//! |---|---|
//! | `reconcile`, `fan_out` | the trait a controller implements, and its watches |
//! | `action`, `pod_status`, `burst` | the API actions that a plan can contain, and how many |
//! | `object`, `recent_kinds` | the kinds that can be cached and written |
//! | `discovery`, `discovery_cache` | the resources that the API server serves |
//! | `informers` | caches, one [`Informer`] per kind, with read-your-writes consistency |
//! | `lean`, `live_read` | the fields that the shared caches drop, and reads that bypass the caches |
//! | `queue`, `ready_keys`, `retries`, `occupancy`, `refill` | the work queue, its fairness between namespaces, its backoff and its limits |
//! | `worker`, `critical_tasks` | the reconcile loop, which survives a panic, and the tasks that do not |
//! | `executor`, `request_body`, `recorder` | execution of actions and recording of events |
//! | `unknown_fields` | pod template fields that the compiled types lack, carried in an annotation and restored on write |

mod action;
mod burst;
mod critical_tasks;
pub(crate) mod discovery;
mod discovery_cache;
mod erased;
mod executor;
mod fan_out;
mod informers;
mod lean;
mod live_read;
pub(crate) mod metadata;
mod metadata_cache;
mod object;
mod occupancy;
mod pod_status;
mod queue;
mod ready_keys;
pub(crate) mod recent_kinds;
mod reconcile;
mod recorder;
mod refill;
mod request_body;
mod retries;
mod summary;
mod unknown_fields;
mod worker;

#[cfg(test)]
mod tests;

pub(crate) use metadata_cache::{DynObjectMetadata, MetadataCache};

pub use action::{Action, Delete, EventToRecord, Patch, Plan, SuccessFailureEvents};
pub use informers::Informers;
pub use kube_ctrl_informer::events::Severity;
pub use kube_ctrl_informer::{Cached, Change, IndexFn, Informer, Key, revision_of};
pub use object::{
    Object, OtherKindObject, Target, TypedResource, controller_of, controller_reference, owned_metadata,
    reference,
};
pub use queue::Queue;
pub use reconcile::{Reconcile, Wiring};
pub use refill::Keys;
pub use summary::{ActionCounts, ReconcileSummary};

pub(crate) use burst::burst_size;
pub(crate) use critical_tasks::CriticalTasks;
pub(crate) use erased::{DynController, DynControllerAdapter};
pub(crate) use executor::Executor;
pub(crate) use live_read::is_live;
pub(crate) use pod_status::patch_pod_status;
pub(crate) use recorder::Recorder;
pub(crate) use unknown_fields::preserve_in_template;
pub(crate) use worker::Worker;
