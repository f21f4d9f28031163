//! `PodResizeValidator` and `NodeDeclaredFeatureValidator`: from 1.36 on a resize that the pod's node cannot do is refused at once.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{list, text};
use kube_api_schema::pointer::Reach;
use serde_json::Value;

use super::{Admission, Review, totals};

/// A plugin's name, and its objection to a resize: from the new pod, the old one and their node.
#[derive(Debug)]
pub(super) struct Resize(&'static str, fn(&Value, &Value, &Value) -> Option<String>);

pub(super) fn steps() -> [Arc<dyn Admission>; 2] {
    [Resize("NodeDeclaredFeatureValidator", undeclared), Resize("PodResizeValidator", infeasible)]
        .map(|step| Arc::new(step) as _)
}

#[async_trait]
impl Admission for Resize {
    fn name(&self) -> &str {
        self.0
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
        let resized = object.zip(old).filter(|(new, old)| new["spec"] != old["spec"]);
        let Some((new, old)) = resized.filter(|(new, _)| !text(new, "/spec/nodeName").is_empty()) else {
            return Ok(());
        };
        let name = text(new, "/spec/nodeName");
        let objection = match lookup.get("", "nodes", "", name).await? {
            Some(node) => (self.1)(new, old, &node),
            None => Some(format!("node {name:?} not found")),
        };
        objection.map_or(Ok(()), |why| Err(Error::forbidden(review.target(), why)))
    }
}

fn undeclared(new: &Value, old: &Value, node: &Value) -> Option<String> {
    let mut pairs = list(new, "/spec/initContainers").iter().zip(list(old, "/spec/initContainers"));
    let of_init = pairs.any(|(now, then)| now != then && then["restartPolicy"] != "Always");
    let needed = [
        ("InPlacePodLevelResourcesVerticalScaling", new.at("/spec/resources").is_some()),
        ("InPlacePodVerticalScalingInitContainers", of_init),
    ];
    let is_declared = |name: &str| list(node, "/status/declaredFeatures").iter().any(|it| it == name);
    let (name, _) = needed.into_iter().find(|(name, is_needed)| *is_needed && !is_declared(name))?;
    Some(format!(
        "pod update requires the feature {name}, which node {:?} does not declare",
        text(node, "/metadata/name")
    ))
}

fn infeasible(new: &Value, _old: &Value, node: &Value) -> Option<String> {
    if node["metadata"]["labels"]["kubernetes.io/os"].as_str().is_some_and(|os| os != "linux") {
        return Some("pod resize is only supported on linux nodes".to_owned());
    }
    let (asked, room) =
        (totals::of_pod(&new["spec"], "requests"), totals::amounts(&node["status"]["allocatable"]));
    ["cpu", "memory"].into_iter().find_map(|name| {
        let amounts = [asked.get(name)?, room.get(name)?];
        let [asked, room] = amounts.map(|amount| if name == "cpu" { amount.millis() } else { amount.value() });
        let why = || format!("node didn't have enough allocatable resources: {name}, requested: {asked}, allocatable: {room}");
        (asked > room).then(why)
    })
}
