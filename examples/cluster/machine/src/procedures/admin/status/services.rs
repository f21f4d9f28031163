//! Finds the Ingresses and volumes that no machine serves, and the Services that two load balancers would.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{PersistentVolume, Service};
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::{Client, ResourceExt};
use kube_cluster_compose::ingress::Config;
use kube_cluster_compose::{Failure, objects};
use kube_ctrl::internal::foreign_address_manager;
use serde_json::json;

use super::{NodeCondition, kubelets};
use crate::components::health::{Condition, Reason};
use crate::config::{BuiltinComponent, ResolvedSettings};
use crate::procedures::admin::volume::{HOSTNAME, VolumeInfo, pinned_host};

const BUILT_IN_CLASS: &str = "cluster";
const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
/// The label that is `true` on the nodes whose ingress proxy has a listener.
const INGRESS_LABEL: &str = "cluster.local/ingress";
const PAGE_SIZE: u32 = 100;

/// The objects that users expect a machine to serve.
#[derive(Default)]
pub(super) struct ServedObjects {
    ingresses: Vec<DynamicObject>,
    classes: Vec<DynamicObject>,
    volumes: Vec<DynamicObject>,
    /// Describes each Service that another load balancer serves.
    foreign_services: Vec<String>,
}

impl ServedObjects {
    pub(super) async fn read(client: &Client) -> Result<Self, Failure> {
        let all = ListParams::default;
        let balanced = all().fields("spec.type=LoadBalancer");
        Ok(Self {
            foreign_services: list(objects::all::<Service>(client), balanced, |it| other_load_balancer(&it))
                .await?,
            ingresses: list(objects::all::<Ingress>(client), all(), |it| Some(without_rules(&it))).await?,
            classes: list(objects::all::<IngressClass>(client), all(), Some).await?,
            volumes: list(objects::all::<PersistentVolume>(client), all(), Some).await?,
        })
    }

    /// `known` has the conditions of the machines.
    pub(super) fn faults(
        &self,
        settings: &ResolvedSettings,
        nodes: &[DynamicObject],
        known: &[NodeCondition],
    ) -> Vec<Condition> {
        let ports = [
            (settings.ingress_http_port, Reason::HttpPortTaken, false),
            (settings.ingress_https_port, Reason::HttpsPortTaken, true),
        ];

        let unserved = ports.into_iter().filter_map(|(port, taken, needs_tls)| {
            let mut own = self.ingresses.iter().filter(|ingress| self.is_own(ingress, settings));
            let example = own.find(|ingress| !needs_tls || ingress.data["spec"]["tls"][0].is_object())?;
            let name = format!("{}/{}", example.namespace()?, example.name_any());

            let is_served = port == 0 || nodes.iter().any(|node| has_listener(node, taken, known));
            (!is_served).then(|| format!("no machine serves port {port}, which the Ingress {name} needs"))
        });

        let faults = [
            Reason::IngressUnserved.because_of_any(unserved),
            Reason::VolumeWithoutNode.because_of_any(self.volumes_without_node(nodes)),
            Reason::OtherLoadBalancer
                .because_of_any(self.foreign_services.first().cloned())
                .filter(|_| settings.has(BuiltinComponent::LoadBalancer)),
        ];
        faults.into_iter().flatten().collect()
    }

    /// The built-in classes do not exist until a control plane node has had a listener.
    fn is_own(&self, ingress: &DynamicObject, settings: &ResolvedSettings) -> bool {
        let controller = Config::default().controller;
        let mut foreign = self.classes.iter().filter(|class| class.data["spec"]["controller"] != controller);

        let is_own = match ingress.data["spec"]["ingressClassName"].as_str() {
            None => foreign.next().is_none(),
            Some(name) => {
                let is_built_in =
                    name == BUILT_IN_CLASS || settings.ingress_class.iter().any(|own| own == name);
                is_built_in && foreign.all(|class| class.name_any() != name)
            }
        };
        is_own && settings.has(BuiltinComponent::Ingress)
    }

    fn volumes_without_node(&self, nodes: &[DynamicObject]) -> Vec<String> {
        let hosts = BTreeSet::from_iter(
            nodes.iter().filter_map(|node| node.labels().get(HOSTNAME).map(String::as_str)),
        );
        let describe = |volume: &DynamicObject| {
            let host = pinned_host(&volume.data).filter(|host| !hosts.contains(host))?;
            let VolumeInfo { name, claim, .. } = VolumeInfo::new(&volume.name_any(), &volume.data);
            Some(format!("the volume {name} of the claim {} is on {host}, which is no node", claim?))
        };

        self.volumes
            .iter()
            .filter(|volume| volume.data["status"]["phase"] == "Bound")
            .filter_map(describe)
            .collect()
    }
}

/// Lists in pages and keeps what `keep` returns, since a namespace may have very many large objects.
async fn list<T>(
    api: kube::Api<DynamicObject>,
    query: ListParams,
    keep: fn(DynamicObject) -> Option<T>,
) -> Result<Vec<T>, kube::Error> {
    let mut query = query.limit(PAGE_SIZE);
    let mut kept = Vec::new();
    loop {
        let page = match api.list(&query).await {
            // --runtime-config can disable an API.
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(kept),
            // Large writes can compact the list's revision. The server's token goes on with the newest objects.
            Err(kube::Error::Api(status))
                if status.code == 410
                    && let Some(token) = status.metadata.as_ref().and_then(|list| list.continue_.clone()) =>
            {
                query.continue_token = Some(token);
                continue;
            }
            page => page?,
        };
        kept.extend(page.items.into_iter().filter_map(keep));

        query.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if query.continue_token.is_none() {
            return Ok(kept);
        }
    }
}

/// Reduces an Ingress to its name, its class, and whether it has TLS.
fn without_rules(ingress: &DynamicObject) -> DynamicObject {
    let spec = &ingress.data["spec"];
    let annotated = ingress.annotations().get(CLASS_ANNOTATION).map(String::as_str);
    let class = spec["ingressClassName"].as_str().or(annotated);
    let tls = if spec["tls"][0].is_object() { json!([{}]) } else { json!([]) };

    let mut reduced = DynamicObject::new(&ingress.name_any(), &ApiResource::erase::<Ingress>(&()));
    reduced.metadata.namespace = ingress.namespace();
    reduced.data(json!({"spec": {"ingressClassName": class, "tls": tls}}))
}

/// A Service with a class has asked for another load balancer.
fn other_load_balancer(service: &DynamicObject) -> Option<String> {
    let has_class = service.data["spec"]["loadBalancerClass"].is_string();
    let manager = foreign_address_manager(&service.metadata).filter(|_| !has_class)?;

    let name = format!("{}/{}", service.namespace()?, service.name_any());
    Some(format!("{manager:?} has set the address of the Service {name}, beside the built-in load balancer"))
}

fn has_listener(node: &DynamicObject, taken: Reason, known: &[NodeCondition]) -> bool {
    let is_taken = known.iter().any(|it| it.node == node.name_any() && it.condition.is(taken));
    node.labels().get(INGRESS_LABEL).is_some_and(|serves| serves == "true")
        && kubelets::is_ready(node)
        && !is_taken
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn object(name: &str, mut fields: Value) -> DynamicObject {
        fields["metadata"]["name"] = name.into();
        fields["metadata"]["namespace"] = "default".into();
        serde_json::from_value(fields).unwrap()
    }

    fn reasons(objects: &ServedObjects, taken: Option<Reason>) -> Vec<String> {
        let labels = json!({INGRESS_LABEL: "true", HOSTNAME: "one"});
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        let node = object("one", json!({"metadata": {"labels": labels}, "status": status}));
        let known = taken.map(|reason| NodeCondition { node: "one".into(), condition: reason.because("") });

        let faults = objects.faults(&ResolvedSettings::default(), &[node], known.as_slice());
        faults.into_iter().map(|fault| fault.reason).collect()
    }

    #[test]
    fn taken_port_is_error_only_if_own_ingress_needs_it() {
        for (spec, taken, is_error) in [
            (json!({}), None, false),
            (json!({}), Some(Reason::HttpPortTaken), true),
            (json!({"ingressClassName": "cluster"}), Some(Reason::HttpsPortTaken), false),
            (json!({"ingressClassName": "cluster", "tls": [{}]}), Some(Reason::HttpsPortTaken), true),
            (json!({"ingressClassName": "nginx"}), Some(Reason::HttpPortTaken), false),
        ] {
            let objects = ServedObjects {
                ingresses: vec![without_rules(&object("web", json!({"spec": spec})))],
                ..Default::default()
            };
            assert_eq!(reasons(&objects, taken) == ["IngressUnserved"], is_error, "{spec} {taken:?}");
        }
    }

    #[test]
    fn bound_volume_needs_its_node() {
        for (host, phase, is_error) in
            [("one", "Bound", false), ("gone", "Bound", true), ("gone", "Released", false)]
        {
            let term = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [host]}]});
            let spec = json!({"claimRef": {"namespace": "default", "name": "data"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
            let volumes = vec![object("pv", json!({"spec": spec, "status": {"phase": phase}}))];

            let objects = ServedObjects { volumes, ..Default::default() };
            assert_eq!(reasons(&objects, None) == ["VolumeWithoutNode"], is_error, "{host} {phase}");
        }
    }
}
