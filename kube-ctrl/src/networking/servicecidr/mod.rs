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
    let own: Vec<IpNet> = networks(range).collect();
    let others: Vec<IpNet> = all
        .iter()
        .filter(|other| other.metadata.name != range.metadata.name)
        .flat_map(|other| networks(other))
        .collect();

    // If other ServiceCIDRs contain all of this one, no address needs to be checked.
    if own.iter().all(|network| others.iter().any(|other| other.contains(network))) {
        return false;
    }

    addresses
        .iter()
        .filter_map(|address| service_ip(address))
        .filter(|ip| own.iter().any(|network| network.contains(ip)))
        .any(|ip| !others.iter().any(|network| network.contains(&ip)))
}

/// Returns the IP of an IPAddress that the API server has allocated to a Service.
fn service_ip(address: &IPAddress) -> Option<IpAddr> {
    let manager = address.metadata.labels.as_ref()?.get(MANAGED_BY)?;
    if manager != ALLOCATOR {
        return None;
    }
    address.metadata.name.as_ref()?.parse().ok()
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
    let mut finalizers = range.metadata.finalizers.clone().unwrap_or_default();
    let has_finalizer = finalizers.iter().any(|name| name == FINALIZER);

    let Some(deleted) = &range.metadata.deletion_timestamp else {
        let mut actions = Vec::new();
        if !has_finalizer {
            finalizers.push(FINALIZER.to_owned());
            actions.push(set_finalizers(range, &finalizers));
        }
        if let Some(update) = set_ready_condition(range, "True", "", "Kubernetes Service CIDR is ready", now)
        {
            actions.push(update);
        }
        return Plan::of(actions);
    };

    if view.needed {
        let message = "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR";
        return match set_ready_condition(range, "False", TERMINATING, message, now) {
            Some(update) => Plan::of(vec![update]),
            None => Plan::nothing(),
        };
    }
    if !has_finalizer {
        return Plan::nothing();
    }

    // An API server that has not seen the deletion yet may still allocate an IP from the range.
    if let Ok(remaining) = Duration::try_from(DELETION_GRACE_PERIOD - now.duration_since(deleted.0))
        && !remaining.is_zero()
    {
        return Plan::nothing().again_after(remaining);
    }
    finalizers.retain(|name| name != FINALIZER);
    Plan::of(vec![set_finalizers(range, &finalizers)])
}

fn set_finalizers(range: &ServiceCIDR, finalizers: &[String]) -> Action {
    // A merge patch replaces the whole list, so it must not apply to a newer object.
    let metadata = json!({"resourceVersion": range.metadata.resource_version, "finalizers": finalizers});
    patch(range, None, json!({"metadata": metadata}))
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
