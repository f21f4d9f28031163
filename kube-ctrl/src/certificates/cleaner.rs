//! Requests that are of no use any more.

use super::{has_certificate, is};
use crate::Result;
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
pub struct CsrCleaner {
    requests: Informer<Csr>,
}

impl CsrCleaner {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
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
        let Some(end) = end(request) else { return Plan::nothing() };
        match Duration::try_from(end.duration_since(now)) {
            Ok(left) if !left.is_zero() => Plan::nothing().again_after(left),
            _ => Plan::of(vec![Action::from(Delete::of(Target::of(request.as_ref())))]),
        }
    }
}

/// When the request is to go.
pub(super) fn end(request: &Csr) -> Option<Timestamp> {
    let conditions = request.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let ends = conditions.filter_map(|condition| {
        let keep = match condition.type_.as_str() {
            "Approved" if !has_certificate(request) => DAY,
            "Approved" | "Denied" | "Failed" => HOUR,
            _ => return None,
        };
        condition.last_update_time.as_ref()?.0.checked_add(keep).ok()
    });
    let decided = ["Approved", "Denied", "Failed"].iter().any(|type_| is(request, type_));
    let made = request.metadata.creation_timestamp.as_ref().filter(|_| !decided);
    ends.chain(made.and_then(|made| made.0.checked_add(DAY).ok())).min()
}
