//! Records the requesting user in a CertificateSigningRequest. Signers rely on these fields, so the client
//! cannot set them.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use serde_json::{Value, json};

use super::{Admission, Operation, Review};

const USER_FIELDS: [&str; 4] = ["username", "uid", "groups", "extra"];

/// Sets the user fields of a CSR's `spec`. Upstream does this in the CSR strategy; here it is an admission
/// plugin because it needs the user.
#[derive(Debug)]
pub(super) struct CertificateRequester;

#[async_trait]
impl Admission for CertificateRequester {
    fn handles(&self, review: &Review<'_>) -> bool {
        review.is(Operation::Create, "certificates.k8s.io", "certificatesigningrequests")
            || review.is(Operation::Update, "certificates.k8s.io", "certificatesigningrequests")
    }

    async fn admit(
        &self,
        review: &Review<'_>,
        object: &mut Value,
        old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) else { return Ok(()) };
        let user = review.user;
        let requester =
            json!({"username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra});

        // An update keeps the user who created the request.
        let source = old.and_then(|old| old.get("spec")).unwrap_or(&requester);
        for field in USER_FIELDS {
            match source.get(field) {
                Some(value) if !is_empty(value) => spec.insert(field.to_owned(), value.clone()),
                _ => spec.remove(field),
            };
        }
        Ok(())
    }
}

/// Whether a value is an empty string or map, which is left out of the object.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::String(text) => text.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        _ => false,
    }
}
