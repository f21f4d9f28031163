//! Maintains a cloud route to each node's pod CIDRs.

use super::{CloudConfig, CloudError, CloudProvider, Route};
use crate::error::{Error, Result};
use crate::runner::{
    Action, EventToRecord, Informer, Informers, Key, Patch, Plan, Reconcile, Target, Wiring,
};
use ipnet::IpNet;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const NETWORK_UNAVAILABLE: &str = "NetworkUnavailable";

/// The controller `node-route-controller`. It uses a single work queue key, because all routes must be
/// reconciled together.
#[derive(Debug)]
pub(crate) struct RouteController {
    nodes: Informer<Node>,
    cloud: Arc<dyn CloudProvider>,
    cidrs: Vec<IpNet>,
    period: Duration,
}

/// The nodes with a pod CIDR, each with the error message if its route could not be created.
#[derive(Debug)]
pub(crate) struct RoutesReconcileInput(pub(super) Vec<(Arc<Node>, Option<String>)>);

impl RouteController {
    /// Creates a controller for routes within the configured cluster CIDRs.
    pub(crate) fn new(
        informers: &Arc<Informers>,
        cloud: Arc<dyn CloudProvider>,
        config: &CloudConfig,
    ) -> Self {
        let cidrs = config.cluster_cidrs.clone();
        let period = config.route_period;
        Self { nodes: informers.get(), cloud, cidrs, period }
    }
}

/// Returns the routes to a node's pod CIDRs.
fn desired_routes(node: &Node) -> impl Iterator<Item = Route> {
    let spec = node.spec.as_ref();
    let all = spec.and_then(|spec| spec.pod_cidrs.as_ref()).into_iter().flatten();
    let name = node.metadata.name.clone().unwrap_or_default();
    all.filter_map(move |cidr| Some(Route::new(&name, cidr.parse().ok()?)))
}

/// Returns the routes to create and the routes to delete. Routes outside the cluster CIDRs are never deleted.
pub(super) fn diff_routes(
    existing: &[Route],
    nodes: &[Arc<Node>],
    cidrs: &[IpNet],
) -> (Vec<Route>, Vec<Route>) {
    let desired: BTreeSet<Route> = nodes.iter().flat_map(|node| desired_routes(node)).collect();
    let is_managed = |route: &&Route| cidrs.iter().any(|cidr| cidr.contains(&route.destination));
    let stale =
        existing.iter().filter(is_managed).filter(|route| !desired.contains(route)).cloned().collect();
    (desired.iter().filter(|route| !existing.contains(route)).cloned().collect(), stale)
}

impl Reconcile for RouteController {
    type View = RoutesReconcileInput;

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

    /// Lists the cloud routes, and also creates and deletes routes to match the nodes.
    async fn observe(&self, _: &Key) -> Result<Option<RoutesReconcileInput>> {
        let Some(routes) = self.cloud.routes() else { return Ok(None) };
        let pending = |error: CloudError| {
            Error::Pending(format!("failed to list routes of cloud provider {}: {error}", self.cloud.name()))
        };
        let existing = routes.list().await.map_err(pending)?;
        let nodes = self.nodes.list();
        let (new, stale) = diff_routes(&existing, &nodes, &self.cidrs);
        let mut failures = BTreeMap::new();
        // Delete stale routes first, because a destination can have only one route.
        for route in &stale {
            if let Err(error) = routes.delete(route).await {
                tracing::warn!(node = route.node, destination = %route.destination, %error, "failed to delete cloud route");
            }
        }
        for route in &new {
            let started = tokio::time::Instant::now();
            if let Err(error) = routes.create(route).await {
                let Route { node, destination } = route;
                let elapsed = started.elapsed();
                failures.insert(
                    node.as_str(),
                    format!(
                        "Could not create route {destination} for node {node} after {elapsed:?}: {error}"
                    ),
                );
            }
        }
        let state = |node: Arc<Node>| {
            let name = node.metadata.name.as_deref().unwrap_or_default();
            desired_routes(&node).next().map(|_| (node.clone(), failures.get(name).cloned()))
        };
        Ok(Some(RoutesReconcileInput(nodes.into_iter().filter_map(state).collect())))
    }

    fn plan(&self, view: &RoutesReconcileInput, now: Timestamp) -> Plan {
        let actions = view.0.iter().flat_map(|(node, failure)| {
            let events = failure
                .iter()
                .map(|why| EventToRecord::warning(node.as_ref(), "FailedToCreateRoute", why).into());
            events.chain(network_condition_patch(node, failure.is_none(), now))
        });
        Plan::of(actions.collect()).again_after(self.period)
    }
}

/// Returns the patch that sets a node's `NetworkUnavailable` condition, or `None` if the condition is up
/// to date.
pub(super) fn network_condition_patch(node: &Node, has_route: bool, now: Timestamp) -> Option<Action> {
    let (status, reason, message) = match has_route {
        true => ("False", "RouteCreated", "RouteController created a route"),
        false => ("True", "NoRouteCreated", "RouteController failed to create a route"),
    };
    let mut conditions =
        node.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    if conditions.iter().any(|existing| existing.type_ == NETWORK_UNAVAILABLE && existing.status == status) {
        return None;
    }
    conditions.retain(|existing| existing.type_ != NETWORK_UNAVAILABLE);
    conditions.push(NodeCondition {
        type_: NETWORK_UNAVAILABLE.to_owned(),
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
