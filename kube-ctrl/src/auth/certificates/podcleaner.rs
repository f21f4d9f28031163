//! Deletes old PodCertificateRequests.

use crate::error::Result;
use crate::runner::recent_kinds::PodCertificateRequest;
use crate::runner::{Delete, Informer, Informers, Key, Plan, Reconcile, Target, Wiring};
use jiff::{SignedDuration, Timestamp};
use std::sync::Arc;

/// How long a PodCertificateRequest is kept. Signers respond much sooner, and a kubelet that is still waiting
/// creates a new request.
const RETENTION: SignedDuration = SignedDuration::from_mins(15);

/// The controller `podcertificaterequest-cleaner-controller`: deletes a PodCertificateRequest 15 minutes after its creation.
#[derive(Debug)]
pub(crate) struct PodCertificateRequestCleaner {
    requests: Informer<PodCertificateRequest>,
}

impl PodCertificateRequestCleaner {
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        Self { requests: informers.get() }
    }
}

impl Reconcile for PodCertificateRequestCleaner {
    type View = Arc<PodCertificateRequest>;

    fn name(&self) -> &'static str {
        "podcertificaterequest-cleaner"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<PodCertificateRequest>();
    }

    async fn observe(&self, key: &Key) -> Result<Option<Self::View>> {
        Ok(self.requests.get(key).filter(|request| request.metadata.deletion_timestamp.is_none()))
    }

    fn plan(&self, request: &Self::View, now: Timestamp) -> Plan {
        let created = request.metadata.creation_timestamp.as_ref();
        match created.and_then(|created| created.0.checked_add(RETENTION).ok()) {
            Some(deadline) if deadline <= now => {
                Plan::of(vec![Delete::of(Target::of(request.as_ref())).into()])
            }
            deadline => Plan::nothing().again_at(deadline, now),
        }
    }
}
