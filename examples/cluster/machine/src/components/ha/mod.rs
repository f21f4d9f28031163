//! A highly available control plane on several machines.
//!
//! Each control plane node has a [membership record](crate::state::membership). With the embedded store it runs
//! all components as static pods, and the nodes' stores form one Raft group. With an external or a custom store it
//! runs them in process.
//!
//! | module | purpose |
//! |---|---|
//! | `promotion` | makes the first machine an HA member when a control plane join token is created |
//! | `shared_keys` | passes the cluster's keys to joining nodes in an encrypted Secret |
//! | `shared_store` | checks that an external or custom store is the cluster's |
//! | `etcd_members` | adds nodes to etcd as learners, and removes them |
//! | `member` | reads the local etcd member's list of members |
//! | `peers` | decides whether a node may safely continue without the others |
//! | `member_removal` | removes the etcd member of a deleted Node |
//! | `address_change` | moves a member to its machine's new address |

pub(crate) mod address_change;
mod etcd_members;
mod member;
pub(crate) mod member_removal;
pub(crate) mod peers;
mod promotion;
mod shared_keys;
pub(crate) mod shared_store;

use std::time::Duration;

use kube::api::DynamicObject;
use kube_cluster_compose::Failure;
use tokio::time::{Instant, sleep};

pub(crate) use etcd_members::EtcdMembershipClient;
pub(crate) use member::{EtcdMember, LocalMemberList};
pub(crate) use promotion::{await_promotion, check_static_pod_runtime, request_promotion};

/// The label that marks control plane Nodes.
pub(crate) const LABEL: &str = kube_cluster_compose::CONTROL_PLANE_LABEL;
/// The Lease in `kube-system` whose holder runs the controllers that upstream lacks.
pub(crate) const LEASE: &str = "cluster";

pub(crate) fn internal_ip(node: &DynamicObject) -> Option<std::net::IpAddr> {
    let mut addresses = node.data["status"]["addresses"].as_array()?.iter();
    addresses.find(|address| address["type"] == "InternalIP")?["address"].as_str()?.parse().ok()
}

/// Retries `attempt` for up to three minutes, then returns the last error.
pub(crate) async fn retry<T, F: Future<Output = Result<T, Failure>>>(
    attempt: impl Fn() -> F,
) -> Result<T, Failure> {
    retry_for(Duration::from_secs(180), attempt).await
}

pub(crate) async fn retry_for<T, F: Future<Output = Result<T, Failure>>>(
    timeout: Duration,
    attempt: impl Fn() -> F,
) -> Result<T, Failure> {
    let deadline = Instant::now() + timeout;
    loop {
        match attempt().await {
            Err(error) if Instant::now() < deadline => tracing::debug!(%error, "trying again"),
            done => return done,
        }
        sleep(Duration::from_millis(250)).await;
    }
}
