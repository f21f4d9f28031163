//! A node asks for the certificates that its own pods mount. Signers rely on the identities in a request.

use std::sync::Arc;

use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{list, meta, text};
use serde_json::Value;

use super::{Operation, Write};
use crate::policy::auth::{Authorizer, Question};

/// The right to ask for a signer that a pod does not mount; its resource is the signer, and its name the service account.
const ANY_POD: &str = "request-serviceaccounts-podcertificate-signer";

impl Write<'_> {
    pub(super) async fn pod_certificate(&self, authorizer: &dyn Authorizer) -> Result<()> {
        let Some(request) = self.object.filter(|_| self.review.operation == Operation::Create) else {
            return self.refuse("nodes may only create PodCertificateRequests");
        };
        let (spec, namespace) = (&request["spec"], self.review.namespace);
        if text(spec, "/nodeName") != self.node {
            return self.refuse(format!("spec.nodeName is not the requesting node {:?}", self.node));
        }
        self.identified(spec, "node", ("nodes", "")).await?;
        let pod = self.identified(spec, "pod", ("pods", namespace)).await?;
        let (account, signer) = (text(spec, "/serviceAccountName"), text(spec, "/signerName"));
        let is_mirror = pod["metadata"]["annotations"].get("kubernetes.io/config.mirror").is_some();
        if text(&pod, "/spec/nodeName") != self.node || is_mirror {
            return self.refuse(format!("the pod is a mirror pod, or not running on node {:?}", self.node));
        }
        if text(&pod, "/spec/serviceAccountName") != account {
            return self.refuse("spec.serviceAccountName differs from that of the running pod");
        }
        self.identified(spec, "serviceAccount", ("serviceaccounts", namespace)).await?;
        let resource = ["certificates.k8s.io", &signer.replace('/', ":"), ""];
        let question = Question::of_resource(self.review.user, ANY_POD, resource, namespace, account);
        if mounts(&pod, signer) || authorizer.judge(&question).await.is_allowed() {
            return Ok(());
        }
        self.refuse(format!("the pod does not mount a podCertificate projected volume for signer {signer:?}"))
    }

    /// The object that a request names by name and UID. The cache may be behind, so the kubelet is told to try again.
    async fn identified(
        &self,
        spec: &Value,
        what: &str,
        (plural, namespace): (&str, &str),
    ) -> Result<Arc<Value>> {
        let [name, uid] = ["Name", "UID"].map(|part| text(spec, &format!("/{what}{part}")));
        let found = self.lookup.get("", plural, namespace, name).await?;
        let unknown = || {
            Error::internal(format!(
                "the PodCertificateRequest names {what} {name:?} with UID {uid:?}, which was not found"
            ))
        };
        found.filter(|found| meta(found, "uid") == uid).ok_or_else(unknown)
    }
}

fn mounts(pod: &Value, signer: &str) -> bool {
    let mut sources = list(pod, "/spec/volumes").iter().flat_map(|volume| list(volume, "/projected/sources"));
    sources.any(|source| source["podCertificate"]["signerName"] == signer)
}
