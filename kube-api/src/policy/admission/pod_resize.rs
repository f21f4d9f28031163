//! The `PodResizeValidator` and `NodeDeclaredFeatureValidator` admission plugins, which from 1.36 on reject a
//! resize that the pod's node cannot perform.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{list, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::{Admission, Review, totals};

/// A resize plugin: its name, and a function from the new pod, the old pod and the node to a denial message.
#[derive(Debug)]
pub(super) struct PodResizePlugin(&'static str, fn(&Value, &Value, &Value) -> Option<String>);

pub(super) fn plugins() -> [Arc<dyn Admission>; 2] {
    [
        PodResizePlugin("NodeDeclaredFeatureValidator", check_declared_features),
        PodResizePlugin("PodResizeValidator", check_feasibility),
    ]
    .map(|plugin| Arc::new(plugin) as _)
}

#[async_trait]
impl Admission for PodResizePlugin {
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
        let denial = match lookup.get("", "nodes", "", name).await? {
            Some(node) => (self.1)(new, old, &node),
            None => Some(format!("node {name:?} not found")),
        };
        denial.map_or(Ok(()), |detail| Err(Error::forbidden(review.target(), detail)))
    }
}

fn check_declared_features(new: &Value, old: &Value, node: &Value) -> Option<String> {
    let mut pairs = list(new, "/spec/initContainers").iter().zip(list(old, "/spec/initContainers"));
    let resizes_init_container = pairs.any(|(now, then)| now != then && then["restartPolicy"] != "Always");
    let needed = [
        ("InPlacePodLevelResourcesVerticalScaling", new.at("/spec/resources").is_some()),
        ("InPlacePodVerticalScalingInitContainers", resizes_init_container),
    ];
    let is_declared = |name: &str| list(node, "/status/declaredFeatures").iter().any(|it| it == name);
    let (name, _) = needed.into_iter().find(|(name, is_needed)| *is_needed && !is_declared(name))?;
    Some(format!(
        "pod update requires the feature {name}, which node {:?} does not declare",
        text(node, "/metadata/name")
    ))
}

fn check_feasibility(new: &Value, _old: &Value, node: &Value) -> Option<String> {
    if node["metadata"]["labels"]["kubernetes.io/os"].as_str().is_some_and(|os| os != "linux") {
        return Some("pod resize is only supported on linux nodes".to_owned());
    }
    let requested = totals::of_pod(&new["spec"], "requests");
    let allocatable = totals::amounts(&node["status"]["allocatable"]);
    ["cpu", "memory"].into_iter().find_map(|name| {
        let amounts = [requested.get(name)?, allocatable.get(name)?];
        let [requested, allocatable] = amounts.map(|amount| if name == "cpu" { amount.millis() } else { amount.value() });
        let detail = || format!("node didn't have enough allocatable resources: {name}, requested: {requested}, allocatable: {allocatable}");
        (requested > allocatable).then(detail)
    })
}
