//! The `CertificateSubjectRestriction` admission plugin, and the timestamps of CertificateSigningRequest
//! conditions.

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{list, text};
use kube_shared_base::Clock;
use serde_json::{Map, Value};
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
        if let Some(csr) = object
            && text(csr, "/spec/signerName") == SIGNER
            && has_organization(text(csr, "/spec/request"), MASTERS)
        {
            let detail = format!("use of {SIGNER} signer with {MASTERS} group is not allowed");
            return Err(Error::forbidden(review.target(), detail));
        }
        Ok(())
    }
}

/// Whether the subject of a base64-encoded PEM CSR has this organization (group). A malformed CSR has none.
fn has_organization(request: &str, organization: &str) -> bool {
    let Ok(bytes) = STANDARD.decode(request) else { return false };
    let Ok((_, pem)) = x509_parser::pem::parse_x509_pem(&bytes) else { return false };
    let Ok((_, request)) = X509CertificationRequest::from_der(&pem.contents) else { return false };

    let mut organizations = request.certification_request_info.subject.iter_organization();
    organizations.any(|attribute| attribute.as_str().is_ok_and(|name| name == organization))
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
        let stored = list(old.unwrap_or_default(), "/status/conditions");
        let Some(Value::Array(conditions)) = object.pointer_mut("/status/conditions") else { return Ok(()) };

        for condition in conditions {
            // Leave stored conditions without timestamps unchanged, because approval conditions are immutable.
            if stored.iter().any(|existing| conditions_equal(existing, condition)) {
                continue;
            }
            if let Some(condition) = condition.as_object_mut() {
                default_timestamps(condition, stored, self.0.rfc3339().into());
            }
        }
        Ok(())
    }
}

/// Sets the timestamps that a new or changed condition lacks.
fn default_timestamps(condition: &mut Map<String, Value>, stored: &[Value], now: Value) {
    if condition.get("lastTransitionTime").is_none_or(Value::is_null) {
        // A condition that keeps its status has made no transition, so it keeps the stored time.
        let previous = stored.iter().find(|other| {
            other.get("type") == condition.get("type") && other.get("status") == condition.get("status")
        });
        let time = match previous {
            Some(previous) if !previous["lastTransitionTime"].is_null() => &previous["lastTransitionTime"],
            _ => &now,
        };
        condition.insert("lastTransitionTime".to_owned(), time.clone());
    }

    if condition.get("lastUpdateTime").is_none_or(Value::is_null) {
        condition.insert("lastUpdateTime".to_owned(), now);
    }
}

/// Whether two conditions are equal, treating `null` fields as absent.
fn conditions_equal(one: &Value, other: &Value) -> bool {
    has_all_fields_of(one, other) && has_all_fields_of(other, one)
}

/// Whether `object` has every field that is set in `other`, with the same value.
fn has_all_fields_of(object: &Value, other: &Value) -> bool {
    let Some(fields) = other.as_object() else { return true };
    fields.iter().all(|(key, value)| value.is_null() || object.get(key) == Some(value))
}
