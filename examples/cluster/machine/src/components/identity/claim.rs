//! Decides which machine is a Node, by a compare-and-swap on one of its annotations.
//!
//! A cloned disk has every file of its original, so only liveness tells the two apart: a machine takes a claim from
//! another one only if nobody renews the Node's Lease.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::Node;
use kube::api::{DynamicObject, Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::data_dir::DataDirRecord;
use kube_ctrl_informer::next_poll;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::give_way;
use crate::components::ha::internal_ip;
use crate::components::health::facts::NodeStatus;
use crate::components::health::observe::within;
use crate::host::local_node::LocalNode;
use crate::state::history::DataDirState;

const ANNOTATION: &str = "cluster.local/machine";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// The retry interval while the machine's requests wait for the claim.
const STARTUP_INTERVAL: Duration = Duration::from_millis(250);
/// The poll interval for the Lease, and for a Node that does not exist yet.
const LEASE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which a claim that is held is verified.
const HELD_INTERVAL: Duration = Duration::from_secs(10);
/// The number of renewals that prove another kubelet. The first may be this machine's own last request.
const RENEWALS: usize = 2;
/// The kubelet's default duration of its Lease.
const DEFAULT_LEASE_SECONDS: u64 = 40;
const MIN_LEASE_SECONDS: u64 = 8;
const MAX_LEASE_SECONDS: u64 = 480;

/// The value of the annotation, which identifies a running machine.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Claim {
    /// The data directory's ID, which a clone shares.
    data_dir: String,
    /// The kernel's boot ID and the network namespace, which no two running machines share.
    boot: String,
    address: IpAddr,
}

/// The machine that last acted as a Node, as far as the Node shows it.
#[derive(Clone, Debug, Default, PartialEq)]
struct Holder {
    /// `None` if the Node has no valid claim, such as one that an earlier release has registered.
    claim: Option<Claim>,
    address: Option<IpAddr>,
}

impl Holder {
    fn of(node: &DynamicObject) -> Self {
        let annotation = node.annotations().get(ANNOTATION);
        let claim: Option<Claim> = annotation.and_then(|json| serde_json::from_str(json).ok());
        let address = match &claim {
            Some(claim) => Some(claim.address),
            None => internal_ip(node),
        };
        Self { claim, address }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    Starting,
    /// The last start has given way to another machine.
    StartingAfterRefusal,
    /// This process has held the Node.
    Running,
}

/// The result of one attempt to claim the Node.
enum Outcome {
    Claimed,
    /// The Node does not exist, so the kubelet may create it.
    Unregistered,
    /// Another running machine holds the Node.
    Taken(Holder),
}

/// Whether the holder is this machine itself, before a restart, a reboot or a change of address.
fn is_own_past(own: &Claim, holder: &Holder, stage: Stage) -> bool {
    let has_own_address = holder.address.is_none_or(|address| address == own.address);
    match &holder.claim {
        None => stage == Stage::Running || has_own_address,
        Some(claim) if claim.data_dir != own.data_dir => false,
        // Clones behind two NATs can have one address, and must not take turns.
        Some(claim) => claim.boot == own.boot || (has_own_address && stage == Stage::Starting),
    }
}

/// Claims this machine's Node, and keeps verifying that it holds it.
pub(super) struct NodeClaim {
    client: Client,
    dir: PathBuf,
    node: String,
    own: Claim,
    stage: Stage,
    /// A holder that is known to be gone, whose claim could not be replaced yet.
    superseded: Option<Holder>,
    is_held: watch::Sender<bool>,
}

impl NodeClaim {
    /// Returns the claim, and a channel that tells whether the machine may act as the Node.
    pub(super) fn new(client: Client, node: &LocalNode) -> (Self, watch::Receiver<bool>) {
        let dir = node.data_dir.clone();
        let data_dir = DataDirRecord::read(&dir).unwrap_or_default().id;
        let own = Claim { data_dir, boot: boot_id(), address: node.ip };

        let was_refused = DataDirState::read(&dir).is_ok_and(|state| state.refusal.is_some());
        let stage = if was_refused { Stage::StartingAfterRefusal } else { Stage::Starting };
        let (is_held, receiver) = watch::channel(false);
        (Self { client, dir, node: node.name.clone(), own, stage, superseded: None, is_held }, receiver)
    }

    /// Keeps the claim. Returns the error with which the machine stops if another one holds the Node.
    pub(super) async fn run(mut self) -> Failure {
        loop {
            let pause = match self.sync().await {
                Ok(Outcome::Claimed) => HELD_INTERVAL,
                Ok(Outcome::Unregistered) => LEASE_INTERVAL,
                Ok(Outcome::Taken(holder)) => {
                    return give_way(&self.dir, &self.node, self.own.address, holder.address);
                }
                Err(error) => {
                    tracing::debug!(%error, "failed to claim the Node, retrying");
                    if *self.is_held.borrow() { HELD_INTERVAL } else { STARTUP_INTERVAL }
                }
            };
            sleep_until(next_poll(pause)).await;
        }
    }

    async fn sync(&mut self) -> Result<Outcome, Failure> {
        let nodes = objects::all::<Node>(&self.client);
        let Some(node) = with_timeout(nodes.get_opt(&self.node)).await? else {
            self.hold();
            return Ok(Outcome::Unregistered);
        };

        // Watching the Lease pauses this machine's kubelet, so it is done only if the holder may be another machine
        // that is still running.
        let holder = Holder::of(&node);
        let is_free =
            is_own_past(&self.own, &holder, self.stage) || self.superseded.as_ref() == Some(&holder);
        if !is_free && !is_unreachable(&node) && self.is_lease_renewed().await? {
            return Ok(Outcome::Taken(holder));
        }

        let is_claimed = holder.claim.as_ref() == Some(&self.own);
        self.superseded = Some(holder);
        if !is_claimed && let Err(error) = self.write(&node).await {
            // An admission webhook or a full store may refuse the write, which must not keep the node down. A conflict
            // may mean that another machine was faster.
            if !is_conflict(&error) {
                self.hold();
            }
            return Err(error);
        }

        self.superseded = None;
        self.hold();
        Ok(Outcome::Claimed)
    }

    /// Writes this machine's claim. Fails with a conflict if the Node has changed since it was read.
    async fn write(&self, node: &DynamicObject) -> Result<(), Failure> {
        let annotations = json!({ANNOTATION: serde_json::to_string(&self.own)?});
        let metadata = json!({"resourceVersion": node.resource_version(), "annotations": annotations});
        let patch = Patch::Merge(json!({"metadata": metadata}));

        let nodes = objects::all::<Node>(&self.client);
        with_timeout(nodes.patch(&self.node, &PatchParams::default(), &patch)).await?;
        Ok(())
    }

    /// Lets the machine act as the Node.
    fn hold(&mut self) {
        if self.stage == Stage::StartingAfterRefusal
            && let Err(error) = DataDirState::update(&self.dir, |state| state.refusal = None)
        {
            tracing::debug!(%error, "failed to forget the last refusal");
        }

        self.stage = Stage::Running;
        self.is_held.send_replace(true);
    }

    /// Pauses this machine's kubelet, and watches whether the Lease is renewed without it.
    async fn is_lease_renewed(&self) -> Result<bool, Failure> {
        self.is_held.send_replace(false);
        let Some(mut lease) = self.lease().await? else { return Ok(false) };
        tracing::info!(
            "the Node {} was another machine's, or had another address: waiting for its Lease",
            self.node
        );

        let mut renewals = 0;
        let mut renewed = Instant::now();
        while renewals < RENEWALS && renewed.elapsed() < renewal_timeout(&lease) {
            sleep(LEASE_INTERVAL).await;
            let Some(current) = self.lease().await? else { return Ok(false) };
            if current.renew_time != lease.renew_time {
                renewals += 1;
                renewed = Instant::now();
            }
            lease = current;
        }
        Ok(renewals >= RENEWALS)
    }

    async fn lease(&self) -> Result<Option<LeaseSpec>, Failure> {
        let leases = Api::<Lease>::namespaced(self.client.clone(), "kube-node-lease");
        let lease = with_timeout(leases.get_opt(&self.node)).await?;
        Ok(lease.map(|lease| lease.spec.unwrap_or_default()))
    }
}

async fn with_timeout<T>(request: impl Future<Output = kube::Result<T>>) -> Result<T, Failure> {
    within(REQUEST_TIMEOUT, async { Ok(request.await?) }).await
}

fn is_conflict(error: &Failure) -> bool {
    matches!(error.downcast_ref(), Some(kube::Error::Api(status)) if status.code == 409)
}

/// Whether the node controller has given up on the Node's kubelet.
fn is_unreachable(node: &DynamicObject) -> bool {
    NodeStatus::read(&node.data["status"]).is_unreachable()
}

/// Returns the time without a renewal after which a Lease's kubelet counts as gone: two and a half intervals.
fn renewal_timeout(lease: &LeaseSpec) -> Duration {
    let stated = lease.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
    let seconds = stated.unwrap_or(DEFAULT_LEASE_SECONDS);
    let duration = Duration::from_secs(seconds.clamp(MIN_LEASE_SECONDS, MAX_LEASE_SECONDS));

    // A kubelet renews its Lease four times per duration.
    let interval = duration / 4;
    interval * 5 / 2
}

fn boot_id() -> String {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let network = std::fs::read_link("/proc/self/ns/net").unwrap_or_default();
    format!("{} {}", boot.trim(), network.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_claimed_at_once_only_from_own_past() {
        let claim = |data_dir: &str, boot: &str, host: u8| Claim {
            data_dir: data_dir.into(),
            boot: boot.into(),
            address: [192, 0, 2, host].into(),
        };
        let held = |claim: Claim| Holder { address: Some(claim.address), claim: Some(claim) };
        let unclaimed = |host: u8| Holder { claim: None, address: Some([192, 0, 2, host].into()) };

        for (case, holder, expected) in [
            ("restart", held(claim("dir", "boot", 1)), [true, true, true]),
            ("new address", held(claim("dir", "boot", 2)), [true, true, true]),
            ("reboot", held(claim("dir", "earlier", 1)), [true, false, false]),
            ("clone", held(claim("dir", "other", 2)), [false, false, false]),
            ("same name", held(claim("other", "other", 1)), [false, false, false]),
            ("earlier release", unclaimed(1), [true, true, true]),
            ("clone of an earlier release", unclaimed(2), [false, false, true]),
        ] {
            let stages = [Stage::Starting, Stage::StartingAfterRefusal, Stage::Running];
            assert_eq!(
                stages.map(|stage| is_own_past(&claim("dir", "boot", 1), &holder, stage)),
                expected,
                "{case}"
            );
        }
    }
}
