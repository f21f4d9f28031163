//! Selects the Ingresses that this proxy serves, by their class.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::networking::v1::{Ingress, IngressClass};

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
    let is_ours = |ingress: &&Arc<Ingress>| {
        ingress_class(ingress).map_or(config.classless, |name| classes.contains(name))
    };
    let mut ours: Vec<_> = ingresses.iter().filter(is_ours).cloned().collect();
    ours.sort_by_key(|ingress| {
        let metadata = &ingress.metadata;
        (metadata.creation_timestamp.clone(), metadata.namespace.clone(), metadata.name.clone())
    });
    ours
}

/// Returns an Ingress's class, from `spec.ingressClassName` or the deprecated annotation.
pub(crate) fn ingress_class(ingress: &Ingress) -> Option<&str> {
    let named = ingress.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_ref());
    named.or_else(|| ingress.metadata.annotations.as_ref()?.get(CLASS_ANNOTATION)).map(String::as_str)
}

/// Returns the names of the IngressClasses that this proxy serves.
fn served_classes<'a>(all: &'a [Arc<IngressClass>], config: &Config) -> BTreeSet<&'a str> {
    let ours = all.iter().filter(|class| {
        class.spec.as_ref().and_then(|spec| spec.controller.as_ref()) == Some(&config.controller)
    });
    ours.filter_map(|class| class.metadata.name.as_deref()).collect()
}
