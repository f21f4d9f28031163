//! What runs every controller: informers, queue, workers, executor, events.
//!
//! A controller is a type that implements [`Reconcile`]. [`ControllerManager::with`](crate::ControllerManager::with) runs one beside those of
//! this crate, or alone where [`Config::controllers`](crate::Config::controllers) is empty. A program that wants neither puts the parts together
//! itself: [`Informers`] and a [`Queue`] into a [`Wiring`], whose [`refill`](Wiring::refill) runs beside a [`Worker`] over an [`Executor`],
//! as does [`Queue::follow`].
//!
//! | module | what it is |
//! |---|---|
//! | `reconcile` | the trait a controller implements, and how it says what it watches |
//! | `action` | what a plan can ask for |
//! | `informers` | caches, one per kind, with own writes visible at once; each is an [`Informer`] of the crate `kube-ctrl-informer` |
//! | `queue`, `load`, `refill`, `worker` | keys, how many may wait, back-off and the loop |
//! | `executor`, `recorder` | actions and events through the API |

mod action;
mod anything;
mod erased;
mod executor;
mod informers;
mod lean;
mod load;
mod look;
mod object;
mod queue;
mod reconcile;
mod recorder;
mod refill;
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
pub(crate) use worker::Driver;
