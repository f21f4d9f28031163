//! Controllers as trait objects, so that the runner is compiled once and not for each of them.

use futures::future::BoxFuture;
use jiff::Timestamp;

use super::{Key, Look, Plan, Reconcile, Wiring};
use crate::Result;
use crate::metrics::Tally;

/// [`Reconcile`] without the type of its view.
pub(crate) trait Controller: Send + Sync {
    fn name(&self) -> &'static str;
    fn workers(&self) -> usize;
    fn wire(&self, wiring: &Wiring);
    fn observe<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Box<dyn Observed + 'a>>>>;
    fn measure(&self) -> Vec<Tally>;
}

/// A controller with a view.
pub(crate) trait Observed: Send + Sync {
    fn plan(&self, now: Timestamp) -> Plan;
    fn report(&self, outcome: &Result<()>, now: Timestamp) -> Plan;
    fn count(&self, look: &Look<'_>) -> Vec<Tally>;
}

/// Makes a controller of anything that reconciles. A blanket implementation would make `name` and the others ambiguous.
pub(crate) struct Erased<R>(pub(crate) std::sync::Arc<R>);

impl<R: Reconcile> Controller for Erased<R> {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn workers(&self) -> usize {
        self.0.workers()
    }

    fn wire(&self, wiring: &Wiring) {
        self.0.wire(wiring);
    }

    fn observe<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Box<dyn Observed + 'a>>>> {
        Box::pin(async move { Ok(self.0.observe(key).await?.map(|view| Box::new((&*self.0, view)) as _)) })
    }

    fn measure(&self) -> Vec<Tally> {
        self.0.measure()
    }
}

impl<R: Reconcile> Observed for (&R, R::View) {
    fn plan(&self, now: Timestamp) -> Plan {
        self.0.plan(&self.1, now)
    }

    fn report(&self, outcome: &Result<()>, now: Timestamp) -> Plan {
        self.0.report(&self.1, outcome, now)
    }

    fn count(&self, look: &Look<'_>) -> Vec<Tally> {
        self.0.count(&self.1, look)
    }
}
