//! Routes to the pod network of each node.

use super::{CloudConfig, CloudError, CloudProvider, Route};
use crate::runner::{Action, Informer, Informers, Key, Note, Patch, Plan, Reconcile, Target, Wiring};
use crate::{Error, Result};
use ipnet::IpNet;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const CONDITION: &str = "NetworkUnavailable";

/// The controller `node-route-controller`. It has a single key, because routes can only be reconciled together.
#[derive(Debug)]
pub struct RouteController {
    nodes: Informer<Node>,
    cloud: Arc<dyn CloudProvider>,
    cidrs: Vec<IpNet>,
    period: Duration,
}

/// The nodes, each with the reason why it is unreachable, if it is.
#[derive(Debug)]
pub struct View(pub(super) Vec<(Arc<Node>, Option<String>)>);

impl RouteController {
    /// Creates a controller for routes within the configured cluster CIDRs.
    pub fn new(informers: &Arc<Informers>, cloud: Arc<dyn CloudProvider>, config: &CloudConfig) -> Self {
        let (cidrs, period) = (config.cluster_cidrs.clone(), config.route_period);
        Self { nodes: informers.get(), cloud, cidrs, period }
    }
}

/// The routes that lead to a node's pods.
fn wanted(node: &Node) -> impl Iterator<Item = Route> {
    let spec = node.spec.as_ref();
    let all = spec.and_then(|spec| spec.pod_cidrs.as_ref()).into_iter().flatten();
    let name = node.metadata.name.clone().unwrap_or_default();
    all.filter_map(move |cidr| Some(Route::new(&name, cidr.parse().ok()?)))
}

/// Which routes have to be made and which removed. Those outside of the ranges are somebody else's.
pub(super) fn difference(known: &[Route], nodes: &[Arc<Node>], cidrs: &[IpNet]) -> (Vec<Route>, Vec<Route>) {
    let wanted: BTreeSet<Route> = nodes.iter().flat_map(|node| wanted(node)).collect();
    let ours = |route: &&Route| cidrs.iter().any(|cidr| cidr.contains(&route.destination));
    let stale = known.iter().filter(ours).filter(|route| !wanted.contains(route)).cloned().collect();
    (wanted.iter().filter(|route| !known.contains(route)).cloned().collect(), stale)
}

impl Reconcile for RouteController {
    type View = View;

    fn name(&self) -> &'static str {
        "route-controller"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.once(Key::cluster("routes"));
        wiring.watch::<Node>(|change| {
            let cidrs = |node: &Option<Arc<Node>>| {
                node.as_ref().and_then(|node| node.spec.as_ref()?.pod_cidrs.clone())
            };
            let same = cidrs(&change.old) == cidrs(&change.new);
            if same { Vec::new() } else { vec![Key::cluster("routes")] }
        });
    }

    /// Makes and removes routes, too.
    async fn observe(&self, _: &Key) -> Result<Option<View>> {
        let Some(routes) = self.cloud.routes() else { return Ok(None) };
        let pending = |error: CloudError| {
            Error::Pending(format!("failed to list routes of cloud provider {}: {error}", self.cloud.name()))
        };
        let (known, nodes) = (routes.list().await.map_err(pending)?, self.nodes.list());
        let (new, stale) = difference(&known, &nodes, &self.cidrs);
        let mut failures = BTreeMap::new();
        // An address leads to one place: the old way goes first.
        for route in &stale {
            if let Err(error) = routes.delete(route).await {
                tracing::warn!(node = route.node, destination = %route.destination, %error, "failed to delete cloud route");
            }
        }
        for route in &new {
            let began = tokio::time::Instant::now();
            if let Err(error) = routes.create(route).await {
                let (Route { node, destination }, took) = (route, began.elapsed());
                failures.insert(
                    node.as_str(),
                    format!("Could not create route {destination} for node {node} after {took:?}: {error}"),
                );
            }
        }
        let state = |node: Arc<Node>| {
            let name = node.metadata.name.as_deref().unwrap_or_default();
            wanted(&node).next().map(|_| (node.clone(), failures.get(name).cloned()))
        };
        Ok(Some(View(nodes.into_iter().filter_map(state).collect())))
    }

    fn plan(&self, view: &View, now: Timestamp) -> Plan {
        let steps = view.0.iter().flat_map(|(node, failure)| {
            let told =
                failure.iter().map(|why| Note::warning(node.as_ref(), "FailedToCreateRoute", why).into());
            told.chain(step(node, failure.is_none(), now))
        });
        Plan::of(steps.collect()).again_after(self.period)
    }
}

/// The write that makes a node say whether it is reached, if it does not.
pub(super) fn step(node: &Node, reached: bool, now: Timestamp) -> Option<Action> {
    let (status, reason, message) = match reached {
        true => ("False", "RouteCreated", "RouteController created a route"),
        false => ("True", "NoRouteCreated", "RouteController failed to create a route"),
    };
    let mut conditions =
        node.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    if conditions.iter().any(|known| known.type_ == CONDITION && known.status == status) {
        return None;
    }
    conditions.retain(|known| known.type_ != CONDITION);
    conditions.push(NodeCondition {
        type_: CONDITION.to_owned(),
        status: status.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_heartbeat_time: Some(Time(now)),
        last_transition_time: Some(Time(now)),
    });
    let meta = json!({"resourceVersion": node.metadata.resource_version});
    let body = json!({"metadata": meta, "status": {"conditions": conditions}});
    Some(Patch { target: Target::of(node), subresource: Some("status"), body }.into())
}
