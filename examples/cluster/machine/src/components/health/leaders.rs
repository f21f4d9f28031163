//! Checks that the control plane's elected components renew their Leases.

use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use kube::{Api, Client};
use kube_cluster_compose::Failure;
use kube_cluster_programs::reach;
use tokio::time::{sleep, timeout};

use crate::components::ha;
use crate::state::membership::ControlPlaneMembership;

const COMPONENTS: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];
/// The arguments with which a component may use another Lease, or none.
const ELECTION_ARGUMENTS: [&str; 3] = ["--config", "--leader-elect=false", "--leader-elect-resource-name"];
/// Longer than the interval at which a leader renews its Lease.
const RENEWAL_WAIT: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(10);

struct ExpectedLease {
    name: &'static str,
    /// Whether the Lease must exist. A program that embeds the control plane may leave out a component.
    is_required: bool,
}

/// Describes each Lease that has no working leader.
pub(super) async fn missing(dir: &Path, client: &Client) -> Vec<String> {
    let api = Api::namespaced(client.clone(), "kube-system");
    let checks: Vec<_> = expected_leases(dir).into_iter().map(|lease| check(&api, lease)).collect();
    join_all(checks).await.into_iter().flatten().collect()
}

pub(super) fn has_static_pods(dir: &Path) -> bool {
    dir.join("manifests/kube-apiserver.yaml").exists()
}

fn expected_leases(dir: &Path) -> Vec<ExpectedLease> {
    let is_member = matches!(ControlPlaneMembership::read(dir), Ok(Some(_)));
    let has_static_pods = has_static_pods(dir);

    // A single in-process control plane has no election, and exits if one of its components fails.
    if !is_member && !has_static_pods {
        return Vec::new();
    }

    let mut leases = Vec::new();
    for name in COMPONENTS {
        if has_default_election(dir, name) {
            leases.push(ExpectedLease { name, is_required: has_static_pods });
        }
    }
    if is_member {
        leases.push(ExpectedLease { name: ha::LEASE, is_required: true });
    }
    leases
}

/// Returns whether a component uses the Lease of its own name. One that runs in process has no manifest, and does.
fn has_default_election(dir: &Path, component: &str) -> bool {
    let manifest =
        std::fs::read_to_string(dir.join(format!("manifests/{component}.yaml"))).unwrap_or_default();
    !ELECTION_ARGUMENTS.iter().any(|argument| manifest.contains(argument))
}

/// Describes the Lease if it has no working leader, or cannot be read.
async fn check(api: &Api<Lease>, lease: ExpectedLease) -> Option<String> {
    let fault = match timeout(TIMEOUT, observe(api, &lease)).await {
        Ok(Ok(None)) => return None,
        Ok(Ok(Some(fault))) => fault,
        Ok(Err(error)) => format!("cannot be read: {}", reach::explained(&*error)),
        Err(elapsed) => format!("cannot be read: {elapsed}"),
    };
    Some(format!("the leader Lease {} {fault}", lease.name))
}

/// Returns the Lease's fault, if it has one.
async fn observe(api: &Api<Lease>, lease: &ExpectedLease) -> Result<Option<String>, Failure> {
    let first = api.get_opt(lease.name).await?.and_then(|lease| lease.spec);
    let is_healthy = match &first {
        Some(spec) => is_fresh(spec, Timestamp::now()),
        None => !lease.is_required,
    };
    if is_healthy {
        return Ok(None);
    }

    // The renewal time is from the leader's clock, so only a Lease that stays unchanged proves a fault.
    sleep(RENEWAL_WAIT).await;
    let second = api.get_opt(lease.name).await?.and_then(|lease| lease.spec);
    Ok(fault(&first.unwrap_or_default(), &second.unwrap_or_default()))
}

fn is_fresh(spec: &LeaseSpec, now: Timestamp) -> bool {
    let duration = i64::from(spec.lease_duration_seconds.unwrap_or(0));
    let age = spec.renew_time.as_ref().map(|time| now.duration_since(time.0).as_secs());
    holder(spec).is_some() && age.is_some_and(|age| age.abs() < duration)
}

/// Compares two successive reads of a Lease, and describes it unless a holder has renewed it in between.
fn fault(first: &LeaseSpec, second: &LeaseSpec) -> Option<String> {
    let (Some(holder), Some(renewed)) = (holder(second), &second.renew_time) else {
        return Some("has no holder".to_owned());
    };
    if first != second {
        return None;
    }
    Some(format!("was last renewed at {} by {holder}", renewed.0.strftime("%F %T UTC")))
}

fn holder(spec: &LeaseSpec) -> Option<&str> {
    spec.holder_identity.as_deref().filter(|holder| !holder.is_empty())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;

    use super::*;

    fn lease(holder: &str, renewed: i64) -> LeaseSpec {
        LeaseSpec {
            holder_identity: Some(holder.into()),
            lease_duration_seconds: Some(15),
            renew_time: Some(MicroTime(Timestamp::from_second(renewed).unwrap())),
            ..LeaseSpec::default()
        }
    }

    #[test]
    fn lease_is_fresh_only_if_held_and_renewed_recently() {
        let now = Timestamp::from_second(100).unwrap();
        let leases = [lease("a", 98), lease("", 98), lease("a", 80), lease("a", 900)];
        assert_eq!(leases.map(|lease| is_fresh(&lease, now)), [true, false, false, false]);
    }

    #[test]
    fn leader_with_wrong_clock_is_not_missing() {
        assert_eq!(fault(&lease("a", 0), &lease("a", 2)), None);
        assert!(fault(&lease("a", 0), &lease("a", 0)).unwrap().ends_with("00:00:00 UTC by a"));
        assert_eq!(fault(&lease("a", 0), &lease("", 2)).unwrap(), "has no holder");
    }

    #[test]
    fn leases_are_expected_only_of_default_elections() {
        let dir = tempfile::tempdir().unwrap();
        let manifests = dir.path().join("manifests");
        let names = || Vec::from_iter(expected_leases(dir.path()).iter().map(|lease| lease.name));
        assert!(names().is_empty());

        fs::create_dir(&manifests).unwrap();
        fs::write(manifests.join("kube-apiserver.yaml"), "").unwrap();
        assert_eq!(names(), COMPONENTS);

        fs::write(manifests.join("kube-scheduler.yaml"), "- --config=/own.yaml").unwrap();
        assert_eq!(names(), ["kube-controller-manager"]);
    }
}
