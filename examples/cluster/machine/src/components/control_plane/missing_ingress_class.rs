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
/// The index of Nodes by the addresses in their status.
const BY_ADDRESS: &str = "reported address";
/// The interval at which a warning is repeated, because Events expire after an hour.
const REPORT_INTERVAL: Duration = Duration::from_mins(30);

/// Records a warning Event for each Ingress that no controller serves.
pub(super) struct MissingIngressClassController {
    ingresses: Informer<Ingress>,
    classes: Informer<IngressClass>,
    nodes: Informer<Node>,
}

impl MissingIngressClassController {
    pub(super) fn new(informers: &Arc<Informers>) -> Self {
        let nodes = informers.get::<Node>();
        nodes.index(BY_ADDRESS, |node| {
            let addresses = node.status.as_ref().and_then(|status| status.addresses.as_deref());
            addresses.unwrap_or_default().iter().map(|entry| entry.address.clone()).collect()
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

        // Only the deletion of a class can leave an Ingress without one.
        wiring.watch::<IngressClass>(move |change| match change.new {
            Some(_) => Vec::new(),
            None => ingresses.list().iter().map(|ingress| Key::of(ingress.as_ref())).collect(),
        });
    }

    async fn observe(&self, key: &Key) -> kube_ctrl::Result<Option<EventToRecord>> {
        let classes = self.classes.list().iter().map(|class| class.name_any()).collect();
        let Some(ingress) = self.ingresses.get(key) else { return Ok(None) };
        Ok(warning(&ingress, &classes, |ip| self.nodes.count_by_index(BY_ADDRESS, ip) > 0))
    }

    fn plan(&self, warning: &EventToRecord, _: Timestamp) -> Plan {
        Plan::of(vec![warning.clone().into()]).again_after(REPORT_INTERVAL)
    }
}

/// Returns the warning for an Ingress whose class is not among `classes`, unless a controller serves it anyway.
fn warning(
    ingress: &Ingress,
    classes: &BTreeSet<String>,
    is_node_ip: impl Fn(&str) -> bool,
) -> Option<EventToRecord> {
    // Some controllers need no IngressClass, so an address in the status counts as proof that one serves the Ingress.
    // A node's address does not, since the built-in controller may have left it behind.
    let load_balancer = ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let addresses = load_balancer.and_then(|balancer| balancer.ingress.as_deref()).unwrap_or_default();
    let is_served = addresses.iter().any(|entry| !entry.ip.as_deref().is_some_and(&is_node_ip));
    if is_served {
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
        let names: Vec<_> = classes.iter().map(String::as_str).collect();
        message += &format!(", or use one of: {}", names.join(", "));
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
