//! Maintains a cloud route to each node's pod CIDRs.

use super::{CloudConfig, CloudProvider, Route};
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

/// The outcome of a sync for each node with a pod CIDR.
#[derive(Debug)]
pub(crate) struct RoutesReconcileInput {
    pub(super) nodes: Vec<NodeRoutes>,
}

#[derive(Debug)]
pub(super) struct NodeRoutes {
    pub(super) node: Arc<Node>,
    pub(super) state: RouteState,
}

/// Whether the routes to a node exist.
#[derive(Debug)]
pub(super) enum RouteState {
    Created,
    /// A route could not be created. The message is the text of the node's Event.
    Failed {
        message: String,
    },
}

/// The difference between the cloud's routes and those that the nodes need.
#[derive(Debug)]
pub(super) struct RouteDiff {
    pub(super) missing: Vec<Route>,
    pub(super) stale: Vec<Route>,
}

impl RouteController {
    /// Creates a controller for routes within the configured cluster CIDRs.
    pub(crate) fn new(
        informers: &Arc<Informers>,
        cloud: Arc<dyn CloudProvider>,
        config: &CloudConfig,
    ) -> Self {
        Self {
            nodes: informers.get(),
            cloud,
            cidrs: config.cluster_cidrs.clone(),
            period: config.route_period,
        }
    }
}

fn pod_cidrs(node: &Node) -> Option<&Vec<String>> {
    node.spec.as_ref()?.pod_cidrs.as_ref()
}

/// Returns the routes to a node's pod CIDRs.
fn desired_routes(node: &Node) -> impl Iterator<Item = Route> {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let cidrs = pod_cidrs(node).into_iter().flatten();
    cidrs.filter_map(move |cidr| Some(Route::new(name, cidr.parse().ok()?)))
}

/// Returns the routes to create and the routes to delete. Routes outside the cluster CIDRs are never deleted.
pub(super) fn diff_routes(existing: &[Route], nodes: &[Arc<Node>], cidrs: &[IpNet]) -> RouteDiff {
    let desired: BTreeSet<Route> = nodes.iter().flat_map(|node| desired_routes(node)).collect();
    let missing = desired.iter().filter(|route| !existing.contains(route)).cloned().collect();

    let mut stale = Vec::new();
    for route in existing {
        let is_managed = cidrs.iter().any(|cidr| cidr.contains(&route.destination));
        if is_managed && !desired.contains(route) {
            stale.push(route.clone());
        }
    }
    RouteDiff { missing, stale }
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
            let is_same =
                change.old.as_deref().and_then(pod_cidrs) == change.new.as_deref().and_then(pod_cidrs);
            if is_same { Vec::new() } else { vec![Key::cluster("routes")] }
        });
    }

    /// Lists the cloud routes, and also creates and deletes routes to match the nodes.
    async fn observe(&self, _: &Key) -> Result<Option<RoutesReconcileInput>> {
        let Some(routes) = self.cloud.routes() else { return Ok(None) };
        let existing = routes.list().await.map_err(|error| {
            Error::Pending(format!("failed to list routes of cloud provider {}: {error}", self.cloud.name()))
        })?;
        let nodes = self.nodes.list();
        let RouteDiff { missing, stale } = diff_routes(&existing, &nodes, &self.cidrs);

        // Delete stale routes first, because a destination can have only one route.
        for route in &stale {
            if let Err(error) = routes.delete(route).await {
                tracing::warn!(
                    node = route.node,
                    destination = %route.destination,
                    %error,
                    "failed to delete a cloud route; the next sync tries again"
                );
            }
        }

        let mut failures = BTreeMap::new();
        for route in &missing {
            let started = tokio::time::Instant::now();
            if let Err(error) = routes.create(route).await {
                let Route { node, destination } = route;
                let elapsed = started.elapsed();
                let message = format!(
                    "Could not create route {destination} for node {node} after {elapsed:?}: {error}"
                );
                failures.insert(node.as_str(), message);
            }
        }

        let mut outcomes = Vec::new();
        for node in nodes {
            if desired_routes(&node).next().is_some() {
                let state = match failures.get(node.metadata.name.as_deref().unwrap_or_default()) {
                    Some(message) => RouteState::Failed { message: message.clone() },
                    None => RouteState::Created,
                };
                outcomes.push(NodeRoutes { node, state });
            }
        }
        Ok(Some(RoutesReconcileInput { nodes: outcomes }))
    }

    fn plan(&self, view: &RoutesReconcileInput, now: Timestamp) -> Plan {
        let mut actions = Vec::new();
        for NodeRoutes { node, state } in &view.nodes {
            if let RouteState::Failed { message } = state {
                actions.push(EventToRecord::warning(node.as_ref(), "FailedToCreateRoute", message).into());
            }
            if let Some(patch) = network_condition_patch(node, state, now) {
                actions.push(patch);
            }
        }
        Plan::of(actions).again_after(self.period)
    }
}

/// Returns the patch that sets a node's `NetworkUnavailable` condition, or `None` if the condition is up
/// to date.
fn network_condition_patch(node: &Node, state: &RouteState, now: Timestamp) -> Option<Action> {
    let (status, reason, message) = match state {
        RouteState::Created => ("False", "RouteCreated", "RouteController created a route"),
        RouteState::Failed { .. } => ("True", "NoRouteCreated", "RouteController failed to create a route"),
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

    // A merge patch replaces the whole list, so the resource version protects the kubelet's conditions.
    let meta = json!({"resourceVersion": node.metadata.resource_version});
    let body = json!({"metadata": meta, "status": {"conditions": conditions}});
    Some(Patch { target: Target::of(node), subresource: Some("status"), body }.into())
}
