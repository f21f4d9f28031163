//! The proxy's inputs: Service and EndpointSlice changes (counted in metrics), its Node, and the ServiceCIDRs.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;
use futures::stream::BoxStream;
use ipnet::IpNet;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use kube::{Client, ResourceExt};
use kube_ctrl_informer::{Event, Source, decode, seed_for};

use crate::compile::Compiler;
use crate::service_watcher::{ServiceSink, TRIGGER_TIME_ANNOTATION};
use crate::{Config, Metrics};

/// Maximum number of EndpointSlice `last-change-trigger-time` values recorded per sync, for the network
/// programming latency metric.
const MAX_TRIGGER_TIMES: usize = 1000;
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// Taint that the cluster autoscaler puts on nodes it is about to remove.
const TO_BE_DELETED_TAINT: &str = "ToBeDeletedByClusterAutoscaler";

/// Passes Service and EndpointSlice changes to the rule compiler, counting them and collecting their
/// `last-change-trigger-time` for metrics.
pub(crate) struct ChangeTracker {
    pub(crate) compiler: Compiler,
    pub(crate) trigger_times: Vec<Timestamp>,
    metrics: Metrics,
}

impl ChangeTracker {
    pub(crate) fn new(config: Config, metrics: Metrics) -> Self {
        Self { compiler: Compiler::new(config), trigger_times: Vec::new(), metrics }
    }
}

impl ServiceSink for ChangeTracker {
    fn set_service(&mut self, service: Service) {
        self.metrics.service_changed();
        self.compiler.set_service(service);
    }

    fn remove_service(&mut self, name: &str) {
        self.metrics.service_changed();
        self.compiler.remove_service(name);
    }

    fn retain_services(&mut self, names: &BTreeSet<String>) {
        self.compiler.retain_services(names);
    }

    fn set_slice(&mut self, slice: EndpointSlice) {
        self.metrics.endpoints_changed();
        if self.trigger_times.len() < MAX_TRIGGER_TIMES
            && let Some(annotation) = slice.annotations().get(TRIGGER_TIME_ANNOTATION)
            && let Ok(trigger) = annotation.parse()
            && self.metrics.is_after_start(trigger)
        {
            self.trigger_times.push(trigger);
        }
        self.compiler.set_slice(slice);
    }

    fn remove_slice(&mut self, name: &str) {
        self.metrics.endpoints_changed();
        self.compiler.remove_slice(name);
    }

    fn retain_slices(&mut self, names: &BTreeSet<String>) {
        self.compiler.retain_slices(names);
    }
}

/// The zone and load balancer eligibility of the proxy's own Node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NodeState {
    pub(crate) zone: String,
    pub(crate) addresses: Vec<std::net::IpAddr>,
    /// Whether load balancers should send traffic to this node.
    pub(crate) eligible: bool,
}

impl NodeState {
    fn from_node(node: &Node) -> Self {
        let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        let is_terminating = node.metadata.deletion_timestamp.is_some()
            || taints.any(|taint| taint.key == TO_BE_DELETED_TAINT);
        let zone = node.labels().get(ZONE_LABEL);
        let reported = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        let addresses = reported.filter_map(|reported| reported.address.parse().ok()).collect();
        Self { zone: zone.cloned().unwrap_or_default(), addresses, eligible: !is_terminating }
    }
}

/// An optional watch of the proxy's own Node.
pub(crate) struct NodeWatcher {
    events: Option<BoxStream<'static, Event<Node>>>,
    synced: bool,
    last: Option<NodeState>,
}

impl NodeWatcher {
    pub(crate) fn new(client: &Client, node: Option<&str>) -> Self {
        let events = node.filter(|node| !node.is_empty()).map(|node| {
            let source = Source::all::<Node>(client.clone(), seed_for(node) ^ 2);
            source.fields(format!("metadata.name={node}")).events(decode::<Node>)
        });
        Self { synced: events.is_none(), events, last: None }
    }

    /// Whether the initial list has completed, or the Node is not watched.
    pub(crate) fn has_synced(&self) -> bool {
        self.synced
    }

    /// Waits for the next watch event, and returns the Node's state if the event changes it.
    pub(crate) async fn next(&mut self) -> Option<NodeState> {
        let Some(events) = &mut self.events else { return std::future::pending().await };
        match events.next().await {
            Some(Event::Applied(node)) => self.update(NodeState::from_node(&node)),
            Some(Event::Deleted(_)) => self.update(NodeState::default()),
            Some(Event::Listed(_) | Event::Absent) => {
                self.synced = true;
                None
            }
            Some(_) => None,
            None => std::future::pending().await,
        }
    }

    fn update(&mut self, state: NodeState) -> Option<NodeState> {
        if self.last.as_ref() == Some(&state) {
            return None;
        }
        self.last = Some(state.clone());
        Some(state)
    }
}

type ServiceCidrsByName = BTreeMap<String, Vec<IpNet>>;

/// An optional watch of the cluster's ServiceCIDRs.
pub(crate) struct ServiceCidrWatcher {
    events: Option<BoxStream<'static, Event<ServiceCIDR>>>,
    /// The ServiceCIDRs seen so far in the list in progress.
    listed: Option<ServiceCidrsByName>,
    cached: ServiceCidrsByName,
}

impl ServiceCidrWatcher {
    pub(crate) fn new(client: &Client, enabled: bool, seed: u64) -> Self {
        let source = Source::all::<ServiceCIDR>(client.clone(), seed ^ 3);
        let events = if enabled { Some(source.events(decode::<ServiceCIDR>).boxed()) } else { None };
        Self { events, listed: None, cached: ServiceCidrsByName::new() }
    }

    /// Waits for a change or a completed list, and returns all CIDRs.
    ///
    /// Cancel safe: an event is either applied to the cache or left in the stream.
    pub(crate) async fn next(&mut self) -> Vec<IpNet> {
        let Some(events) = &mut self.events else { return std::future::pending().await };
        while let Some(event) = events.next().await {
            match event {
                Event::Begun => self.listed = Some(ServiceCidrsByName::new()),
                Event::Applied(object) => {
                    let ranges = object.spec.iter().flat_map(|spec| spec.cidrs.iter().flatten());
                    let ranges = ranges.filter_map(|range| range.parse().ok()).collect();
                    let name = object.metadata.name.unwrap_or_default();
                    // A list takes effect as a whole, when it ends.
                    if let Some(listed) = &mut self.listed {
                        listed.insert(name, ranges);
                    } else {
                        self.cached.insert(name, ranges);
                        return self.cidrs();
                    }
                }
                // The object still exists, so it keeps its last readable ranges.
                Event::Unreadable(object) => {
                    let name = object.metadata.name.clone().unwrap_or_default();
                    if let (Some(listed), Some(ranges)) = (&mut self.listed, self.cached.get(&name)) {
                        listed.insert(name, ranges.clone());
                    }
                }
                Event::Deleted(metadata) => {
                    self.cached.remove(&metadata.name.unwrap_or_default());
                    return self.cidrs();
                }
                Event::Listed(_) => {
                    self.cached = self.listed.take().unwrap_or_default();
                    return self.cidrs();
                }
                Event::Absent => return self.cidrs(),
                _ => {}
            }
        }
        std::future::pending().await
    }

    fn cidrs(&self) -> Vec<IpNet> {
        let mut ranges: Vec<_> = self.cached.values().flatten().copied().collect();
        ranges.sort_unstable();
        ranges.dedup();
        ranges
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn node_heartbeat_is_no_change_for_the_proxy() {
        let events = [("a", "1"), ("a", "2"), ("b", "3")].map(|(zone, version)| {
            let node = json!({"metadata": {"labels": {ZONE_LABEL: zone}, "resourceVersion": version}});
            Event::Applied(serde_json::from_value(node).unwrap())
        });
        let mut watcher =
            NodeWatcher { events: Some(futures::stream::iter(events).boxed()), synced: true, last: None };

        for expected in [Some("a"), None, Some("b")] {
            assert_eq!(watcher.next().await.map(|state| state.zone).as_deref(), expected);
        }
    }
}
