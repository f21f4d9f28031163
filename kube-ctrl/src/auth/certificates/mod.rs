//! Approves, signs and cleans up CertificateSigningRequests (CSRs).
//!
//! Kubelet client CSRs are auto-approved if the API server authorizes the requester; kubelet serving CSRs if a
//! [`ServingApprover`] runs. All others wait for manual approval or another controller. Approved CSRs for the four
//! built-in signers are signed with the cluster's CA ([`Authority`]), if there is one; each signer may have its own CA.

mod authority;
mod cleaner;
mod podcleaner;
mod publisher;
mod request;
mod serving;
#[cfg(test)]
mod tests;
mod update;

pub use authority::Authority;
pub(crate) use cleaner::CsrCleaner;
pub(crate) use podcleaner::PodCertificateRequestCleaner;
pub(crate) use publisher::TrustBundlePublisher;
pub use serving::ServingApprover;

use crate::Clock;
use crate::error::{Error, Result};
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, Wiring};
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use k8s_openapi::api::certificates::v1::{
    CertificateSigningRequest as Csr, CertificateSigningRequestCondition,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{Api, PostParams};
use request::{API_SERVER_CLIENT, KUBELET_CLIENT, KUBELET_SERVING, LEGACY_UNKNOWN, ParsedCsr};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use update::{CsrApproval, CsrStatusUpdate, patch_csr};

/// The names of the built-in Kubernetes signers.
pub(crate) const BUILTIN_SIGNERS: [&str; 4] =
    [KUBELET_CLIENT, KUBELET_SERVING, API_SERVER_CLIENT, LEGACY_UNKNOWN];

/// The `certificatesigningrequest-approving-controller`, which auto-approves kubelet client CSRs.
#[derive(Debug)]
pub(crate) struct CsrApprover {
    informers: Arc<Informers>,
    requests: Informer<Csr>,
}

/// The `certificatesigningrequest-signing-controller`, which signs approved CSRs.
#[derive(Debug)]
pub(crate) struct CsrSigner {
    requests: Informer<Csr>,
    /// The CA for each signer name.
    authorities: BTreeMap<String, Authority>,
    clock: Clock,
}

fn conditions(request: &Csr) -> &[CertificateSigningRequestCondition] {
    request.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default()
}

/// Whether a CSR has a condition of this type with status `True`.
fn has_condition(request: &Csr, type_: &str) -> bool {
    conditions(request).iter().any(|condition| condition.type_ == type_ && condition.status == "True")
}

/// Whether a CSR has been approved, has been denied, or has failed.
fn is_decided(request: &Csr) -> bool {
    has_condition(request, "Approved") || has_condition(request, "Denied") || has_condition(request, "Failed")
}

fn has_certificate(request: &Csr) -> bool {
    let certificate = request.status.as_ref().and_then(|status| status.certificate.as_ref());
    certificate.is_some_and(|certificate| !certificate.0.is_empty())
}

/// Returns a CSR status with the existing conditions and one new condition appended.
fn status_with_condition(request: &Csr, type_: &str, reason: &str, message: &str, now: Timestamp) -> Value {
    let mut conditions = conditions(request).to_vec();
    conditions.push(CertificateSigningRequestCondition {
        type_: type_.to_owned(),
        status: "True".to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_update_time: Some(Time(now)),
        last_transition_time: None,
    });
    json!({"conditions": conditions})
}

fn plan_approval(approval: &CsrApproval, now: Timestamp) -> Plan {
    let status = status_with_condition(&approval.request, "Approved", "AutoApproved", approval.message, now);
    patch_csr(&approval.request, "approval", &status)
}

impl CsrApprover {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        Self { informers: informers.clone(), requests: informers.get() }
    }

    /// Checks with a `SubjectAccessReview` whether the requester may create this subresource of
    /// `certificatesigningrequests`.
    async fn is_allowed(&self, request: &Csr, subresource: &str) -> Result<bool> {
        let attributes = ResourceAttributes {
            group: Some("certificates.k8s.io".to_owned()),
            version: Some("*".to_owned()),
            resource: Some("certificatesigningrequests".to_owned()),
            subresource: Some(subresource.to_owned()),
            verb: Some("create".to_owned()),
            ..ResourceAttributes::default()
        };
        let spec = SubjectAccessReviewSpec {
            user: request.spec.username.clone(),
            uid: request.spec.uid.clone(),
            groups: request.spec.groups.clone(),
            extra: request.spec.extra.clone(),
            resource_attributes: Some(attributes),
            ..SubjectAccessReviewSpec::default()
        };
        let review = SubjectAccessReview { spec, ..SubjectAccessReview::default() };

        let reviews: Api<SubjectAccessReview> = Api::all(self.informers.client());
        let response = reviews.create(&PostParams::default(), &review).await?;
        Ok(response.status.is_some_and(|status| status.allowed))
    }
}

impl Reconcile for CsrApprover {
    type View = CsrApproval;

    fn name(&self) -> &'static str {
        "csrapproving"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Csr>();
    }

    async fn observe(&self, key: &Key) -> Result<Option<CsrApproval>> {
        let Some(request) = self.requests.get(key) else { return Ok(None) };
        if has_certificate(&request)
            || has_condition(&request, "Approved")
            || has_condition(&request, "Denied")
        {
            return Ok(None);
        }

        // Anything but a valid request for a kubelet's client certificate is left to other approvers.
        let parsed = match ParsedCsr::parse(&request.spec.request.0) {
            Ok(parsed) => parsed,
            Err(error) => {
                tracing::debug!(csr = ?request.metadata.name, %error, "not approving an unparsable CSR");
                return Ok(None);
            }
        };
        let usages = request.spec.usages.as_deref().unwrap_or_default();
        if request.spec.signer_name != KUBELET_CLIENT || parsed.validate(KUBELET_CLIENT, usages).is_err() {
            return Ok(None);
        }

        // Renewing one's own certificate needs a smaller permission than requesting any node's.
        let is_renewal = request.spec.username.as_deref() == Some(&parsed.common_name);
        if is_renewal && self.is_allowed(&request, "selfnodeclient").await? {
            let message = "Auto approving self kubelet client certificate after SubjectAccessReview.";
            return Ok(Some(CsrApproval { request, message }));
        }
        if self.is_allowed(&request, "nodeclient").await? {
            let message = "Auto approving kubelet client certificate after SubjectAccessReview.";
            return Ok(Some(CsrApproval { request, message }));
        }

        // Retry the CSR, because its requester may be granted the permission later.
        Err(Error::Pending(format!("the requester of CSR {key} is not authorized for auto-approval")))
    }

    fn plan(&self, approval: &CsrApproval, now: Timestamp) -> Plan {
        plan_approval(approval, now)
    }
}

impl CsrSigner {
    /// Creates a controller that signs with the CA of each signer name, and leaves other CSRs alone.
    pub(crate) fn new(
        informers: &Arc<Informers>,
        authorities: BTreeMap<String, Authority>,
        clock: Clock,
    ) -> Self {
        Self { requests: informers.get(), authorities, clock }
    }
}

impl Reconcile for CsrSigner {
    type View = CsrStatusUpdate;

    fn name(&self) -> &'static str {
        "csrsigning"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Csr>();
    }

    /// Reads a CSR and signs it. Signing cannot be done in the pure `plan` method, because signatures are not
    /// deterministic.
    async fn observe(&self, key: &Key) -> Result<Option<CsrStatusUpdate>> {
        let Some(request) = self.requests.get(key) else { return Ok(None) };
        let is_finished = has_certificate(&request)
            || has_condition(&request, "Denied")
            || has_condition(&request, "Failed");
        if is_finished || !has_condition(&request, "Approved") {
            return Ok(None);
        }
        let Some(authority) = self.authorities.get(&request.spec.signer_name) else { return Ok(None) };

        let now = self.clock.now();
        let status = match authority.sign_csr(&request, now) {
            Ok(pem) => json!({"certificate": ByteString(pem.into_bytes())}),
            Err(error) => {
                status_with_condition(&request, "Failed", "SignerValidationFailure", &error.to_string(), now)
            }
        };
        Ok(Some(CsrStatusUpdate { request, status }))
    }

    fn plan(&self, update: &CsrStatusUpdate, _: Timestamp) -> Plan {
        patch_csr(&update.request, "status", &update.status)
    }
}
