//! Manages the IngressClasses of the built-in ingress controller.

use crate::{Failure, objects};
use k8s_openapi::api::networking::v1::IngressClass;
use kube::api::{DynamicObject, ListParams};
use kube::{Client, ResourceExt};
use kube_netproxy_ingress::Config;
use serde_json::json;

use crate::ComponentAssembler;

pub(super) const CLASS_NAME: &str = "cluster";
/// The annotation that marks the default IngressClass, for Ingresses that specify no class.
const DEFAULT_CLASS_ANNOTATION: &str = "ingressclass.kubernetes.io/is-default-class";
/// The annotation that marks the IngressClasses created for `--ingress-class`.
const EXTRA_CLASS_ANNOTATION: &str = "cluster.local/ingress-class";

pub(super) async fn reconcile(assembly: &ComponentAssembler, extra_classes: Vec<String>) {
    let kept = [&[CLASS_NAME.to_owned()], &extra_classes[..]].concat();
    assembly.reconcile("the IngressClasses", move |admin| create_classes(admin, extra_classes.clone())).await;
    assembly.reconcile_once("former IngressClasses", move |admin| remove_classes(admin, kept.clone())).await;
}

async fn create_classes(admin: Client, extra_classes: Vec<String>) -> Result<(), Failure> {
    let classes = objects::all::<IngressClass>(&admin);
    let controller = Config::default().controller;
    let existing = classes.list(&ListParams::default()).await?.items;
    let class = |name: &str, annotations| {
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "spec": {"controller": controller},
            "metadata": {"name": name, "annotations": annotations}})
    };
    // Admission assigns the default class to new Ingresses without a class. Existing Ingresses stay without one.
    let is_default = !objects::has_default(&existing, DEFAULT_CLASS_ANNOTATION);
    objects::ensure(&classes, class(CLASS_NAME, json!({DEFAULT_CLASS_ANNOTATION: is_default.to_string()})))
        .await?;
    for name in &extra_classes {
        objects::ensure(&classes, class(name, json!({EXTRA_CLASS_ANNOTATION: "true"}))).await?;
    }
    let is_taken = |class: &&DynamicObject| {
        extra_classes.contains(&class.name_any()) && class.data["spec"]["controller"] != controller
    };
    match existing.iter().find(is_taken).map(ResourceExt::name_any) {
        Some(name) => Err(format!(
            "--ingress-class {name} has no effect while another controller has that IngressClass"
        )
        .into()),
        None => Ok(()),
    }
}

/// Deletes the IngressClasses that the built-in ingress controller created, except those in `kept`.
///
/// # Errors
/// Returns an error if an API request fails.
pub async fn remove_classes(admin: Client, kept: Vec<String>) -> Result<(), Failure> {
    let classes = objects::all::<IngressClass>(&admin);
    let is_ours = |class: &DynamicObject| {
        class.data["spec"]["controller"] == Config::default().controller
            && (class.name_any() == CLASS_NAME || class.annotations().contains_key(EXTRA_CLASS_ANNOTATION))
    };
    for class in classes
        .list(&ListParams::default())
        .await?
        .iter()
        .filter(|class| is_ours(class) && !kept.contains(&class.name_any()))
    {
        objects::delete_if(&classes, &class.name_any(), is_ours).await?;
    }
    Ok(())
}
