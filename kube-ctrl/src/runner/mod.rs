//! The controller runtime: informers, work queue, workers, executor and event recorder.
//!
//! A controller is a type that implements [`Reconcile`]. [`ControllerManager::with`](crate::ControllerManager::with)
//! runs one alongside the built-in controllers, or alone if [`Config::controllers`](crate::Config::controllers) is
//! empty. To do without the manager, combine [`Informers`] and a [`Queue`] in a [`Wiring`], and run its
//! [`refill`](Wiring::refill) and [`Queue::follow`] alongside a [`Worker`] with an [`Executor`].
//!
//! | module | what it is |
//! |---|---|
//! | `reconcile` | the trait a controller implements, and its watches |
//! | `action` | what a plan can ask for |
//! | `informers` | caches, one per kind, with read-your-writes consistency; each is an [`Informer`] of the crate `kube-ctrl-informer` |
//! | `queue`, `load`, `refill`, `worker` | the work queue, its limits, backoff and the reconcile loop |
//! | `executor`, `recorder` | actions and events through the API |
//! | `unknown` | fields of pod templates that the compiled types lack, kept in an annotation that actions turn back into them |

mod action;
mod anything;
mod erased;
mod executor;
mod informers;
mod lean;
mod load;
mod look;
pub(crate) mod metadata;
mod object;
mod queue;
mod reconcile;
mod recorder;
mod refill;
mod unknown;
mod worker;

#[cfg(test)]
mod tests;

pub(crate) use anything::{Anything, Described};

pub use action::{Action, Announce, Delete, Note, Patch, Plan};
pub use executor::Executor;
pub use informers::Informers;
pub use kube_ctrl_informer::events::{EventWriter, Severity};
pub use kube_ctrl_informer::{Cached, Change, IndexFn, Informer, Key, revision_of};
pub use look::{Look, Steps};
pub use object::{Kind, Object, Other, Target, controller_of, controller_reference, reference};
pub use queue::Queue;
pub use reconcile::{Reconcile, Wiring};
pub use recorder::Recorder;
pub use refill::Keys;
pub use worker::Worker;

pub(crate) use erased::{Controller, Erased};
pub(crate) use object::scoped;
pub(crate) use unknown::keep_of_template;
pub(crate) use worker::Driver;
