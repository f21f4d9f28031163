//! The controller runtime: informers, work queue, workers, executor and event recorder.
//!
//! A controller is a type that implements [`Reconcile`]. [`ControllerManager::with`](crate::ControllerManager::with)
//! runs one alongside the built-in controllers, or alone if [`Config::controllers`](crate::Config::controllers) is
//! empty. The [crate's front page](crate) has a controller for a custom resource.
//!
//! | to | use |
//! |---|---|
//! | say which changes enqueue which [`Key`]s | [`Wiring`], or the [`Queue`] itself |
//! | read objects from caches that show the controller's own writes | [`Informers`], with one [`Informer`] per kind |
//! | write objects, record Events and ask for the next reconcile | a [`Plan`] of [`Action`]s |
//! | make an object the owner of another | [`owned_metadata`], [`controller_reference`] |
//!
//! # Retries
//! A key whose reconcile fails, panics or takes more than 2 minutes is retried after 5 ms. The delay doubles with each
//! failure up to 1,000 s, and a success resets it. A change to a watched object enqueues the key at once.
//!
//! | case | effect |
//! |---|---|
//! | the API server is unavailable | the delay is at most 15 s |
//! | more than 100 keys of a namespace are failing | their delays grow, to about 100 retries a second in all |
//! | a key has failed 12 times in a row, which takes about 10 s | a warning, and a `ReconcileFailed` Event on its [primary](Wiring::primary) object |
//!
//! # Permissions
//! A controller needs `list` and `watch` on the kinds that it watches, the verbs of its actions, and `create` and
//! `patch` on `events` in the core group. The runner records `ReconcileFailed` even if no plan has an Event.

mod action;
mod burst;
mod critical_tasks;
pub(crate) mod discovery;
mod discovery_cache;
mod erased;
mod executor;
pub(crate) mod failure_log;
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
pub(crate) use informers::CachedFields;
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
