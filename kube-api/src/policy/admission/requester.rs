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
        let is_csr_write =
            |operation| review.is(operation, "certificates.k8s.io", "certificatesigningrequests");
        is_csr_write(Operation::Create) || is_csr_write(Operation::Update)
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
        let source = old.and_then(|old| old.get("spec")).unwrap_or(&requester);
        for field in USER_FIELDS {
            let value = source
                .get(field)
                .filter(|value| **value != "" && !value.as_object().is_some_and(serde_json::Map::is_empty));
            match value {
                Some(value) => spec.insert(field.to_owned(), value.clone()),
                None => spec.remove(field),
            };
        }
        Ok(())
    }
}
