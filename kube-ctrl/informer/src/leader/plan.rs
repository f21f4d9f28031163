//! Decides how a leader election candidate acts on the Lease it has read.

use super::ElectionConfig;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::ObjectMeta;
use std::time::Duration;
use tokio::time::Instant;

/// A Lease's spec and the local time at which it was last observed to change.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ObservedLease {
    spec: LeaseSpec,
    at: Instant,
}

/// A candidate's next action on the Lease.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum LeaseAction {
    /// Another candidate holds the Lease.
    Wait,
    /// The Lease does not exist, so create it as its holder.
    Create(Lease),
    /// The Lease is free, expired or held by this candidate, so acquire or renew it.
    Replace(Lease),
}

/// Records the time at which the Lease last changed, on the local monotonic clock.
pub(super) fn observe(
    observed: Option<ObservedLease>,
    lease: Option<&Lease>,
    now: Instant,
) -> Option<ObservedLease> {
    let spec = lease?.spec.clone().unwrap_or_default();
    match observed {
        Some(observed) if observed.spec == spec => Some(observed),
        _ => Some(ObservedLease { spec, at: now }),
    }
}

/// Decides whether to create, renew or take over the Lease. `instant` is the monotonic time that decides its expiry,
/// and `now` the wall-clock time that is written into it.
pub(super) fn next_action(
    candidate: &ElectionConfig,
    lease: Option<Lease>,
    observed: Option<&ObservedLease>,
    instant: Instant,
    now: Timestamp,
) -> LeaseAction {
    let Some(mut lease) = lease else {
        let metadata = ObjectMeta {
            name: Some(candidate.name.clone()),
            namespace: Some(candidate.namespace.clone()),
            ..ObjectMeta::default()
        };
        return LeaseAction::Create(Lease { metadata, spec: Some(held_spec(candidate, now, now, 0)) });
    };
    let spec = lease.spec.clone().unwrap_or_default();
    let holder = spec.holder_identity.as_deref().unwrap_or_default();
    let transitions = spec.lease_transitions.unwrap_or(0);

    if holder == candidate.identity {
        let acquired = spec.acquire_time.as_ref().map_or(now, |time| time.0);
        lease.spec = Some(held_spec(candidate, acquired, now, transitions));
        return LeaseAction::Replace(lease);
    }

    // The Lease's `renewTime` comes from the holder's clock, so expiry is measured from the last observed change.
    let is_unexpired = observed.is_some_and(|observed| instant < observed.at + duration(&spec));
    if !holder.is_empty() && is_unexpired {
        return LeaseAction::Wait;
    }

    lease.spec = Some(held_spec(candidate, now, now, transitions + 1));
    LeaseAction::Replace(lease)
}

fn duration(spec: &LeaseSpec) -> Duration {
    Duration::from_secs(spec.lease_duration_seconds.and_then(|seconds| seconds.try_into().ok()).unwrap_or(0))
}

fn held_spec(
    candidate: &ElectionConfig,
    acquired: Timestamp,
    renewed: Timestamp,
    transitions: i32,
) -> LeaseSpec {
    LeaseSpec {
        holder_identity: Some(candidate.identity.clone()),
        lease_duration_seconds: Some(i32::try_from(candidate.lease_duration.as_secs()).unwrap_or(i32::MAX)),
        acquire_time: Some(MicroTime(acquired)),
        renew_time: Some(MicroTime(renewed)),
        lease_transitions: Some(transitions),
        ..LeaseSpec::default()
    }
}

/// Returns the Lease with its holder cleared, or `None` if this candidate does not hold it.
pub(super) fn released(candidate: &ElectionConfig, mut lease: Lease, now: Timestamp) -> Option<Lease> {
    let spec = lease.spec.as_mut()?;
    if spec.holder_identity.as_deref() != Some(candidate.identity.as_str()) {
        return None;
    }
    *spec = LeaseSpec {
        holder_identity: Some(String::new()),
        lease_duration_seconds: Some(1),
        ..held_spec(candidate, now, now, spec.lease_transitions.unwrap_or(0))
    };
    Some(lease)
}
