//! Protects a ServiceCIDR from deletion while it contains a Service IP that no other ServiceCIDR covers.

#[cfg(test)]
mod tests;

use crate::error::Result;
use crate::runner::{Action, Informer, Informers, Key, Patch, Plan, Reconcile, Target, Wiring};
use ipnet::IpNet;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::networking::v1::{IPAddress, ServiceCIDR};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use serde_json::{Value, json};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";
const MANAGED_BY: &str = "ipaddress.kubernetes.io/managed-by";
const ALLOCATOR: &str = "ipallocator.k8s.io";
/// The name of the index of ServiceCIDRs by the reasons of their conditions.
const BY_REASON: &str = "reason";
/// The reason of the `Ready` condition while Service IPs block the deletion.
const TERMINATING: &str = "Terminating";
/// The time for which API servers may still allocate IPs from a ServiceCIDR after its deletion.
const DELETION_GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(10);

/// The controller `service-cidr-controller`.
#[derive(Debug)]
pub(crate) struct ServiceCidrController {
    ranges: Informer<ServiceCIDR>,
    addresses: Informer<IPAddress>,
}

/// A ServiceCIDR, and whether deleting it would orphan Service IPs.
#[derive(Debug)]
pub(crate) struct ServiceCidrReconcileInput {
    range: Arc<ServiceCIDR>,
    needed: bool,
}

impl ServiceCidrController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        let ranges: Informer<ServiceCIDR> = informers.get();
        ranges.index(BY_REASON, |range| {
            let conditions = range.status.iter().flat_map(|status| status.conditions.iter().flatten());
            conditions.map(|condition| condition.reason.clone()).collect()
        });
        Self { ranges, addresses: informers.get() }
    }
}

/// Returns the ServiceCIDRs whose deletion is blocked. Other terminating ones are checked when their grace period ends.
fn blocked(ranges: &Informer<ServiceCIDR>) -> Vec<Key> {
    ranges.by_index(BY_REASON, TERMINATING).iter().map(|range| Key::of(range.as_ref())).collect()
}

fn networks(range: &ServiceCIDR) -> impl Iterator<Item = IpNet> {
    let cidrs = range.spec.iter().flat_map(|spec| spec.cidrs.iter().flatten());
    cidrs.filter_map(|cidr| cidr.parse().ok())
}

/// Whether a Service IP is covered by this ServiceCIDR and no other. Other ServiceCIDRs count even if they
/// are terminating.
fn is_needed(range: &ServiceCIDR, all: &[Arc<ServiceCIDR>], addresses: &[Arc<IPAddress>]) -> bool {
    let others = || all.iter().filter(|other| other.metadata.name != range.metadata.name);
    let has_parent =
        |network: IpNet| others().flat_map(|other| networks(other)).any(|n| n.contains(&network));
    if networks(range).all(has_parent) {
        return false;
    }
    let of_services = addresses.iter().filter(|address| {
        let labels = address.metadata.labels.as_ref();
        labels.and_then(|labels| labels.get(MANAGED_BY)).is_some_and(|manager| manager == ALLOCATOR)
    });
    let parsed = of_services.filter_map(|address| address.metadata.name.as_ref()?.parse::<IpAddr>().ok());
    let mut within = parsed.filter(|address| networks(range).any(|network| network.contains(address)));
    within
        .any(|address| !others().flat_map(|other| networks(other)).any(|network| network.contains(&address)))
}

impl Reconcile for ServiceCidrController {
    type View = ServiceCidrReconcileInput;

    fn name(&self) -> &'static str {
        "service-cidr-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<ServiceCIDR>();
        // A change to one ServiceCIDR may unblock the deletion of another.
        let ranges = self.ranges.clone();
        wiring.watch::<ServiceCIDR>(move |_| blocked(&ranges));
        let ranges = self.ranges.clone();
        wiring.watch::<IPAddress>(
            move |change| if change.new.is_none() { blocked(&ranges) } else { Vec::new() },
        );
    }

    async fn observe(&self, key: &Key) -> Result<Option<ServiceCidrReconcileInput>> {
        let Some(range) = self.ranges.get(key) else { return Ok(None) };
        let needed = range.metadata.deletion_timestamp.is_some()
            && is_needed(&range, &self.ranges.list(), &self.addresses.list());
        Ok(Some(ServiceCidrReconcileInput { range, needed }))
    }

    fn plan(&self, view: &ServiceCidrReconcileInput, now: Timestamp) -> Plan {
        plan(view, now)
    }
}

fn plan(view: &ServiceCidrReconcileInput, now: Timestamp) -> Plan {
    let range = view.range.as_ref();
    let finalizers = range.metadata.finalizers.clone().unwrap_or_default();
    let has_finalizer = finalizers.iter().any(|name| name == FINALIZER);
    let set = |finalizers: Vec<String>| {
        let meta = json!({"resourceVersion": range.metadata.resource_version, "finalizers": finalizers});
        patch(range, None, json!({"metadata": meta}))
    };
    let Some(deleted) = &range.metadata.deletion_timestamp else {
        let ready = set_ready_condition(range, "True", "", "Kubernetes Service CIDR is ready", now);
        let protect = (!has_finalizer).then(|| set([finalizers, vec![FINALIZER.to_owned()]].concat()));
        return Plan::of(protect.into_iter().chain(ready).collect());
    };
    if view.needed {
        let message = "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR";
        return Plan::of(
            set_ready_condition(range, "False", TERMINATING, message, now).into_iter().collect(),
        );
    }
    let remaining = DELETION_GRACE_PERIOD - now.duration_since(deleted.0);
    match Duration::try_from(remaining) {
        Ok(remaining) if has_finalizer && !remaining.is_zero() => Plan::nothing().again_after(remaining),
        _ if has_finalizer => {
            Plan::of(vec![set(finalizers.into_iter().filter(|name| name != FINALIZER).collect())])
        }
        _ => Plan::nothing(),
    }
}

fn patch(range: &ServiceCIDR, subresource: Option<&'static str>, body: Value) -> Action {
    Patch { target: Target::of(range), subresource, body }.into()
}

/// Returns the status patch that sets the `Ready` condition, or `None` if the condition is up to date.
fn set_ready_condition(
    range: &ServiceCIDR,
    status: &str,
    reason: &str,
    message: &str,
    now: Timestamp,
) -> Option<Action> {
    let current = range.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    let old = current.iter().find(|condition| condition.type_ == "Ready");
    if old.is_some_and(|old| old.status == status && old.reason == reason && old.message == message) {
        return None;
    }
    let since =
        old.filter(|old| old.status == status).map_or(Time(now), |old| old.last_transition_time.clone());
    let new = Condition {
        type_: "Ready".to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        last_transition_time: since,
        observed_generation: None,
    };
    let mut conditions = current;
    conditions.retain(|condition| condition.type_ != "Ready");
    conditions.push(new);
    Some(patch(range, Some("status"), json!({"status": {"conditions": conditions}})))
}
