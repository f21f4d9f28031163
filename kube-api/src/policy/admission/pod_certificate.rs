//! Who may answer a PodCertificateRequest, and when.

use std::sync::Arc;

use async_trait::async_trait;
use jiff::{SignedDuration, Timestamp};
use kube_api_clock::Clock;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use serde_json::Value;

use super::{Admission, Review, signer};
use crate::policy::auth::Authorizer;

const SKEW: SignedDuration = SignedDuration::from_mins(5);

/// Upstream has this in its validation, so it cannot be disabled.
#[derive(Debug)]
pub(super) struct PodCertificateSigning(pub(super) Arc<dyn Authorizer>, pub(super) Clock);

#[async_trait]
impl Admission for PodCertificateSigning {
    fn handles(&self, review: &Review<'_>) -> bool {
        review.is_status("certificates.k8s.io", "podcertificaterequests")
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        let Some((new, old)) = object.zip(old).filter(|(new, old)| new["status"] != old["status"]) else {
            return Ok(());
        };
        let (name, start) = (text(old, "/spec/signerName"), text(new, "/status/notBefore"));
        if !signer::may(&*self.0, review.user, "sign", name).await {
            let why = format!("User {:?} is not permitted to \"sign\" for signer {name:?}", review.user.name);
            return Err(review.invalid(FieldError::forbidden("spec.signerName", why)));
        }
        if start.parse().is_ok_and(|start: Timestamp| start.duration_since(self.1.now()).abs() > SKEW) {
            let why = "must be set to within 5 minutes of kube-apiserver's current time";
            return Err(review.invalid(FieldError::invalid("status.notBefore", start, why)));
        }
        Ok(())
    }
}
