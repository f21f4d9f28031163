//! Decides which machine is a Node, by a compare-and-swap on one of its annotations.
//!
//! A cloned disk has every file of its original, so only liveness tells the two apart: a machine takes a claim from
//! another one only if nobody renews the Node's Lease.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use kube::api::{DynamicObject, Patch, PatchParams};
use kube::{Client, ResourceExt};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::data_dir::DataDirRecord;
use kube_ctrl_informer::next_poll;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::give_way;
use crate::components::ha::internal_ip;
use crate::components::health::observe::within;
use crate::host::local_node::LocalNode;
use crate::state::history::DataDirState;

const ANNOTATION: &str = "cluster.local/machine";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const STARTUP_INTERVAL: Duration = Duration::from_millis(250);
const LEASE_INTERVAL: Duration = Duration::from_secs(1);
const HELD_INTERVAL: Duration = Duration::from_secs(10);
/// The number of renewals that prove another kubelet. The first may be this machine's own last request.
const RENEWALS: usize = 2;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Claim {
    /// The data directory's ID, which a clone shares.
    data_dir: String,
    /// The kernel's boot ID and the network namespace, which no two running machines share.
    boot: String,
    address: IpAddr,
}

/// The traces of a machine on a Node.
#[derive(Clone, Debug, Default, PartialEq)]
struct Holder {
    claim: Option<Claim>,
    address: Option<IpAddr>,
}

impl Holder {
    fn of(node: &DynamicObject) -> Self {
        let claim: Option<Claim> =
            node.annotations().get(ANNOTATION).and_then(|it| serde_json::from_str(it).ok());
        Self { address: claim.as_ref().map(|claim| claim.address).or(internal_ip(node)), claim }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    Starting,
    /// The last start has given way to another machine.
    StartingAfterRefusal,
    Running,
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
    /// Also returns whether the machine may act as the Node.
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
        let Some(node) = within(REQUEST_TIMEOUT, async { Ok(nodes.get_opt(&self.node).await?) }).await?
        else {
            self.hold();
            return Ok(Outcome::Unregistered);
        };

        let holder = Holder::of(&node);
        let is_free =
            is_own_past(&self.own, &holder, self.stage) || self.superseded.as_ref() == Some(&holder);
        if !is_free && !is_silent(&node) && self.is_lease_renewed().await? {
            return Ok(Outcome::Taken(holder));
        }

        // An admission webhook or a full store may refuse the write, which must not keep the node down.
        let is_claimed = holder.claim.as_ref() == Some(&self.own);
        self.superseded = Some(holder);
        if !is_claimed {
            self.write(&node).await.inspect_err(|error| self.hold_unless_conflict(error))?;
        }

        self.superseded = None;
        self.hold();
        Ok(Outcome::Claimed)
    }

    async fn write(&self, node: &DynamicObject) -> Result<(), Failure> {
        let annotations = json!({ANNOTATION: serde_json::to_string(&self.own)?});
        let metadata = json!({"resourceVersion": node.resource_version(), "annotations": annotations});
        let patch = Patch::Merge(json!({"metadata": metadata}));

        let nodes = objects::all::<Node>(&self.client);
        let request = async { Ok(nodes.patch(&self.node, &PatchParams::default(), &patch).await?) };
        within(REQUEST_TIMEOUT, request).await.map(drop)
    }

    fn hold_unless_conflict(&mut self, error: &Failure) {
        if !matches!(error.downcast_ref(), Some(kube::Error::Api(status)) if status.code == 409) {
            self.hold();
        }
    }

    fn hold(&mut self) {
        if std::mem::replace(&mut self.stage, Stage::Running) == Stage::StartingAfterRefusal
            && let Err(error) = DataDirState::update(&self.dir, |state| state.refusal = None)
        {
            tracing::debug!(%error, "failed to forget the last refusal");
        }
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
        while renewals < RENEWALS && renewed.elapsed() < silence(&lease) {
            sleep(LEASE_INTERVAL).await;
            let Some(current) = self.lease().await? else { return Ok(false) };
            if current["renewTime"] != lease["renewTime"] {
                renewals += 1;
                renewed = Instant::now();
            }
            lease = current;
        }
        Ok(renewals >= RENEWALS)
    }

    /// Returns the Lease's `spec`.
    async fn lease(&self) -> Result<Option<Value>, Failure> {
        let leases = objects::namespaced::<Lease>(&self.client, "kube-node-lease");
        let lease = within(REQUEST_TIMEOUT, async { Ok(leases.get_opt(&self.node).await?) }).await?;
        Ok(lease.map(|mut lease| lease.data["spec"].take()))
    }
}

enum Outcome {
    Claimed,
    /// The kubelet may create the Node.
    Unregistered,
    Taken(Holder),
}

/// Whether the node controller has given up on the Node's kubelet.
fn is_silent(node: &DynamicObject) -> bool {
    let mut conditions = node.data["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "Unknown")
}

/// Returns the time in which a kubelet renews its Lease two and a half times.
fn silence(lease: &Value) -> Duration {
    Duration::from_secs(lease["leaseDurationSeconds"].as_u64().unwrap_or(40).clamp(8, 480)) * 5 / 8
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
