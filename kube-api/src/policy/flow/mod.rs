//! Priority and fairness: who is answered when there are more requests than the server can answer at once.
//!
//! `FlowSchema`s sort requests into levels of priority, and `PriorityLevelConfiguration`s share the server's places among these. A level
//! that has nothing to do lends its places. A request that finds no place waits in one of the level's queues, which take turns, so that
//! nobody keeps out others of the same level however much they ask for; which queues somebody may use is dealt out by who they are.
//!
//! [`queues`] decides who is next, [`borrow`] who lends to whom, [`due`] what has to be done about the stored objects: all of them from
//! values to values. [`driver`] feeds them.
//!
//! Where it differs from upstream: a write keeps no place for those who watch its object, since telling them takes next to nothing here.

mod borrow;
mod defaults;
mod demand;
mod driver;
pub(crate) mod due;
mod level;
mod metrics;
mod plan;
mod queues;
mod retry;
mod rule;
mod seat;

#[cfg(test)]
mod tests;

pub(crate) use driver::Flow;
pub(crate) use plan::{Plan, Schema};
pub(crate) use seat::Seat;

use crate::catalog::view::KindName;

const GROUP: &str = "flowcontrol.apiserver.k8s.io";
const SCHEMAS: KindName = (GROUP, "flowschemas");
const LEVELS: KindName = (GROUP, "prioritylevelconfigurations");
const KINDS: &[KindName] = &[SCHEMAS, LEVELS];
