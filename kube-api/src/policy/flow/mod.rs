//! API Priority and Fairness (APF): decides which requests run when the server is overloaded.
//!
//! `FlowSchema`s classify requests into priority levels, and `PriorityLevelConfiguration`s divide the
//! server's seats among those levels. An idle level lends its seats. A request that gets no seat waits in one
//! of the level's queues. The queues are served fairly, so that a busy flow cannot starve others at the same
//! level, and shuffle sharding assigns each flow its queues.
//!
//! [`queues`] picks the next request, [`borrow`] allocates borrowed seats, and [`reconcile`] computes the
//! writes to stored objects. All three are pure, and [`driver`] runs them.
//!
//! Unlike upstream, a write holds no extra seats for notifying watchers, because that costs almost nothing here.
//! Also unlike upstream, [`nodes`] puts the Lease renewals of kubelets before their lists and watches, and slows
//! bindings and deletions while the kubelets' requests are queued.

mod borrow;
mod defaults;
mod demand;
mod driver;
mod level;
mod metrics;
mod nodes;
mod plan;
mod queues;
pub(crate) mod reconcile;
mod request_seats;
mod retry;
mod rule;
mod seat;

#[cfg(test)]
mod tests;

pub(crate) use driver::{FlowController, FlowPermit};
pub(crate) use nodes::causes_kubelet_writes;
pub(crate) use plan::{CompiledFlowConfig, CompiledFlowSchema};
pub(crate) use request_seats::RequestSeats;

use crate::catalog::view::StaticGroupResource;

const GROUP: &str = "flowcontrol.apiserver.k8s.io";
const SCHEMAS: StaticGroupResource = (GROUP, "flowschemas");
const LEVELS: StaticGroupResource = (GROUP, "prioritylevelconfigurations");
const KINDS: &[StaticGroupResource] = &[SCHEMAS, LEVELS];
