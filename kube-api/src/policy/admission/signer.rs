//! `CertificateApproval`, `CertificateSigning` and `ClusterTrustBundleAttest`: who may speak for a signer of certificates.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::text;
use kube_api_schema::pointer::Reach;
use kube_api_storage::user::User;
use serde_json::Value;

use super::{Admission, Operation, Review};
use crate::policy::auth::{Authorizer, Question};

const GROUP: &str = "certificates.k8s.io";

/// The plugin for one verb.
#[derive(Debug)]
struct SignerRights {
    name: &'static str,
    verb: &'static str,
    authorizer: Arc<dyn Authorizer>,
}

pub(super) fn steps(authorizer: &Arc<dyn Authorizer>) -> [Arc<dyn Admission>; 3] {
    [
        ("CertificateApproval", "approve"),
        ("CertificateSigning", "sign"),
        ("ClusterTrustBundleAttest", "attest"),
    ]
    .map(|(name, verb)| Arc::new(SignerRights { name, verb, authorizer: Arc::clone(authorizer) }) as _)
}

/// What a write does for a signer: the verb, and what it is called in refusals.
fn act(review: &Review<'_>) -> Option<(&'static str, &'static str)> {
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
impl Admission for SignerRights {
    fn name(&self) -> &str {
        self.name
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        act(review).is_some_and(|(verb, _)| verb == self.verb)
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        let (Some((verb, what)), Some(object)) = (act(review), object) else { return Ok(()) };
        if verb == "sign" && old.is_some_and(|old| said(old) == said(object)) {
            return Ok(());
        }
        // A request keeps its signer, whatever the client says.
        let signer = text(if verb == "attest" { object } else { old.unwrap_or(object) }, "/spec/signerName");
        if (verb == "attest" && signer.is_empty()) || may(&*self.authorizer, review.user, verb, signer).await
        {
            return Ok(());
        }
        Err(Error::forbidden(review.target(), format!("user not permitted to {what} signerName {signer:?}")))
    }
}

/// What signers say about a request.
fn said(request: &Value) -> [Option<&Value>; 2] {
    ["/status/certificate", "/status/conditions"].map(|part| request.at(part))
}

/// Whether somebody has a right on a signer, by its name or as one of its domain.
pub(super) async fn may(authorizer: &dyn Authorizer, user: &User, verb: &str, signer: &str) -> bool {
    let domain = signer.split('/').next().unwrap_or_default();
    for name in [signer.to_owned(), format!("{domain}/*")] {
        let question = Question::of_resource(user, verb, [GROUP, "signers", ""], "", &name);
        if authorizer.judge(&question).await.is_allowed() {
            return true;
        }
    }
    false
}
