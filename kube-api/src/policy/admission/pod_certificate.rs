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
pub(super) struct PodCertificateSigning {
    pub(super) authorizer: Arc<dyn Authorizer>,
    pub(super) clock: Clock,
}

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
        let (Some(new), Some(old)) = (object, old) else { return Ok(()) };
        if new["status"] == old["status"] {
            return Ok(());
        }

        // Take the signer from the stored object, so that the client cannot substitute another.
        let name = text(old, "/spec/signerName");
        if !signer::is_authorized_for_signer(&*self.authorizer, review.user, "sign", name).await {
            let detail =
                format!("User {:?} is not permitted to \"sign\" for signer {name:?}", review.user.name);
            return Err(review.invalid(FieldError::forbidden("spec.signerName", detail)));
        }

        let not_before = text(new, "/status/notBefore");
        if let Ok(time) = not_before.parse::<Timestamp>()
            && time.duration_since(self.clock.now()).abs() > MAX_CLOCK_SKEW
        {
            let detail = "must be set to within 5 minutes of kube-apiserver's current time";
            return Err(review.invalid(FieldError::invalid("status.notBefore", not_before, detail)));
        }
        Ok(())
    }
}
