//! Who asks for a certificate: signers rely on it, so the request's author does not get to say it.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use serde_json::{Value, json};

use super::{Admission, Operation, Review};

const FIELDS: [&str; 4] = ["username", "uid", "groups", "extra"];

/// Part of upstream's strategy of the kind, and no plugin; it is here because it knows the user.
#[derive(Debug)]
pub(super) struct CertificateRequester;

#[async_trait]
impl Admission for CertificateRequester {
    fn handles(&self, review: &Review<'_>) -> bool {
        let written = |operation| review.is(operation, "certificates.k8s.io", "certificatesigningrequests");
        written(Operation::Create) || written(Operation::Update)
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
        let asked =
            json!({"username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra});
        let told = old.and_then(|old| old.get("spec")).unwrap_or(&asked);
        for field in FIELDS {
            let value = told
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
