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

use std::net::IpAddr;
use std::time::Duration;

use backon::{ConstantBuilder, Retryable};
use kube::api::DynamicObject;
use kube_cluster_compose::Failure;
use tokio::time::Instant;

pub(crate) use etcd_members::EtcdMembershipClient;
pub(crate) use member::{EtcdMember, LocalMemberList};
pub(crate) use promotion::{await_promotion, check_static_pod_runtime, request_promotion};

/// The label that marks control plane Nodes.
pub(crate) const LABEL: &str = kube_cluster_compose::CONTROL_PLANE_LABEL;
/// The Lease in `kube-system` whose holder runs the controllers that upstream lacks.
pub(crate) const LEASE: &str = "cluster";

const RETRY_TIMEOUT: Duration = Duration::from_mins(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Returns the first `InternalIP` in a Node's status.
pub(crate) fn internal_ip(node: &DynamicObject) -> Option<IpAddr> {
    let addresses = node.data["status"]["addresses"].as_array()?;
    let internal = addresses.iter().find(|address| address["type"] == "InternalIP")?;
    internal["address"].as_str()?.parse().ok()
}

/// Retries `attempt` for up to three minutes, then returns the last error.
pub(crate) async fn retry<T, F: Future<Output = Result<T, Failure>>>(
    attempt: impl Fn() -> F,
) -> Result<T, Failure> {
    retry_for(RETRY_TIMEOUT, attempt).await
}

/// Retries `attempt` until `timeout` has passed, then returns the last error. An attempt is never interrupted.
pub(crate) async fn retry_for<T, F: Future<Output = Result<T, Failure>>>(
    timeout: Duration,
    attempt: impl Fn() -> F,
) -> Result<T, Failure> {
    // A deadline, unlike a number of retries, also counts the time that the attempts take.
    let deadline = Instant::now() + timeout;
    attempt
        .retry(ConstantBuilder::new().with_delay(RETRY_INTERVAL).without_max_times())
        .when(|_| Instant::now() < deadline)
        .notify(|error, _| tracing::debug!(%error, "trying again"))
        .await
}
