//! Selects the Ingresses that this proxy serves, by their class.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kube::ResourceExt;

use crate::config::Config;

/// The deprecated annotation for an Ingress's class.
const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

/// Returns the Ingresses that this proxy serves, oldest first.
pub(crate) fn served_ingresses(
    ingresses: &[Arc<Ingress>],
    all_classes: &[Arc<IngressClass>],
    config: &Config,
) -> Vec<Arc<Ingress>> {
    let classes = served_classes(all_classes, config);

    let mut served = Vec::new();
    for ingress in ingresses {
        let is_served = match ingress_class(ingress) {
            Some(class) => classes.contains(class),
            None => config.classless,
        };
        if is_served {
            served.push(ingress.clone());
        }
    }

    // Creation timestamps have one-second resolution. The names break ties in the same way on every replica.
    served.sort_by_key(|ingress| {
        let metadata = &ingress.metadata;
        (metadata.creation_timestamp.clone(), metadata.namespace.clone(), metadata.name.clone())
    });
    served
}

/// Returns an Ingress's class, from `spec.ingressClassName` or the deprecated annotation.
pub(crate) fn ingress_class(ingress: &Ingress) -> Option<&str> {
    if let Some(spec) = &ingress.spec
        && let Some(class) = &spec.ingress_class_name
    {
        return Some(class.as_str());
    }
    ingress.annotations().get(CLASS_ANNOTATION).map(String::as_str)
}

/// Returns the names of the IngressClasses that this proxy serves.
fn served_classes<'a>(classes: &'a [Arc<IngressClass>], config: &Config) -> BTreeSet<&'a str> {
    classes
        .iter()
        .filter(|class| class_controller(class) == Some(config.controller.as_str()))
        .filter_map(|class| class.metadata.name.as_deref())
        .collect()
}

fn class_controller(class: &IngressClass) -> Option<&str> {
    class.spec.as_ref()?.controller.as_deref()
}
