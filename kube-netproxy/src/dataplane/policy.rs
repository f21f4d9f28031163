//! The interface between compiled NetworkPolicies and the backends that enforce them.

use std::fmt::Debug;

use async_trait::async_trait;

use crate::ruleset::PolicyRules;
use crate::{Result, SyncStats};

/// A backend that enforces NetworkPolicies on one node.
///
/// # Contract
/// - [`apply_policies`](Self::apply_policies) replaces all rules, including those of an earlier process. Empty rules
///   remove everything.
/// - A sync is atomic, idempotent and cancel safe, as that of a [`Dataplane`](crate::Dataplane) is.
/// - Every part of [`PolicyRules`] is enforced. In particular, `egress` also applies to a pod's traffic to its own node.
/// - If the dataplane cannot enforce all rules of a pod, it allows that pod no more than it must, enforces the rules of
///   the others, and returns [`Error::UnsupportedPolicies`](crate::Error::UnsupportedPolicies).
/// - Established connections are not affected, except for the ingress proxy's.
/// - Where the implementation supports it, rules stay in force when the dataplane is dropped.
///
/// # Example
/// A filter for connections that pass through this process.
///
/// ```
/// use kube_netproxy::policy::{PolicyDataplane, PolicyRules};
/// use kube_netproxy::{Result, SyncStats};
/// use tokio::sync::Mutex;
///
/// /// Ask `PolicyRules::allows` before each connection.
/// #[derive(Debug, Default)]
/// struct Filter(Mutex<PolicyRules>);
///
/// #[kube_netproxy::async_trait]
/// impl PolicyDataplane for Filter {
///     async fn apply_policies(&self, rules: &PolicyRules) -> Result<SyncStats> {
///         let mut current = self.0.lock().await;
///         if *current == *rules {
///             return Ok(SyncStats::default());
///         }
///
///         let removed = usize::from(!current.is_empty());
///         *current = rules.clone();
///         Ok(SyncStats { rebuilt: true, added: usize::from(!rules.is_empty()), removed })
///     }
/// }
/// ```
#[async_trait]
pub trait PolicyDataplane: Debug + Send + Sync {
    /// Syncs the dataplane to `rules`.
    ///
    /// # Errors
    /// - [`Error::UnsupportedPolicies`](crate::Error::UnsupportedPolicies) completes the sync. The
    ///   [`PodStartGate`](crate::policy::PodStartGate) refuses those pods, and their policies get an Event. Every call reports
    ///   all such pods.
    /// - [`Error::Denied`](crate::Error::Denied) and [`Error::Unsupported`](crate::Error::Unsupported) stop the
    ///   [`Enforcer`](crate::policy::Enforcer), after which the gate refuses every pod.
    /// - All others are retried, while new pods wait.
    async fn apply_policies(&self, rules: &PolicyRules) -> Result<SyncStats>;

    /// Waits until something else has modified the applied rules. The next [`apply_policies`](Self::apply_policies)
    /// then restores them, even if they are unchanged. Cancel safe. The default never completes.
    async fn policies_modified(&self) {
        std::future::pending().await
    }

    /// The bound on [`namespace_rules`](crate::policy::EnforcerConfig::namespace_rules) with which the enforcer retries when
    /// [`apply_policies`](Self::apply_policies) fails with `EMSGSIZE`. It is halved on each further such failure.
    /// Default: none.
    fn max_namespace_rules(&self) -> usize {
        usize::MAX
    }
}
