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

pub use authority::Authority;
pub use cleaner::CsrCleaner;
pub(crate) use podcleaner::PodCertificateRequestCleaner;
pub(crate) use publisher::TrustBundlePublisher;
pub use serving::ServingApprover;

use crate::runner::{Informer, Informers, Key, Patch, Plan, Reconcile, Target, Wiring};
use crate::{Clock, Error, Result};
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest as Csr;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{Api, ApiResource, DynamicObject, PostParams};
use request::{CLIENT, KUBELET_CLIENT, KUBELET_SERVING, LEGACY, Request};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The signers that Kubernetes itself stands for.
pub(crate) const SIGNERS: [&str; 4] = [KUBELET_CLIENT, KUBELET_SERVING, CLIENT, LEGACY];

/// The controller `certificatesigningrequest-approving-controller`.
#[derive(Debug)]
pub struct CsrApprover {
    informers: Arc<Informers>,
    requests: Informer<Csr>,
}

/// The controller `certificatesigningrequest-signing-controller`.
#[derive(Debug)]
pub struct CsrSigner {
    requests: Informer<Csr>,
    /// By the name of the signer.
    authorities: BTreeMap<String, Authority>,
    clock: Clock,
}

/// A CSR and the update to write to it.
#[derive(Debug)]
pub struct Answer {
    request: Arc<Csr>,
    subresource: &'static str,
    status: Value,
}

/// Whether a condition of a type holds.
fn is(request: &Csr, type_: &str) -> bool {
    let conditions = request.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|condition| condition.type_ == type_ && condition.status == "True")
}

fn has_certificate(request: &Csr) -> bool {
    let certificate = request.status.as_ref().and_then(|status| status.certificate.as_ref());
    certificate.is_some_and(|certificate| !certificate.0.is_empty())
}

/// The conditions with one more.
fn conditions(request: &Csr, type_: &str, reason: &str, message: &str, now: Timestamp) -> Value {
    let known = request.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    let new = json!({"type": type_, "status": "True", "reason": reason, "message": message, "lastUpdateTime": Time(now)});
    json!({"conditions": known.iter().map(|known| json!(known)).chain([new]).collect::<Vec<_>>()})
}

fn answer(view: &Answer) -> Plan {
    let (meta, target) = (&view.request.metadata, Target::of(view.request.as_ref()));
    let body = json!({"metadata": {"uid": meta.uid, "resourceVersion": meta.resource_version}, "status": view.status});
    Plan::of(vec![Patch { target, subresource: Some(view.subresource), body }.amend()])
}

impl CsrApprover {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        Self { informers: informers.clone(), requests: informers.get() }
    }

    /// Whether the requester may create certificates of this kind.
    async fn is_allowed(&self, request: &Csr, kind: &str) -> Result<bool> {
        let spec = &request.spec;
        let attributes = json!({"group": "certificates.k8s.io", "version": "*", "resource": "certificatesigningrequests",
            "verb": "create", "subresource": kind});
        let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "metadata": {}, "spec": {
            "user": spec.username, "uid": spec.uid, "groups": spec.groups, "extra": spec.extra,
            "resourceAttributes": attributes}});
        let resource = ApiResource {
            group: "authorization.k8s.io".into(),
            version: "v1".into(),
            api_version: "authorization.k8s.io/v1".into(),
            kind: "SubjectAccessReview".into(),
            plural: "subjectaccessreviews".into(),
        };
        let reviews: Api<DynamicObject> = Api::all_with(self.informers.client(), &resource);
        let answer = reviews.create(&PostParams::default(), &serde_json::from_value(review)?).await?;
        Ok(answer.data["status"]["allowed"] == true)
    }
}

impl Reconcile for CsrApprover {
    type View = Answer;

    fn name(&self) -> &'static str {
        "csrapproving"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Csr>();
    }

    async fn observe(&self, key: &Key) -> Result<Option<Answer>> {
        let undecided = |request: &Arc<Csr>| {
            !has_certificate(request) && !is(request, "Approved") && !is(request, "Denied")
        };
        let Some(request) = self.requests.get(key).filter(undecided) else { return Ok(None) };
        let Some(asked) = Request::read(&request.spec.request.0) else { return Ok(None) };
        let usages = request.spec.usages.as_deref().unwrap_or_default();
        if request.spec.signer_name != KUBELET_CLIENT || asked.check(KUBELET_CLIENT, usages).is_err() {
            return Ok(None);
        }
        let own = request.spec.username.as_deref() == Some(&asked.common_name);
        let kinds = [
            ("selfnodeclient", "Auto approving self kubelet client certificate after SubjectAccessReview."),
            ("nodeclient", "Auto approving kubelet client certificate after SubjectAccessReview."),
        ];
        for (kind, message) in kinds.into_iter().skip(usize::from(!own)) {
            if self.is_allowed(&request, kind).await? {
                let status = json!({"approved": message});
                return Ok(Some(Answer { request, subresource: "approval", status }));
            }
        }
        // Rights may be given later.
        Err(Error::Pending(format!("the requester of CSR {key} is not authorized for auto-approval")))
    }

    fn plan(&self, view: &Answer, now: Timestamp) -> Plan {
        let message = view.status["approved"].as_str().unwrap_or_default();
        let status = conditions(&view.request, "Approved", "AutoApproved", message, now);
        answer(&Answer { request: view.request.clone(), subresource: view.subresource, status })
    }
}

impl CsrSigner {
    /// Creates a controller that signs CSRs with this CA. Without a CA it leaves all CSRs to other signers.
    pub fn new(informers: &Arc<Informers>, authority: Option<Authority>, clock: Clock) -> Self {
        let for_all = |authority: Authority| SIGNERS.map(|name| (name.to_owned(), authority.clone()));
        Self::over(informers, authority.into_iter().flat_map(for_all).collect(), clock)
    }

    pub(crate) fn over(
        informers: &Arc<Informers>,
        authorities: BTreeMap<String, Authority>,
        clock: Clock,
    ) -> Self {
        Self { requests: informers.get(), authorities, clock }
    }
}

impl Reconcile for CsrSigner {
    type View = Answer;

    fn name(&self) -> &'static str {
        "csrsigning"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Csr>();
    }

    /// Signs, too: two signatures of the same are never the same.
    async fn observe(&self, key: &Key) -> Result<Option<Answer>> {
        let approved = |request: &Arc<Csr>| {
            let open = !has_certificate(request) && !is(request, "Denied") && !is(request, "Failed");
            open && is(request, "Approved")
        };
        let Some(request) = self.requests.get(key).filter(approved) else { return Ok(None) };
        let Some(authority) = self.authorities.get(&request.spec.signer_name) else { return Ok(None) };
        let now = self.clock.now();
        let status = match authority.answer(&request, now) {
            Ok(pem) => json!({"certificate": ByteString(pem.into_bytes())}),
            Err(reason) => conditions(&request, "Failed", "SignerValidationFailure", &reason, now),
        };
        Ok(Some(Answer { request, subresource: "status", status }))
    }

    fn plan(&self, view: &Answer, _: Timestamp) -> Plan {
        answer(view)
    }
}
