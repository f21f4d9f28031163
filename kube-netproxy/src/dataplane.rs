//! The interface between compiled rules and the backends that program them.

use std::fmt::Debug;

use async_trait::async_trait;
use ipnet::IpNet;

use crate::ruleset::PolicyRules;
use crate::{Error, Result, Ruleset};

/// Statistics of one dataplane sync.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SyncStats {
    /// Whether this was a full rebuild rather than an incremental update.
    pub rebuilt: bool,
    /// The number of dataplane entries, such as nftables map elements, that the sync added.
    pub added: usize,
    /// The number of dataplane entries, such as nftables map elements, that the sync removed.
    pub removed: usize,
}

/// A backend that programs compiled rules, the counterpart of a kube-proxy mode.
///
/// # Contract
/// - [`apply`](Dataplane::apply) makes the dataplane match the ruleset: anything not in the ruleset is removed, even if
///   an earlier process created it. The implementation remembers what it applied and changes only the difference
///   ([`Ruleset::changes_since`] computes it cheaply).
/// - A sync is atomic: new connections see the state before or the state after, nothing in between.
///   Connections to endpoints that are in both states are not disturbed.
/// - A sync is idempotent: applying the same ruleset twice changes nothing the second time.
/// - After an error the state is either unchanged or unknown; the next call repairs it with a full rebuild.
/// - A sync is cancel safe: if the future is dropped, all or none of the change happens, and the next call
///   repairs the state.
/// - Calls do not overlap: an implementation serialises them.
/// - Where the implementation supports it, rules stay in force when the dataplane is dropped, since a proxy
///   restart must not interrupt traffic. [`cleanup`](Dataplane::cleanup) removes all of them.
///
/// # Example
/// A lookup table for a proxy in the same process. For brevity, every change rebuilds it.
///
/// ```
/// use kube_netproxy::{Config, Dataplane, Frontend, FrontendKey, Result, Ruleset, SyncStats, compile};
/// # use std::{collections::BTreeMap, sync::Arc};
/// # use tokio::sync::Mutex;
///
/// #[derive(Debug, Default)]
/// struct Table(Mutex<BTreeMap<FrontendKey, Arc<Frontend>>>);
///
/// #[kube_netproxy::async_trait]
/// impl Dataplane for Table {
///     async fn apply(&self, ruleset: &Ruleset) -> Result<SyncStats> {
///         let desired = BTreeMap::from_iter(ruleset.frontends().map(|(key, rule)| (*key, rule.clone())));
///         let mut table = self.0.lock().await;
///         if *table == desired {
///             return Ok(SyncStats::default());
///         }
///
///         let stats = SyncStats { rebuilt: true, added: desired.len(), removed: table.len() };
///         *table = desired;
///         Ok(stats)
///     }
///
///     async fn cleanup(&self) -> Result<()> {
///         self.0.lock().await.clear();
///         Ok(())
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let service = serde_json::from_str(
///     r#"{"metadata": {"name": "web", "namespace": "shop"},
///         "spec": {"clusterIP": "10.96.0.10", "ports": [{"port": 80}]}}"#,
/// )?;
/// let ruleset = compile([&service], [], &Config::default());
///
/// let table = Table::default();
/// assert_eq!(table.apply(&ruleset).await?.added, 1);
/// assert_eq!(table.apply(&ruleset).await?.added, 0);
/// # Ok(())
/// # }
/// ```
#[doc(alias = "Proxier")]
#[async_trait]
pub trait Dataplane: Debug + Send + Sync {
    /// Keeps Service traffic from leaving this node until the Services are known; called before the first
    /// [`apply`](Dataplane::apply). Rules left by an earlier process stay in force. The default does nothing.
    ///
    /// # Errors
    /// Fails like [`apply`](Dataplane::apply).
    async fn prepare(&self) -> Result<()> {
        Ok(())
    }

    /// Replaces the Service CIDRs: traffic to them that matches no Service never leaves this node. Takes effect with
    /// the next [`prepare`](Dataplane::prepare) or [`apply`](Dataplane::apply). The default does nothing.
    ///
    /// # Errors
    /// Fails like [`apply`](Dataplane::apply).
    async fn guard(&self, ranges: &[IpNet]) -> Result<()> {
        let _ = ranges;
        Ok(())
    }

    /// Syncs the dataplane to `ruleset`.
    ///
    /// # Errors
    /// [`Error::Denied`] and [`Error::Unsupported`] are permanent; all others may be retried.
    #[doc(alias = "syncProxyRules")]
    async fn apply(&self, ruleset: &Ruleset) -> Result<SyncStats>;

    /// Whether the dataplane enforces `loadBalancerSourceRanges` (see [`Ruleset::guarded`]). If not, all
    /// traffic to a load balancer IP with source ranges is dropped. Default: false.
    fn honours_sources(&self) -> bool {
        false
    }

    /// Whether the dataplane enforces `PolicyRules::egress_to_node`. If not, pods can reach their node
    /// regardless of egress policies. Default: false.
    fn honours_egress_to_node(&self) -> bool {
        false
    }

    /// Whether the dataplane enforces `PolicyRules::ingress_proxy`. If not, policies treat the built-in ingress proxy
    /// as its node. Default: false.
    fn honours_ingress_proxy(&self) -> bool {
        false
    }

    /// The dataplane's own bound on [`Config::namespace_entries`](crate::Config::namespace_entries). Default: none.
    fn max_namespace_entries(&self) -> usize {
        usize::MAX
    }

    /// The bound on [`namespace_rules`](crate::policy::EnforcerConfig::namespace_rules) with which the enforcer retries
    /// when [`apply_policies`](Self::apply_policies) fails with `EMSGSIZE`. It is halved on each further such failure.
    /// Default: none.
    fn max_namespace_rules(&self) -> usize {
        usize::MAX
    }

    /// Atomically replaces the network policy rules with `rules`. Established connections are not affected,
    /// except for the ingress proxy's.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if `rules` restrict traffic and the dataplane cannot enforce that, which is the default;
    /// otherwise as for [`apply`](Dataplane::apply).
    async fn apply_policies(&self, rules: &PolicyRules) -> Result<SyncStats> {
        match rules.is_empty() {
            true => Ok(SyncStats::default()),
            false => Err(Error::Unsupported { what: "network policies" }),
        }
    }

    /// Waits until the applied rules are modified externally. The next [`apply`](Dataplane::apply) or
    /// [`apply_policies`](Dataplane::apply_policies) then restores them, even if its input is unchanged. Cancel safe.
    /// The default never completes.
    async fn disturbed(&self) {
        std::future::pending().await
    }

    /// Removes all rules of this dataplane, including those left by an earlier process.
    ///
    /// # Errors
    /// Fails like [`apply`](Dataplane::apply). Having nothing to remove is not an error.
    async fn cleanup(&self) -> Result<()>;
}
