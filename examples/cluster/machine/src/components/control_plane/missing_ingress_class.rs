//! Warns of Ingresses whose class does not exist. It is no part of the ingress controller, which may be disabled.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kube::ResourceExt;
use kube_ctrl::runner::{EventToRecord, Informer, Informers, Key, Plan, Reconcile, Wiring};

const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
const BY_ADDRESS: &str = "reported address";
/// Events expire after an hour.
const REPORT_INTERVAL: Duration = Duration::from_secs(1800);

pub(super) struct MissingIngressClassController {
    ingresses: Informer<Ingress>,
    classes: Informer<IngressClass>,
    nodes: Informer<Node>,
}

impl MissingIngressClassController {
    pub(super) fn new(informers: &Arc<Informers>) -> Self {
        let nodes = informers.get::<Node>();
        nodes.index(BY_ADDRESS, |node| {
            let reported = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
            reported.map(|reported| reported.address.clone()).collect()
        });

        Self { ingresses: informers.get(), classes: informers.get(), nodes }
    }
}

impl Reconcile for MissingIngressClassController {
    type View = EventToRecord;

    fn name(&self) -> &'static str {
        "ingress-class-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        let ingresses = wiring.primary::<Ingress>();
        wiring.watch::<IngressClass>(move |change| match change.new {
            Some(_) => Vec::new(),
            None => ingresses.list().iter().map(|ingress| Key::of(ingress.as_ref())).collect(),
        });
    }

    async fn observe(&self, key: &Key) -> kube_ctrl::Result<Option<EventToRecord>> {
        let classes = self.classes.list().iter().map(|class| class.name_any()).collect();
        let is_node = |ip: &str| self.nodes.count_by_index(BY_ADDRESS, ip) > 0;
        Ok(self.ingresses.get(key).and_then(|ingress| warning(&ingress, &classes, is_node)))
    }

    fn plan(&self, warning: &EventToRecord, _: Timestamp) -> Plan {
        Plan::of(vec![warning.clone().into()]).again_after(REPORT_INTERVAL)
    }
}

/// Some controllers need no IngressClass, so an address in the status counts as proof that one serves the Ingress. A
/// node's address does not, since the built-in controller may have left it behind.
fn warning(
    ingress: &Ingress,
    classes: &BTreeSet<String>,
    is_node: impl Fn(&str) -> bool,
) -> Option<EventToRecord> {
    let status = ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    if status.into_iter().flatten().any(|entry| !entry.ip.as_deref().is_some_and(&is_node)) {
        return None;
    }

    let named = ingress.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_ref());
    let mut message = match named.or(ingress.annotations().get(CLASS_ANNOTATION)) {
        Some(class) if !classes.contains(class) => {
            format!("IngressClass {class:?} not found: install a controller for it")
        }
        None if classes.is_empty() => "no IngressClass found: install an ingress controller".to_owned(),
        _ => return None,
    };

    if !classes.is_empty() {
        message += &format!(", or use one of: {}", Vec::from_iter(classes.iter().cloned()).join(", "));
    }
    Some(EventToRecord::warning(ingress, "IngressClassNotFound", message))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn missing_ingress_class_is_reported_unless_another_controller_answers() {
        for (class, existing, addresses, is_reported) in [
            (Some("traefik"), None, json!([]), true),
            (Some("traefik"), Some("other"), json!([{"ip": "192.0.2.1"}]), true),
            (Some("traefik"), Some("other"), json!([{"ip": "192.0.2.2"}]), false),
            (Some("other"), Some("other"), json!([]), false),
            (None, Some("other"), json!([]), false),
            (None, None, json!([]), true),
        ] {
            let status = json!({"loadBalancer": {"ingress": addresses}});
            let ingress = from_value(json!({"spec": {"ingressClassName": class}, "status": status})).unwrap();
            let classes = BTreeSet::from_iter(existing.map(str::to_owned));

            let event = warning(&ingress, &classes, |ip| ip == "192.0.2.1");
            assert_eq!(event.is_some(), is_reported, "{class:?} among {classes:?} at {addresses}");
        }
    }
}
