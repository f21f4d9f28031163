//! The health of the running process, shared between the parts that report and the readers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::condition::build;
use super::{Condition, MachineHealth, Reason};

/// Holds the conditions that parts report, and the machine's announced conditions. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct HealthBoard(Arc<BoardState>);

#[derive(Default)]
struct BoardState {
    reported: Mutex<BTreeMap<Reason, Condition>>,
    /// Whether each enabled service passed its latest probe, by the reason of its fault.
    services: Mutex<BTreeMap<Reason, bool>>,
    announced: watch::Sender<MachineHealth>,
    changed: Notify,
}

impl HealthBoard {
    /// Reports a part's latest outcome. The condition lasts until the part reports no `causes`.
    pub(crate) fn report(&self, reason: Reason, causes: impl IntoIterator<Item = String>) {
        let condition = reason.because_of_any(causes);
        let mut reported = self.0.reported.lock();
        let has_changed = match condition {
            Some(condition) => reported.insert(reason, condition).is_none(),
            None => reported.remove(&reason).is_some(),
        };

        if has_changed {
            self.0.changed.notify_one();
        }
    }

    /// Records the latest probe of a service that users reach. A lasting failure is also [reported](Self::report).
    pub(crate) fn set_service(&self, reason: Reason, has_passed: bool) {
        self.0.services.lock().insert(reason, has_passed);
    }

    /// Returns the names of the enabled services without a reported fault.
    pub(crate) fn working_services(&self) -> BTreeSet<String> {
        // The services are copied, so that the two locks are never held together.
        let enabled: Vec<_> = self.0.services.lock().keys().copied().collect();
        let reported = self.0.reported.lock();
        enabled
            .iter()
            .filter(|reason| !reported.contains_key(reason))
            .map(|reason| reason.row().name.to_owned())
            .collect()
    }

    /// Returns a condition for each service that has not passed its latest probe.
    pub(crate) fn unproven_services(&self) -> Vec<Condition> {
        let services = self.0.services.lock().clone();
        let reported = self.0.reported.lock();

        let mut conditions = Vec::new();
        for (reason, has_passed) in services {
            if has_passed {
                continue;
            }

            // A failure is reported only after it has lasted for a while.
            let condition = match reported.get(&reason) {
                Some(condition) => condition.clone(),
                None => reason.because(format!("its {} does not answer yet", reason.row().part.name())),
            };
            conditions.push(condition);
        }
        conditions
    }

    /// Returns the conditions that parts have reported, including those within their grace period.
    pub(super) fn reported(&self) -> MachineHealth {
        let conditions = self.0.reported.lock().values().cloned().collect();
        MachineHealth { build: build().to_owned(), conditions }
    }

    /// Returns the machine's health as the cluster sees it.
    pub(crate) fn announced(&self) -> MachineHealth {
        MachineHealth { build: build().to_owned(), conditions: self.0.announced.borrow().conditions.clone() }
    }

    /// Returns the body of the kubelet's `/healthz/machine`: the announced health and this machine's time. The `Date`
    /// header cannot serve for that, because hyper keeps its cached value after the clock is set back.
    pub(crate) fn page(&self) -> serde_json::Value {
        let mut page = serde_json::json!(self.announced());
        page["time"] = jiff::Timestamp::now().to_string().into();
        page
    }

    /// Replaces the announced conditions. Subscribers are notified only of a change.
    pub(crate) fn announce(&self, conditions: Vec<Condition>) {
        let health = MachineHealth { build: build().to_owned(), conditions };
        if *self.0.announced.borrow() != health {
            self.0.announced.send_replace(health);
        }
    }

    /// Forgets the reports of parts that have stopped, and announces `conditions` instead.
    pub(crate) fn reset(&self, conditions: Vec<Condition>) {
        self.0.reported.lock().clear();
        self.0.services.lock().clear();
        self.announce(conditions);
    }

    /// Watches the announced health.
    pub(crate) fn subscribe(&self) -> watch::Receiver<MachineHealth> {
        self.0.announced.subscribe()
    }

    /// Waits until a reported condition begins or ends.
    pub(super) async fn changed(&self) {
        self.0.changed.notified().await;
    }
}

impl fmt::Debug for HealthBoard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HealthBoard").finish_non_exhaustive()
    }
}
