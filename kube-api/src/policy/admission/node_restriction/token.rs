//! `NodeRestriction` rules for TokenRequests: a token must be bound to one of the node's pods, and have an
//! audience that the pod references.

use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::{meta, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::KubeletWriteRequest;
use crate::policy::auth::{Authorizer, Request};

impl KubeletWriteRequest<'_> {
    pub(super) async fn admit_token_request(&self, authorizer: &dyn Authorizer) -> Result<()> {
        let Some(request) = self.object else { return Ok(()) };
        let bound_field = |key: &str| text(request, &format!("/spec/boundObjectRef/{key}"));
        let name = bound_field("name");
        let uid = bound_field("uid");
        if (bound_field("apiVersion"), bound_field("kind")) != ("v1", "Pod") || name.is_empty() {
            return self.forbid("node requested token not bound to a pod");
        }
        if uid.is_empty() {
            return self.forbid("node requested token with a pod binding without a uid");
        }
        let pod = self.lookup.get_once("", "pods", self.review.namespace, name).await?;
        let pod = pod.ok_or_else(|| Error::NotFound(Target::new("", "pods", name)))?;
        if meta(&pod, "uid") != uid {
            return self.forbid(format!(
                "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have been deleted and then recreated"
            ));
        }
        if text(&pod, "/spec/nodeName") != self.node {
            return self.forbid("node requested token bound to a pod scheduled on a different node");
        }
        let audiences =
            request.at("/spec/audiences").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
        let audience = match audiences {
            [] => "",
            [one] => one.as_str().unwrap_or_default(),
            _ => return self.forbid("node may only request 0 or 1 audiences"),
        };
        if self.pod_references_audience(&pod, audience).await?
            || self.is_authorized_for_audience(authorizer, audience).await
        {
            return Ok(());
        }
        let user = &self.review.user.name;
        self.forbid(format!(
            "audience {audience:?} not found in pod spec volume, {user} is not authorized to request tokens for this audience"
        ))
    }

    async fn is_authorized_for_audience(&self, authorizer: &dyn Authorizer, audience: &str) -> bool {
        let verb = "request-serviceaccounts-token-audience";
        let resource = ["", audience, ""];
        let review = self.review;
        let attributes = Request::of_resource(review.user, verb, resource, review.namespace, review.name);
        authorizer.authorize(&attributes).await.is_allowed()
    }

    /// Whether a projected volume of the pod, or a volume's CSI driver, requests tokens for this audience.
    async fn pod_references_audience(&self, pod: &Value, audience: &str) -> Result<bool> {
        let volumes = pod.at("/spec/volumes").and_then(Value::as_array).into_iter().flatten();
        for volume in volumes {
            let sources = volume.at("/projected/sources").and_then(Value::as_array).into_iter().flatten();
            let mut tokens = sources.filter_map(|source| source.get("serviceAccountToken"));
            if tokens.any(|token| text(token, "/audience") == audience) {
                return Ok(true);
            }
            let driver = self.csi_driver(pod, volume).await?;
            if driver.is_empty() {
                continue;
            }
            let driver = self.lookup.get("storage.k8s.io", "csidrivers", "", &driver).await?;
            let requests = driver.as_ref().and_then(|driver| driver.at("/spec/tokenRequests")?.as_array());
            if requests.into_iter().flatten().any(|request| text(request, "/audience") == audience) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the name of a volume's CSI driver, or an empty string if it has none.
    async fn csi_driver(&self, pod: &Value, volume: &Value) -> Result<String> {
        let claim = match text(volume, "/persistentVolumeClaim/claimName") {
            "" if volume.get("ephemeral").is_some_and(Value::is_object) => {
                format!("{}-{}", meta(pod, "name"), text(volume, "/name"))
            }
            "" => return Ok(text(volume, "/csi/driver").to_owned()),
            claim => claim.to_owned(),
        };
        let claims = ("persistentvolumeclaims", self.review.namespace);
        let claim = self.lookup.get("", claims.0, claims.1, &claim).await?;
        let Some(claim) = claim else { return Ok(String::new()) };
        let volume = self.lookup.get("", "persistentvolumes", "", text(&claim, "/spec/volumeName")).await?;
        Ok(volume.map(|volume| text(&volume, "/spec/csi/driver").to_owned()).unwrap_or_default())
    }
}
