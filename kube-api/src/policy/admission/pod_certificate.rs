//! Checks PodCertificateRequest status updates: the user needs the `sign` permission, and `notBefore` must be
//! close to the current time.

use std::sync::Arc;

use async_trait::async_trait;
use jiff::{SignedDuration, Timestamp};
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use kube_shared_base::Clock;
use serde_json::Value;

use super::{Admission, Review, signer};
use crate::policy::auth::Authorizer;

const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_mins(5);

/// Authorizes the signing of PodCertificateRequests. Upstream does this in validation, so the plugin cannot
/// be disabled.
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
        let name = text(old, "/spec/signerName");
        let start = text(new, "/status/notBefore");
        if !signer::is_authorized_for_signer(&*self.0, review.user, "sign", name).await {
            let detail =
                format!("User {:?} is not permitted to \"sign\" for signer {name:?}", review.user.name);
            return Err(review.invalid(FieldError::forbidden("spec.signerName", detail)));
        }
        if start
            .parse()
            .is_ok_and(|start: Timestamp| start.duration_since(self.1.now()).abs() > MAX_CLOCK_SKEW)
        {
            let detail = "must be set to within 5 minutes of kube-apiserver's current time";
            return Err(review.invalid(FieldError::invalid("status.notBefore", start, detail)));
        }
        Ok(())
    }
}
