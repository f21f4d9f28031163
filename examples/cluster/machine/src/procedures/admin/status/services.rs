//! Finds the Ingresses and volumes that no machine serves, and the Services that two load balancers would.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{PersistentVolume, Service};
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kube::api::{DynamicObject, ListParams};
use kube::{Client, ResourceExt};
use kube_cluster_compose::ingress::Config;
use kube_cluster_compose::{Failure, objects};
use kube_ctrl::internal::foreign_address_manager;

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
    ingresses: Vec<IngressSummary>,
    classes: Vec<DynamicObject>,
    pub(super) volumes: Vec<DynamicObject>,
    /// Describes each Service that another load balancer serves.
    foreign_services: Vec<String>,
}

/// An Ingress without its rules, which may be large.
struct IngressSummary {
    namespace: Option<String>,
    name: String,
    /// The class in the spec, or else the one in the legacy annotation.
    class: Option<String>,
    has_tls: bool,
}

impl IngressSummary {
    fn of(ingress: &DynamicObject) -> Self {
        let spec = &ingress.data["spec"];
        let annotated = ingress.annotations().get(CLASS_ANNOTATION).map(String::as_str);
        Self {
            namespace: ingress.namespace(),
            name: ingress.name_any(),
            class: spec["ingressClassName"].as_str().or(annotated).map(str::to_owned),
            has_tls: spec["tls"][0].is_object(),
        }
    }
}

/// A port of the built-in ingress proxy.
struct IngressPort {
    /// The port number, which is 0 if the port is turned off.
    number: u16,
    /// The condition of a node on which another program has the port.
    taken: Reason,
    /// Whether only Ingresses with TLS need the port.
    is_tls: bool,
}

impl ServedObjects {
    pub(super) async fn read(client: &Client) -> Result<Self, Failure> {
        let services = objects::all::<Service>(client);
        let load_balancers = ListParams::default().fields("spec.type=LoadBalancer");
        let foreign_services =
            list(services, load_balancers, |service| other_load_balancer(&service)).await?;

        let ingresses = objects::all::<Ingress>(client);
        let ingresses =
            list(ingresses, ListParams::default(), |ingress| Some(IngressSummary::of(&ingress))).await?;
        let classes = list(objects::all::<IngressClass>(client), ListParams::default(), Some).await?;
        let volumes = list(objects::all::<PersistentVolume>(client), ListParams::default(), Some).await?;
        Ok(Self { ingresses, classes, volumes, foreign_services })
    }

    /// Returns a condition for each kind of object that is not served. `known` has the conditions of the machines.
    pub(super) fn faults(
        &self,
        settings: &ResolvedSettings,
        nodes: &[DynamicObject],
        known: &[NodeCondition],
    ) -> Vec<Condition> {
        let mut faults = Vec::new();
        if settings.has(BuiltinComponent::Ingress)
            && let Some(fault) =
                Reason::IngressUnserved.because_of_any(self.unserved_ports(settings, nodes, known))
        {
            faults.push(fault);
        }
        if let Some(fault) = Reason::VolumeWithoutNode.because_of_any(self.volumes_without_node(nodes)) {
            faults.push(fault);
        }
        if settings.has(BuiltinComponent::LoadBalancer)
            && let Some(cause) = self.foreign_services.first()
        {
            faults.push(Reason::OtherLoadBalancer.because(cause));
        }
        faults
    }

    /// Describes each port that an Ingress needs and on which no node listens.
    fn unserved_ports(
        &self,
        settings: &ResolvedSettings,
        nodes: &[DynamicObject],
        known: &[NodeCondition],
    ) -> Vec<String> {
        let ports = [
            IngressPort { number: settings.ingress_http_port, taken: Reason::HttpPortTaken, is_tls: false },
            IngressPort { number: settings.ingress_https_port, taken: Reason::HttpsPortTaken, is_tls: true },
        ];

        let mut unserved = Vec::new();
        for port in ports {
            if port.number == 0 || nodes.iter().any(|node| has_listener(node, port.taken, known)) {
                continue;
            }

            let mut own = self.ingresses.iter().filter(|ingress| self.is_own(ingress, settings));
            if let Some(ingress) = own.find(|ingress| !port.is_tls || ingress.has_tls)
                && let Some(namespace) = &ingress.namespace
            {
                let name = format!("{namespace}/{}", ingress.name);
                unserved
                    .push(format!("no machine serves port {}, which the Ingress {name} needs", port.number));
            }
        }
        unserved
    }

    /// Whether the built-in controller is responsible for an Ingress. This looks for the classes of other
    /// controllers, because the built-in ones do not exist until a control plane node has had a listener.
    fn is_own(&self, ingress: &IngressSummary, settings: &ResolvedSettings) -> bool {
        let controller = Config::default().controller;
        let mut foreign = self.classes.iter().filter(|class| class.data["spec"]["controller"] != controller);

        let Some(name) = ingress.class.as_deref() else {
            return foreign.next().is_none();
        };
        let is_built_in = name == BUILT_IN_CLASS || settings.ingress_class.iter().any(|own| own == name);
        is_built_in && foreign.all(|class| class.name_any() != name)
    }

    /// Describes each bound volume that is pinned to a host name that no Node has.
    fn volumes_without_node(&self, nodes: &[DynamicObject]) -> Vec<String> {
        let hosts: BTreeSet<_> =
            nodes.iter().filter_map(|node| node.labels().get(HOSTNAME).map(String::as_str)).collect();

        let mut stranded = Vec::new();
        for volume in self.volumes.iter().filter(|volume| volume.data["status"]["phase"] == "Bound") {
            let name = volume.name_any();
            if let Some(host) = pinned_host(&volume.data)
                && !hosts.contains(host)
                && let Some(claim) = VolumeInfo::new(&name, &volume.data).claim
            {
                stranded
                    .push(format!("the volume {name} of the claim {claim} is on {host}, which is no node"));
            }
        }
        stranded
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

/// Describes the conflict if another controller has set the address of a Service that the built-in one serves.
fn other_load_balancer(service: &DynamicObject) -> Option<String> {
    // A Service with a class has asked for another load balancer.
    if service.data["spec"]["loadBalancerClass"].is_string() {
        return None;
    }

    let manager = foreign_address_manager(&service.metadata)?;
    let name = format!("{}/{}", service.namespace()?, service.name_any());
    Some(format!("{manager:?} has set the address of the Service {name}, beside the built-in load balancer"))
}

/// Whether a ready node runs the ingress proxy, and does not report with `taken` that its port is in use.
fn has_listener(node: &DynamicObject, taken: Reason, known: &[NodeCondition]) -> bool {
    let is_taken = known.iter().any(|fault| fault.node == node.name_any() && fault.condition.is(taken));
    node.labels().get(INGRESS_LABEL).is_some_and(|serves| serves == "true")
        && kubelets::is_ready(node)
        && !is_taken
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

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
                ingresses: vec![IngressSummary::of(&object("web", json!({"spec": spec})))],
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
