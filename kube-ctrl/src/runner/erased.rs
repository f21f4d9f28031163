//! Controllers as trait objects, so that the runner is compiled once instead of once per controller.

use std::time::Duration;

use futures::future::BoxFuture;
use jiff::Timestamp;

use super::{Key, Plan, Reconcile, ReconcileSummary, Wiring};
use crate::error::Result;
use crate::metrics::MetricSample;

/// An object-safe form of [`Reconcile`], with the `View` type erased.
pub(crate) trait DynController: Send + Sync {
    fn name(&self) -> &'static str;
    fn workers(&self) -> usize;
    fn requeues_after_failure(&self) -> bool;
    fn wire(&self, wiring: &Wiring);
    fn observe<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Box<dyn DynObservedState + 'a>>>>;
    fn measure(&self) -> Vec<MetricSample>;
}

/// A controller paired with the state that it observed for one key.
pub(crate) trait DynObservedState: Send + Sync {
    fn plan(&self, now: Timestamp) -> Plan;
    fn report(&self, outcome: &Result<()>, now: Timestamp) -> Plan;
    fn cooldown(&self) -> Duration;
    fn count(&self, summary: &ReconcileSummary<'_>) -> Vec<MetricSample>;
}

/// Adapts a [`Reconcile`] implementation to [`DynController`]. A blanket implementation would make `name` and
/// the other methods ambiguous.
pub(crate) struct DynControllerAdapter<R>(pub(crate) std::sync::Arc<R>);

impl<R: Reconcile> DynController for DynControllerAdapter<R> {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn workers(&self) -> usize {
        self.0.workers()
    }

    fn requeues_after_failure(&self) -> bool {
        self.0.requeues_after_failure()
    }

    fn wire(&self, wiring: &Wiring) {
        self.0.wire(wiring);
    }

    fn observe<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Box<dyn DynObservedState + 'a>>>> {
        Box::pin(async move {
            let controller = self.0.as_ref();
            let view = controller.observe(key).await?;
            Ok(view.map(|view| Box::new(ObservedState { controller, view }) as _))
        })
    }

    fn measure(&self) -> Vec<MetricSample> {
        self.0.measure()
    }
}

struct ObservedState<'a, R: Reconcile> {
    controller: &'a R,
    view: R::View,
}

impl<R: Reconcile> DynObservedState for ObservedState<'_, R> {
    fn plan(&self, now: Timestamp) -> Plan {
        self.controller.plan(&self.view, now)
    }

    fn report(&self, outcome: &Result<()>, now: Timestamp) -> Plan {
        self.controller.report(&self.view, outcome, now)
    }

    fn cooldown(&self) -> Duration {
        self.controller.cooldown(&self.view)
    }

    fn count(&self, summary: &ReconcileSummary<'_>) -> Vec<MetricSample> {
        self.controller.count(&self.view, summary)
    }
}
