//! Deletes old CertificateSigningRequests.

use super::{has_certificate, has_condition};
use crate::error::Result;
use crate::runner::{Action, Delete, Informer, Informers, Key, Plan, Reconcile, Target, Wiring};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest as Csr;
use std::sync::Arc;
use std::time::Duration;

const HOUR: SignedDuration = SignedDuration::from_hours(1);
const DAY: SignedDuration = SignedDuration::from_hours(24);

/// The controller `certificatesigningrequest-cleaner-controller`: deletes a CSR an hour after it was issued, denied or
/// failed, or a day after it was created or approved if nothing followed.
#[derive(Debug)]
pub(crate) struct CsrCleaner {
    requests: Informer<Csr>,
}

impl CsrCleaner {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        Self { requests: informers.get() }
    }
}

impl Reconcile for CsrCleaner {
    type View = Arc<Csr>;

    fn name(&self) -> &'static str {
        "csrcleaner"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Csr>();
    }

    async fn observe(&self, key: &Key) -> Result<Option<Arc<Csr>>> {
        Ok(self.requests.get(key))
    }

    fn plan(&self, request: &Arc<Csr>, now: Timestamp) -> Plan {
        let Some(deadline) = deletion_time(request) else { return Plan::nothing() };
        match Duration::try_from(deadline.duration_since(now)) {
            Ok(remaining) if !remaining.is_zero() => Plan::nothing().again_after(remaining),
            _ => Plan::of(vec![Action::from(Delete::of(Target::of(request.as_ref())))]),
        }
    }
}

/// Returns when a CSR is due for deletion.
pub(super) fn deletion_time(request: &Csr) -> Option<Timestamp> {
    let conditions = request.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let deadlines = conditions.filter_map(|condition| {
        let retention = match condition.type_.as_str() {
            "Approved" if !has_certificate(request) => DAY,
            "Approved" | "Denied" | "Failed" => HOUR,
            _ => return None,
        };
        condition.last_update_time.as_ref()?.0.checked_add(retention).ok()
    });
    let decided = ["Approved", "Denied", "Failed"].iter().any(|type_| has_condition(request, type_));
    let created = request.metadata.creation_timestamp.as_ref().filter(|_| !decided);
    deadlines.chain(created.and_then(|created| created.0.checked_add(DAY).ok())).min()
}
