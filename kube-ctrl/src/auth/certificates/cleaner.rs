//! Deletes old CertificateSigningRequests.

use super::{conditions, has_certificate, is_decided};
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
    let mut deadlines = Vec::new();
    for condition in conditions(request) {
        let retention = match condition.type_.as_str() {
            "Approved" if !has_certificate(request) => DAY,
            "Approved" | "Denied" | "Failed" => HOUR,
            _ => continue,
        };
        if let Some(updated) = &condition.last_update_time
            && let Ok(deadline) = updated.0.checked_add(retention)
        {
            deadlines.push(deadline);
        }
    }

    if !is_decided(request)
        && let Some(created) = &request.metadata.creation_timestamp
        && let Ok(deadline) = created.0.checked_add(DAY)
    {
        deadlines.push(deadline);
    }
    deadlines.into_iter().min()
}
