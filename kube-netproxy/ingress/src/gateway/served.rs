//! A Gateway of ours: where it answers, and what is said about it.

use std::net::IpAddr;
use std::sync::Arc;

use kube_ctrl_informer::Key;
use serde_json::json;

use super::front::Front;
use super::listener::Judged;
use super::objects::{GatewaySpec, Object};
use super::plan::{Plan, Scene};
use super::status::{Condition, Write};
use crate::ownership::{Api, Certificate, Claim, Claimant};

/// A Gateway of ours.
pub(super) struct Served<'a> {
    pub(super) gateway: &'a Object<GatewaySpec>,
    pub(super) claimant: Arc<Claimant>,
    pub(super) listeners: Vec<Judged<'a>>,
    /// If it is to have an address of its own.
    pub(super) front: Option<Front>,
}

impl<'a> Served<'a> {
    pub(super) fn new(gateway: &'a Object<GatewaySpec>, scene: &Scene<'_>) -> Self {
        // One that is being deleted may wait for its Service to go.
        let takes_any = gateway.spec.addresses.iter().all(|wanted| wanted.value.is_empty());
        let has_own = scene.has_fronts && takes_any && gateway.metadata.deletion_timestamp.is_none();
        let own = has_own.then(|| Key::from(&gateway.metadata));
        let listeners =
            gateway.spec.listeners.iter().map(|one| Judged::new(gateway, one, own.as_ref(), scene));
        Self {
            gateway,
            claimant: Arc::new(Claimant::new(Api::Gateway, gateway)),
            listeners: listeners.collect(),
            front: has_own.then(|| Front::new(&gateway.metadata, scene.find)),
        }
    }

    /// Makes its listeners known at their doors. One that lacks a certificate keeps its port, and the Gateway its address.
    pub(super) fn listen(&mut self, plan: &mut Plan) {
        let namespace = self.gateway.metadata.namespace.as_deref().unwrap_or_default();
        for listener in &self.listeners {
            for door in &listener.doors {
                match self.front.as_mut().filter(|_| door.gateway.is_some()) {
                    Some(front) => {
                        let hosts = front.doors.entry(door.clone()).or_default();
                        if let Some(certificate) = listener.certificates.first() {
                            hosts.entry(listener.host.clone()).or_insert_with(|| certificate.clone());
                        }
                    }
                    None => claim(listener, &self.claimant, plan),
                }
                if listener.is_programmed() {
                    plan.tables.at(door, namespace).listen(&listener.host);
                } else if listener.is_closed {
                    plan.tables.at(door, namespace).close(&listener.host);
                }
            }
        }
    }

    pub(super) fn status(&self, scene: &Scene<'_>) -> Option<Write> {
        let (gateway, addresses) = (self.gateway, self.addresses(scene));
        let (said, conditions) =
            (scene.occasion(gateway.metadata.generation), [self.accepted(), self.programmed(&addresses)]);
        let addresses: Vec<_> =
            addresses.iter().map(|ip| json!({"type": "IPAddress", "value": ip})).collect();
        let listeners: Vec<_> =
            self.listeners.iter().map(|one| one.status(said, &gateway.status["listeners"])).collect();
        let status = json!({"addresses": addresses, "listeners": listeners,
            "conditions": said.conditions(&conditions, &gateway.status["conditions"])});
        Write::new::<GatewaySpec>(&gateway.metadata, &gateway.status, status)
    }

    /// Its own first, and never the shared ones alone: clients keep the first that they see.
    fn addresses(&self, scene: &Scene<'_>) -> Vec<IpAddr> {
        let Some(front) = &self.front else { return scene.addresses.to_vec() };
        let (mut addresses, mut doors) =
            (front.addresses(), self.listeners.iter().flat_map(|one| &one.doors));
        if !addresses.is_empty() && doors.any(|door| door.gateway.is_none()) {
            addresses.extend(scene.addresses);
        }
        addresses
    }

    fn accepted(&self) -> Condition {
        if self.gateway.spec.has_parameters() {
            return Condition::no("Accepted", "InvalidParameters", "parametersRef is not supported");
        }
        if self.listeners.iter().all(Judged::is_programmed) {
            return Condition::yes("Accepted");
        }
        let holds = self.listeners.iter().any(Judged::is_programmed);
        Condition { holds, ..Condition::no("Accepted", "ListenersNotValid", "see the listeners' conditions") }
    }

    fn programmed(&self, addresses: &[IpAddr]) -> Condition {
        let no = |reason, message: &str| Condition::no("Programmed", reason, message);
        let has = |wanted: &str| wanted.is_empty() || wanted.parse().is_ok_and(|ip| addresses.contains(&ip));
        match (self.gateway.spec.addresses.iter().find(|wanted| !has(&wanted.value)), &self.front) {
            _ if !self.listeners.iter().any(Judged::is_programmed) => {
                no("Invalid", "no listener can be served")
            }
            (Some(foreign), _) => {
                no("AddressNotUsable", &format!("{} is not an address of this proxy", foreign.value))
            }
            _ if !addresses.is_empty() => Condition::yes("Programmed"),
            (_, Some(front)) => {
                no("AddressNotAssigned", &format!("waiting for the load balancer of Service {}", front.key))
            }
            (_, None) => no("AddressNotAssigned", "the proxy's external address is unknown"),
        }
    }
}

/// Claims a listener's host on a shared socket. An open listener without a hostname claims only through its routes, so that a new route
/// does not get the age of its Gateway.
fn claim(listener: &Judged<'_>, claimant: &Arc<Claimant>, plan: &mut Plan) {
    let claim = Claim::new(&listener.host, claimant);
    let key = listener.certificates.first().cloned();
    plan.certificates.extend(key.map(|key| Certificate { claim: claim.clone(), key }));
    if listener.is_closed || (listener.is_programmed() && !listener.host.is_empty()) {
        plan.claims.push(claim);
    }
}
