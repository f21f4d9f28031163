//! The seam between compiled rules and what carries them out.

use std::fmt::Debug;

use async_trait::async_trait;
use ipnet::IpNet;

use crate::policy::PolicyRules;
use crate::{Error, Result, Ruleset};

/// What an application cost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Applied {
    /// Whether everything was built anew instead of the difference being applied.
    pub rebuilt: bool,
    /// Entries added.
    pub added: usize,
    /// Entries removed.
    pub removed: usize,
}

/// Carries out compiled rules.
///
/// # Contract
/// - [`apply`](Dataplane::apply) makes the dataplane equal to the ruleset: what the ruleset does not hold is gone afterwards,
///   also when it came from an earlier process. The implementation remembers what it applied and changes the difference
///   only ([`Ruleset::changes_since`] tells it cheaply).
/// - It is atomic: new connections see the state before or the state after, nothing between. Connections to endpoints that
///   both states hold are not disturbed.
/// - It is idempotent: applying the same ruleset twice changes nothing the second time.
/// - After an error the state is the one before, or nothing is known about it; the next call puts it right by rebuilding.
/// - Dropping the returned future is safe: either nothing or everything of it happens, and the next call puts it right.
/// - Calls do not overlap: an implementation serialises them.
/// - Rules stay in force when the value is dropped, as a proxy that restarts must not interrupt traffic, if the
///   implementation can do that at all; [`cleanup`](Dataplane::cleanup) removes every trace.
#[async_trait]
pub trait Dataplane: Debug + Send + Sync {
    /// Keeps traffic to services on this machine for as long as nobody knows the services; called before the first
    /// [`apply`](Dataplane::apply). What an earlier process left in force stays so. Default: nothing.
    ///
    /// # Errors
    /// As for [`apply`](Dataplane::apply).
    async fn prepare(&self) -> Result<()> {
        Ok(())
    }

    /// Takes note of the address ranges of cluster IPs, in place of those that it knew: traffic to them that no service takes stays on this
    /// machine. In force with the next [`prepare`](Dataplane::prepare) or [`apply`](Dataplane::apply). Default: nothing.
    ///
    /// # Errors
    /// As for [`apply`](Dataplane::apply).
    async fn guard(&self, ranges: &[IpNet]) -> Result<()> {
        let _ = ranges;
        Ok(())
    }

    /// Makes the dataplane equal to `ruleset`.
    ///
    /// # Errors
    /// [`Error::Denied`] and [`Error::Unsupported`] do not heal by trying again, all others may.
    async fn apply(&self, ruleset: &Ruleset) -> Result<Applied>;

    /// Whether it heeds [`Ruleset::guarded`]. One that does not drops everything to such addresses, as the frontends say that it finds there.
    /// Default: no.
    fn honours_sources(&self) -> bool {
        false
    }

    /// Whether it heeds `PolicyRules::egress_to_node`. With one that does not, pods reach their node whatever policies say. Default: no.
    fn honours_egress_to_node(&self) -> bool {
        false
    }

    /// Makes network policies as in `rules`, in one step: what they do not hold is gone afterwards. Connections that exist live on.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if it cannot hold anybody back and would have to, which is the default; others as for
    /// [`apply`](Dataplane::apply).
    async fn apply_policies(&self, rules: &PolicyRules) -> Result<Applied> {
        match rules.is_empty() {
            true => Ok(Applied::default()),
            false => Err(Error::Unsupported { what: "network policies" }),
        }
    }

    /// Waits until somebody else has changed what was applied; the next [`apply`](Dataplane::apply), or
    /// [`apply_policies`](Dataplane::apply_policies), then puts it right, also with what was applied last. Dropping the returned future loses nothing. Default: waits for ever.
    async fn disturbed(&self) {
        std::future::pending().await
    }

    /// Removes everything that this dataplane, also an earlier process's, left behind.
    ///
    /// # Errors
    /// As for [`apply`](Dataplane::apply). That there is nothing to remove is not an error.
    async fn cleanup(&self) -> Result<()>;
}
