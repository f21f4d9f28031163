//! The `PodResizeValidator` and `NodeDeclaredFeatureValidator` admission plugins, which from 1.36 on reject a
//! resize that the pod's node cannot perform.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::{list, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Value, json};

use super::{Admission, Review, totals};

/// A plugin that checks a resize against the pod's node.
#[derive(Debug)]
struct PodResizePlugin {
    name: &'static str,
    check: fn(new: &Value, old: &Value, node: &Value) -> Option<Denial>,
}

struct Denial {
    message: String,
    /// The reason in `details.causes`, by which a client tells that the pod has to move to another node.
    cause: Option<&'static str>,
}

impl Denial {
    fn into_error(self, target: Target) -> Error {
        let error = Error::forbidden(target, self.message);
        let Some(cause) = self.cause else { return error };

        let mut status = error.status();
        status["details"]["causes"] = json!([{"reason": cause}]);
        Error::Refused(Box::new(status))
    }
}

pub(super) fn plugins() -> [Arc<dyn Admission>; 2] {
    [
        Arc::new(PodResizePlugin { name: "NodeDeclaredFeatureValidator", check: check_declared_features }),
        Arc::new(PodResizePlugin { name: "PodResizeValidator", check: check_feasibility }),
    ]
}

#[async_trait]
impl Admission for PodResizePlugin {
    fn name(&self) -> &str {
        self.name
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        review.subresource == "resize" && review.kind.level() >= Level::V1_36
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let (Some(new), Some(old)) = (object, old) else { return Ok(()) };
        let node_name = text(new, "/spec/nodeName");
        if node_name.is_empty() || new["spec"] == old["spec"] {
            return Ok(());
        }

        let Some(node) = lookup.get("", "nodes", "", node_name).await? else {
            return Err(Error::forbidden(review.target(), format!("node {node_name:?} not found")));
        };
        match (self.check)(new, old, &node) {
            Some(denial) => Err(denial.into_error(review.target())),
            None => Ok(()),
        }
    }
}

/// Denies a resize that needs a feature that is missing from the node's `status.declaredFeatures`.
fn check_declared_features(new: &Value, old: &Value, node: &Value) -> Option<Denial> {
    if new.at("/spec/resources").is_some()
        && let Some(denial) = require_feature(node, "InPlacePodLevelResourcesVerticalScaling")
    {
        return Some(denial);
    }
    if resizes_init_container(new, old) {
        return require_feature(node, "InPlacePodVerticalScalingInitContainers");
    }
    None
}

/// Whether an init container changes that is not a sidecar.
fn resizes_init_container(new: &Value, old: &Value) -> bool {
    let mut pairs = list(new, "/spec/initContainers").iter().zip(list(old, "/spec/initContainers"));
    pairs.any(|(new, old)| new != old && old["restartPolicy"] != "Always")
}

fn require_feature(node: &Value, feature: &str) -> Option<Denial> {
    if list(node, "/status/declaredFeatures").iter().any(|declared| declared == feature) {
        return None;
    }

    let name = text(node, "/metadata/name");
    let message = format!("pod update requires the feature {feature}, which node {name:?} does not declare");
    Some(Denial { message, cause: None })
}

/// Denies a resize on a node that is not Linux, or whose allocatable resources are less than the pod requests.
fn check_feasibility(new: &Value, _old: &Value, node: &Value) -> Option<Denial> {
    if let Some(os) = node["metadata"]["labels"]["kubernetes.io/os"].as_str()
        && os != "linux"
    {
        let name = text(node, "/metadata/name");
        let message = format!("pod resize is only supported on linux nodes, node {name:?} is {os:?}");
        return Some(Denial { message, cause: Some("UnsupportedPlatform") });
    }

    let requests = totals::of_pod(&new["spec"], "requests");
    let node_resources = totals::amounts(&node["status"]["allocatable"]);

    let mut shortages = Vec::new();
    for name in ["cpu", "memory"] {
        let (Some(request), Some(limit)) = (requests.get(name), node_resources.get(name)) else { continue };

        // CPU is compared and reported in millicores, and memory in bytes.
        let requested = if name == "cpu" { request.millis() } else { request.value() };
        let allocatable = if name == "cpu" { limit.millis() } else { limit.value() };
        if requested > allocatable {
            shortages.push(format!("{name}, requested: {requested}, allocatable: {allocatable}"));
        }
    }
    if shortages.is_empty() {
        return None;
    }

    let message = format!("node didn't have enough allocatable resources: {}", shortages.join("; "));
    Some(Denial { message, cause: Some("NodeCapacity") })
}

#[cfg(test)]
#[test]
fn infeasible_resize_is_forbidden_with_cause() {
    let pod = json!({"spec": {"containers": [{"resources": {"requests": {"cpu": "2"}}}]}});
    for (os, cause) in [("linux", "NodeCapacity"), ("windows", "UnsupportedPlatform")] {
        let node = json!({"metadata": {"labels": {"kubernetes.io/os": os}}, "status": {"allocatable": {"cpu": "1"}}});
        let error = check_feasibility(&pod, &pod, &node).unwrap().into_error(Target::default());
        assert_eq!(error.code(), 403);
        assert_eq!(error.status()["details"]["causes"], json!([{"reason": cause}]));
    }
}
