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
    verb: SignerVerb,
    authorizer: Arc<dyn Authorizer>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SignerVerb {
    Approve,
    Sign,
    Attest,
}

impl SignerVerb {
    /// Returns the verb that a request needs, if any.
    fn required_for(review: &Review<'_>) -> Option<Self> {
        if review.kind.group != GROUP {
            return None;
        }
        match (review.kind.plural.as_ref(), review.subresource, review.operation) {
            ("certificatesigningrequests", "approval", Operation::Update) => Some(Self::Approve),
            ("certificatesigningrequests", "status", Operation::Update) => Some(Self::Sign),
            ("clustertrustbundles", "", Operation::Create | Operation::Update) => Some(Self::Attest),
            _ => None,
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Approve => "approve",
            Self::Sign => "sign",
            Self::Attest => "attest",
        }
    }

    /// Returns the wording for the denial message.
    fn description(self) -> &'static str {
        match self {
            Self::Approve => "approve requests with",
            Self::Sign => "sign requests with",
            Self::Attest => "attest for",
        }
    }
}

pub(super) fn plugins(authorizer: &Arc<dyn Authorizer>) -> [Arc<dyn Admission>; 3] {
    [
        Arc::new(SignerAuthorization { verb: SignerVerb::Approve, authorizer: Arc::clone(authorizer) }),
        Arc::new(SignerAuthorization { verb: SignerVerb::Sign, authorizer: Arc::clone(authorizer) }),
        Arc::new(SignerAuthorization { verb: SignerVerb::Attest, authorizer: Arc::clone(authorizer) }),
    ]
}

#[async_trait]
impl Admission for SignerAuthorization {
    fn name(&self) -> &str {
        match self.verb {
            SignerVerb::Approve => "CertificateApproval",
            SignerVerb::Sign => "CertificateSigning",
            SignerVerb::Attest => "ClusterTrustBundleAttest",
        }
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        SignerVerb::required_for(review) == Some(self.verb)
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        let Some(object) = object else { return Ok(()) };

        let signer = match self.verb {
            SignerVerb::Sign if old.is_some_and(|old| has_same_signer_fields(old, object)) => return Ok(()),
            // Take a CSR's signer from the stored object, so that the client cannot substitute another.
            SignerVerb::Approve | SignerVerb::Sign => text(old.unwrap_or(object), "/spec/signerName"),
            // A ClusterTrustBundle need not belong to a signer.
            SignerVerb::Attest => match text(object, "/spec/signerName") {
                "" => return Ok(()),
                signer => signer,
            },
        };
        if is_authorized_for_signer(&*self.authorizer, review.user, self.verb.as_str(), signer).await {
            return Ok(());
        }

        let detail = format!("user not permitted to {} signerName {signer:?}", self.verb.description());
        Err(Error::forbidden(review.target(), detail))
    }
}

/// Whether two CSRs agree in the status fields that a signer sets.
fn has_same_signer_fields(old: &Value, new: &Value) -> bool {
    old.at("/status/certificate") == new.at("/status/certificate")
        && old.at("/status/conditions") == new.at("/status/conditions")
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
