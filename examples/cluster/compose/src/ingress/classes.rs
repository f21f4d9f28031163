//! Manages the IngressClasses of the built-in ingress controller.

use k8s_openapi::api::networking::v1::IngressClass;
use kube::api::{DynamicObject, ListParams};
use kube::{Client, ResourceExt};
use kube_netproxy_ingress::Config;
use serde_json::{Value, json};

use crate::{ComponentAssembler, Failure, objects};

pub(super) const CLASS_NAME: &str = "cluster";
/// The annotation that marks the default IngressClass, for Ingresses that specify no class.
const DEFAULT_CLASS_ANNOTATION: &str = "ingressclass.kubernetes.io/is-default-class";
/// The annotation that marks the IngressClasses created for `--ingress-class`.
const EXTRA_CLASS_ANNOTATION: &str = "cluster.local/ingress-class";

pub(super) async fn reconcile(assembly: &ComponentAssembler, extra_classes: Vec<String>) {
    let mut kept = extra_classes.clone();
    kept.push(CLASS_NAME.to_owned());

    assembly.reconcile("the IngressClasses", move |admin| create_classes(admin, extra_classes.clone())).await;
    assembly.reconcile_once("former IngressClasses", move |admin| remove_classes(admin, kept.clone())).await;
}

async fn create_classes(admin: Client, extra_classes: Vec<String>) -> Result<(), Failure> {
    let classes = objects::all::<IngressClass>(&admin);
    let existing = classes.list(&ListParams::default()).await?.items;

    // Admission assigns the default class to new Ingresses without a class. Existing Ingresses stay without one.
    let is_default = !objects::has_default(&existing, DEFAULT_CLASS_ANNOTATION);
    let built_in = ingress_class(CLASS_NAME, DEFAULT_CLASS_ANNOTATION, &is_default.to_string());
    objects::ensure(&classes, built_in).await?;
    for name in &extra_classes {
        objects::ensure(&classes, ingress_class(name, EXTRA_CLASS_ANNOTATION, "true")).await?;
    }

    for class in &existing {
        let name = class.name_any();
        if extra_classes.contains(&name) && !has_our_controller(class) {
            let message = format!(
                "--ingress-class {name} has no effect while another controller has that IngressClass"
            );
            return Err(message.into());
        }
    }
    Ok(())
}

fn ingress_class(name: &str, annotation: &str, value: &str) -> Value {
    json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "IngressClass",
        "metadata": {"name": name, "annotations": {annotation: value}},
        "spec": {"controller": Config::default().controller},
    })
}

fn has_our_controller(class: &DynamicObject) -> bool {
    class.data["spec"]["controller"] == Config::default().controller
}

/// Whether we created the class. A user may create another one for the same controller.
fn is_ours(class: &DynamicObject) -> bool {
    has_our_controller(class)
        && (class.name_any() == CLASS_NAME || class.annotations().contains_key(EXTRA_CLASS_ANNOTATION))
}

/// Deletes the IngressClasses that the built-in ingress controller created, except those in `kept`.
///
/// # Errors
/// Returns an error if an API request fails.
pub async fn remove_classes(admin: Client, kept: Vec<String>) -> Result<(), Failure> {
    let classes = objects::all::<IngressClass>(&admin);
    for class in classes.list(&ListParams::default()).await? {
        let name = class.name_any();
        if is_ours(&class) && !kept.contains(&name) {
            objects::delete_if(&classes, &name, is_ours).await?;
        }
    }
    Ok(())
}
