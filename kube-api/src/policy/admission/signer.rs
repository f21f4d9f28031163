//! The `CertificateApproval`, `CertificateSigning` and `ClusterTrustBundleAttest` admission plugins, which
//! check a user's permissions on a certificate signer.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_http::user::User;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::{Admission, Operation, Review};
use crate::policy::auth::{Authorizer, Request};

const GROUP: &str = "certificates.k8s.io";

/// An admission plugin that checks one verb on the `signers` resource.
#[derive(Debug)]
struct SignerAuthorization {
    name: &'static str,
    verb: &'static str,
    authorizer: Arc<dyn Authorizer>,
}

pub(super) fn plugins(authorizer: &Arc<dyn Authorizer>) -> [Arc<dyn Admission>; 3] {
    [
        ("CertificateApproval", "approve"),
        ("CertificateSigning", "sign"),
        ("ClusterTrustBundleAttest", "attest"),
    ]
    .map(|(name, verb)| Arc::new(SignerAuthorization { name, verb, authorizer: Arc::clone(authorizer) }) as _)
}

/// Returns the signer verb that a request needs, and its wording for the denial message.
fn required_verb(review: &Review<'_>) -> Option<(&'static str, &'static str)> {
    if review.kind.group != GROUP || review.operation == Operation::Delete {
        return None;
    }
    match (review.kind.plural.as_ref(), review.subresource, review.operation) {
        ("certificatesigningrequests", "approval", Operation::Update) => {
            Some(("approve", "approve requests with"))
        }
        ("certificatesigningrequests", "status", Operation::Update) => Some(("sign", "sign requests with")),
        ("clustertrustbundles", "", _) => Some(("attest", "attest for")),
        _ => None,
    }
}

#[async_trait]
impl Admission for SignerAuthorization {
    fn name(&self) -> &str {
        self.name
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        required_verb(review).is_some_and(|(verb, _)| verb == self.verb)
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        let (Some((verb, description)), Some(object)) = (required_verb(review), object) else {
            return Ok(());
        };
        if verb == "sign" && old.is_some_and(|old| signer_fields(old) == signer_fields(object)) {
            return Ok(());
        }
        // Take a CSR's signer from the stored object, so that the client cannot substitute another.
        let signer = text(if verb == "attest" { object } else { old.unwrap_or(object) }, "/spec/signerName");
        if (verb == "attest" && signer.is_empty())
            || is_authorized_for_signer(&*self.authorizer, review.user, verb, signer).await
        {
            return Ok(());
        }
        Err(Error::forbidden(
            review.target(),
            format!("user not permitted to {description} signerName {signer:?}"),
        ))
    }
}

/// Returns the CSR status fields that a signer sets: the certificate and the conditions.
fn signer_fields(request: &Value) -> [Option<&Value>; 2] {
    ["/status/certificate", "/status/conditions"].map(|pointer| request.at(pointer))
}

/// Whether a user may perform `verb` on a signer, by its exact name or by the wildcard `DOMAIN/*`.
pub(super) async fn is_authorized_for_signer(
    authorizer: &dyn Authorizer,
    user: &User,
    verb: &str,
    signer: &str,
) -> bool {
    let domain = signer.split('/').next().unwrap_or_default();
    for name in [signer.to_owned(), format!("{domain}/*")] {
        let attributes = Request::of_resource(user, verb, [GROUP, "signers", ""], "", &name);
        if authorizer.authorize(&attributes).await.is_allowed() {
            return true;
        }
    }
    false
}
