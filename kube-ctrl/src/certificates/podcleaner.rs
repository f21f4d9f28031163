//! PodCertificateRequests that have had their time.

use crate::Result;
use crate::recent::PodCertificateRequest;
use crate::runner::{Delete, Informer, Informers, Key, Plan, Reconcile, Target, Wiring};
use jiff::{SignedDuration, Timestamp};
use std::sync::Arc;

/// A signer has answered long before, and a kubelet that still waits makes another request.
const KEPT: SignedDuration = SignedDuration::from_mins(15);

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
        match request.metadata.creation_timestamp.as_ref().and_then(|made| made.0.checked_add(KEPT).ok()) {
            Some(end) if end <= now => Plan::of(vec![Delete::of(Target::of(request.as_ref())).into()]),
            end => Plan::nothing().again_at(end, now),
        }
    }
}
