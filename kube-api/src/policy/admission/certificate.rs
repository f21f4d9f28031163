//! The `CertificateSubjectRestriction` admission plugin, and the timestamps of CertificateSigningRequest
//! conditions.

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use kube_shared_base::Clock;
use serde_json::Value;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer;

use super::{Admission, Operation, Review};

const PLURAL: &str = "certificatesigningrequests";
const SIGNER: &str = "kubernetes.io/kube-apiserver-client";
const MASTERS: &str = "system:masters";

/// Rejects CSRs for API server client certificates in the `system:masters` group.
#[derive(Debug)]
pub(super) struct CertificateSubjectRestriction;

#[async_trait]
impl Admission for CertificateSubjectRestriction {
    fn handles(&self, review: &Review<'_>) -> bool {
        review.is(Operation::Create, "certificates.k8s.io", PLURAL)
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        _old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        let request = object.filter(|object| text(object, "/spec/signerName") == SIGNER);
        if request.is_some_and(|request| organizations(text(request, "/spec/request")).any(|o| o == MASTERS))
        {
            let detail = format!("use of {SIGNER} signer with {MASTERS} group is not allowed");
            return Err(Error::forbidden(review.target(), detail));
        }
        Ok(())
    }
}

/// Returns the organizations (groups) in the subject of a base64-encoded PEM CSR.
fn organizations(request: &str) -> impl Iterator<Item = String> {
    let bytes = STANDARD.decode(request).unwrap_or_default();
    let pem = x509_parser::pem::parse_x509_pem(&bytes).ok().map(|(_, pem)| pem.contents).unwrap_or_default();
    let subject = X509CertificationRequest::from_der(&pem).ok().map(|(_, request)| request);
    let names = subject.map(|request| {
        let subject = &request.certification_request_info.subject;
        subject.iter_organization().filter_map(|o| o.as_str().ok().map(str::to_owned)).collect::<Vec<_>>()
    });
    names.unwrap_or_default().into_iter()
}

/// Fills in the timestamps of new CSR conditions. Upstream does this in the CSR strategy; here it is an
/// admission plugin because it needs the clock.
#[derive(Debug)]
pub(super) struct ConditionTimes(pub(super) Clock);

#[async_trait]
impl Admission for ConditionTimes {
    fn handles(&self, review: &Review<'_>) -> bool {
        review.operation == Operation::Update
            && review.kind.plural == PLURAL
            && matches!(review.subresource, "approval" | "status")
    }

    async fn admit(
        &self,
        _review: &Review<'_>,
        object: &mut Value,
        old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        let before = old.and_then(|old| old.at("/status/conditions")).and_then(Value::as_array);
        let list = object.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
        // Leave stored conditions without timestamps unchanged, because approval conditions are immutable.
        let is_new = |condition: &&mut Value| {
            !before.into_iter().flatten().any(|existing| conditions_equal(existing, condition))
        };
        let new = list.into_iter().flatten().filter(is_new);
        for condition in new.filter_map(Value::as_object_mut) {
            let now = Value::from(self.0.rfc3339());
            let has_same_status =
                |other: &&Value| ["type", "status"].iter().all(|key| other.get(*key) == condition.get(*key));
            let existing = before.into_iter().flatten().find(has_same_status);
            let since = existing
                .and_then(|existing| existing.get("lastTransitionTime"))
                .filter(|time| !time.is_null());
            let since = since.unwrap_or(&now).clone();
            for (key, time) in [("lastUpdateTime", now), ("lastTransitionTime", since)] {
                if condition.get(key).is_none_or(Value::is_null) {
                    condition.insert(key.to_owned(), time);
                }
            }
        }
        Ok(())
    }
}

/// Whether two conditions are equal, treating `null` fields as absent.
fn conditions_equal(one: &Value, other: &Value) -> bool {
    let is_subset = |a: &Value, b: &Value| {
        let mut fields = a.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
        fields.all(|(key, value)| b.get(key) == Some(value))
    };
    is_subset(one, other) && is_subset(other, one)
}
