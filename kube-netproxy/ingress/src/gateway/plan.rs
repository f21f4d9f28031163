//! From the cluster's objects to what is served, and what is said about it: a pure function.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::jiff::Timestamp;
use kube_ctrl_informer::Key;
use rustls::sign::CertifiedKey;
use serde_json::json;

use super::attach::attach;
use super::front::Front;
use super::objects::{ClassSpec, GatewaySpec, GrantSpec, Object};
use super::pattern::Compile;
use super::ports::Ports;
use super::route::Route;
use super::served::Served;
use super::status::{Condition, Occasion, Write};
use super::table::Tables;
use crate::Found;
use crate::ownership::{Certificate, Claim};

/// Everything that counts.
pub(crate) struct Scene<'a> {
    pub(crate) controller: &'a str,
    pub(crate) addresses: &'a [IpAddr],
    pub(crate) ports: Ports,
    /// Whether Gateways get addresses of their own.
    pub(crate) has_fronts: bool,
    pub(crate) now: Timestamp,
    pub(crate) classes: Vec<Arc<Object<ClassSpec>>>,
    pub(crate) gateways: Vec<Arc<Object<GatewaySpec>>>,
    pub(crate) routes: Vec<Route>,
    pub(crate) grants: Vec<Arc<Object<GrantSpec>>>,
    /// The labels of a namespace.
    pub(crate) labels: &'a dyn Fn(&str) -> BTreeMap<String, String>,
    /// A Service, by namespace and name.
    pub(crate) find: &'a dyn Fn(&str, &str) -> Found,
    /// What the text of a regular expression stands for.
    pub(crate) pattern: Compile<'a>,
    /// What a Secret holds.
    pub(crate) certificate: &'a dyn Fn(&Key) -> Option<Arc<CertifiedKey>>,
}

/// What follows.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) tables: Tables,
    /// The hosts of listeners and routes on the shared sockets.
    pub(crate) claims: Vec<Claim>,
    /// The certificates of listeners on the shared socket.
    pub(crate) certificates: Vec<Certificate>,
    pub(crate) statuses: Vec<Write>,
    pub(crate) fronts: Vec<Front>,
}

impl Scene<'_> {
    pub(super) fn occasion(&self, generation: Option<i64>) -> Occasion {
        Occasion { now: self.now, generation }
    }
}

/// Works out everything anew.
pub(crate) fn plan(scene: &Scene<'_>) -> Plan {
    let mut plan = Plan::default();
    let ours = |class: &&Arc<Object<ClassSpec>>| class.spec.controller_name == scene.controller;
    let classes: Vec<_> = scene.classes.iter().filter(ours).collect();
    plan.statuses.extend(classes.iter().filter_map(|class| class_status(class, scene)));
    let is_served = |gateway: &&Arc<Object<GatewaySpec>>| {
        let name = Some(gateway.spec.gateway_class_name.as_str());
        classes.iter().any(|class| class.metadata.name.as_deref() == name && supports(class))
    };
    let mut served: Vec<_> =
        scene.gateways.iter().filter(is_served).map(|one| Served::new(one, scene)).collect();
    served.iter_mut().for_each(|served| served.listen(&mut plan));
    let mut routes: Vec<_> = scene.routes.iter().collect();
    routes.sort_by_key(|route| (route.metadata.creation_timestamp.clone(), route.name()));
    for route in routes {
        let status = attach(route, &mut served, scene, &mut plan);
        plan.statuses.extend(status);
    }
    plan.statuses.extend(served.iter().filter_map(|served| served.status(scene)));
    plan.fronts
        .extend(served.into_iter().filter_map(|served| served.front).filter(|front| !front.doors.is_empty()));
    plan
}

fn supports(class: &Object<ClassSpec>) -> bool {
    class.spec.parameters_ref.is_none()
}

fn class_status(class: &Object<ClassSpec>, scene: &Scene<'_>) -> Option<Write> {
    let accepted = match supports(class) {
        true => Condition::yes("Accepted"),
        false => Condition::no("Accepted", "InvalidParameters", "parametersRef is not supported"),
    };
    let said = scene.occasion(class.metadata.generation);
    let conditions = said.conditions(&[accepted], &class.status["conditions"]);
    Write::new::<ClassSpec>(&class.metadata, &class.status, json!({"conditions": conditions}))
}
