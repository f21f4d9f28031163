//! The interface between compiled Service rules and the backends that program them.

mod policy;

use std::fmt::Debug;
use std::sync::Arc;

use async_trait::async_trait;
use ipnet::IpNet;

use crate::{Result, Ruleset};

pub use policy::PolicyDataplane;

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

/// A backend that programs the rules of Services, the counterpart of a kube-proxy mode. NetworkPolicies go to a
/// [`PolicyDataplane`].
///
/// # Contract
/// - [`apply`](Dataplane::apply) makes the dataplane match the ruleset: anything not in the ruleset is removed, even if
///   an earlier process created it. The implementation remembers what it applied and changes only the difference
///   ([`Ruleset::changed_frontends`] computes it cheaply).
/// - A sync is atomic: new connections see the state before or the state after, nothing in between.
///   Connections to endpoints that are in both states are not disturbed.
/// - A sync is idempotent: applying the same ruleset twice changes nothing the second time.
/// - A frontend that the dataplane cannot serve as it is, such as one for SCTP, is not served at all. The others are,
///   and the sync returns [`Error::UnsupportedFrontends`](crate::Error::UnsupportedFrontends).
/// - A frontend with source ranges drops all traffic, unless the dataplane enforces its
///   [`Ruleset::source_range_filter`]. If it does not, it reports the frontend as unsupported.
/// - After any other error the state is either unchanged or unknown; the next call repairs it with a full rebuild.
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
    /// Syncs the dataplane to `ruleset`.
    ///
    /// # Errors
    /// - [`Error::UnsupportedFrontends`](crate::Error::UnsupportedFrontends) completes the sync, and the
    ///   [`Proxy`](crate::Proxy) gives those Services an Event. A frontend is reported whenever it is new or has changed.
    /// - [`Error::Denied`](crate::Error::Denied) and [`Error::Unsupported`](crate::Error::Unsupported) say that the
    ///   dataplane cannot work on this host at all, and stop the proxy.
    /// - All others are retried.
    #[doc(alias = "syncProxyRules")]
    async fn apply(&self, ruleset: &Ruleset) -> Result<SyncStats>;

    /// Removes all rules of this dataplane, including those left by an earlier process.
    ///
    /// # Errors
    /// Fails like [`apply`](Dataplane::apply). Having nothing to remove is not an error.
    async fn cleanup(&self) -> Result<()>;

    /// Waits until something else has modified the applied rules. The next [`apply`](Dataplane::apply) then restores
    /// them, even if the ruleset is unchanged. Cancel safe. The default never completes.
    async fn modified(&self) {
        std::future::pending().await
    }

    /// Keeps traffic to `service_cidrs` from leaving this node until the first [`apply`](Dataplane::apply). Unlike an
    /// empty ruleset, it leaves the rules of an earlier process in force. The default does nothing.
    ///
    /// # Errors
    /// Fails like [`apply`](Dataplane::apply).
    async fn prepare(&self, service_cidrs: &[IpNet]) -> Result<()> {
        let _ = service_cidrs;
        Ok(())
    }

    /// The dataplane's own bound on [`Config::namespace_entries`](crate::Config::namespace_entries). Default: none.
    fn max_namespace_entries(&self) -> usize {
        usize::MAX
    }

    /// Returns `Some(self)` if this dataplane also enforces NetworkPolicies. Default: it does not.
    fn policies(self: Arc<Self>) -> Option<Arc<dyn PolicyDataplane>> {
        None
    }
}
