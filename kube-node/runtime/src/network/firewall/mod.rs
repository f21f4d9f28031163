//! Allows pod traffic through the host's existing firewall.
//!
//! A packet must pass every base chain of its hook, so an accept in a separate table cannot override another
//! table's drop; the rules have to go into the host firewall itself. They match only the pod network's
//! interfaces and addresses. No host port is opened to the outside, and NetworkPolicies stay in force.
//!
//! | firewall | action |
//! |---|---|
//! | iptables ([and ip6tables](Firewall::with_ipv6)), legacy or nft, as used by Docker and ufw | adds `INPUT -i`, `FORWARD -i`, `FORWARD -o` and `OUTPUT -o` accept rules to chains that can drop, after the administrator's rules and before the final drop |
//! | firewalld | adds the pod interfaces to the `trusted` zone in the runtime configuration |
//! | any other nftables chain with `policy drop` | none, because its owner would overwrite the change; [`FirewallState::Blocked`] lists the commands to run |
//!
//! A firewall can be reloaded or enabled at any time, so call [`Firewall::open`] every few seconds. It
//! changes nothing if the rules are already in place.

mod command;
mod firewalld;
mod iptables;
mod tables;

use std::fmt;

use ipnet::IpNet;
use kube_node_seam::Result;
use tokio::sync::Mutex;

use super::family::IpFamily;
use tables::DetectedFirewalls;
pub(super) use tables::has_firewalld;

/// The state of one host firewall with respect to pod traffic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FirewallState {
    /// The firewall allows pod traffic.
    Open {
        /// The firewall's name, such as `ufw`.
        firewall: String,
        /// A human-readable description of the rules that allow the traffic.
        rules: String,
    },
    /// The firewall may drop pod traffic.
    Blocked {
        /// The name of the firewall or of its nftables chain.
        firewall: String,
        /// Whether [`Firewall::open`] supports this firewall.
        can_open: bool,
        /// The reason that updating the firewall failed, or empty if no update was attempted.
        cause: String,
        /// The shell commands that would allow pod traffic.
        remedy: String,
    },
}

#[doc(hidden)]
#[deprecated(note = "renamed to `FirewallState`")]
pub use self::FirewallState as Finding;

impl fmt::Display for FirewallState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Open { firewall, rules } => write!(f, "{firewall}: {rules}"),
            Self::Blocked { firewall, cause, remedy, .. } => {
                let cause = if cause.is_empty() { String::new() } else { format!(" ({cause})") };
                write!(f, "{firewall} may drop the traffic of pods{cause}; to allow it: {remedy}")
            }
        }
    }
}

/// The operation to perform on a host firewall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FirewallAction {
    Open,
    Inspect,
    Close,
}

/// The host firewalls in this process's network namespace. Requires `CAP_NET_ADMIN` and each firewall's CLI
/// on `PATH`.
///
/// # Example
/// ```no_run
/// use kube_node_runtime::network::firewall::Firewall;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let firewall = Firewall::new("kube").with_pod_cidrs(vec!["10.244.0.0/16".parse()?]);
/// for state in firewall.open().await? {
///     println!("{state}");
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Firewall {
    prefix: String,
    ipv6: bool,
    pods: Vec<IpNet>,
    /// The cached result of `open`, with the nftables generation it is valid for.
    cached_findings: Mutex<Option<(u32, Vec<FirewallState>)>>,
}

impl Firewall {
    /// Creates a manager for the interfaces whose names start with `prefix`, which is `kube` for the built-in
    /// network.
    pub fn new(prefix: impl Into<String>) -> Self {
        Self { prefix: prefix.into(), ipv6: false, pods: Vec::new(), cached_findings: Mutex::default() }
    }

    /// Makes the manager also allow and inspect pod traffic in the IPv6 firewalls. [`cleanup`](Self::cleanup)
    /// always covers them.
    #[must_use]
    pub fn with_ipv6(self) -> Self {
        Self { ipv6: true, ..self }
    }

    /// Also makes iptables forward Service traffic to pods in these CIDRs, as a NodePort needs when its pod
    /// is on another node.
    #[must_use]
    pub fn with_pod_cidrs(self, pods: Vec<IpNet>) -> Self {
        Self { pods, ..self }
    }

    fn families(&self, action: FirewallAction) -> impl Iterator<Item = IpFamily> {
        IpFamily::BOTH.into_iter().take(if self.ipv6 || action == FirewallAction::Close { 2 } else { 1 })
    }

    /// Adds any missing rules that allow pod traffic, and returns the resulting state of each firewall that
    /// the host has.
    ///
    /// # Errors
    /// Fails if nftables cannot be read. A firewall that rejects the change is reported as [`FirewallState::Blocked`].
    pub async fn open(&self) -> Result<Vec<FirewallState>> {
        let mut cached = self.cached_findings.lock().await;
        let generation = tables::generation()?;
        // Legacy iptables has no ruleset generation counter, so the cached firewall state cannot be used with it.
        if let Some((_, findings)) =
            cached.as_ref().filter(|(cached_generation, _)| *cached_generation == generation)
            && !self.families(FirewallAction::Open).any(iptables::has_legacy)
        {
            return Ok(findings.clone());
        }
        let findings = self.reconcile(FirewallAction::Open).await?;
        let failed = |finding: &FirewallState| matches!(finding, FirewallState::Blocked { cause, .. } if !cause.is_empty());
        *cached = (!findings.iter().any(failed)).then(|| (generation, findings.clone()));
        Ok(findings)
    }

    /// Reports the state of each firewall without changing anything.
    ///
    /// # Errors
    /// Fails if nftables cannot be read.
    pub async fn inspect(&self) -> Result<Vec<FirewallState>> {
        self.reconcile(FirewallAction::Inspect).await
    }

    /// Removes the pod network's rules, including those added by an earlier process.
    ///
    /// # Errors
    /// Fails if nftables cannot be read or a rule cannot be removed.
    pub async fn cleanup(&self) -> Result<()> {
        *self.cached_findings.lock().await = None;
        self.reconcile(FirewallAction::Close).await?.into_iter().try_for_each(|finding| match finding {
            FirewallState::Blocked { firewall, cause, .. } if !cause.is_empty() => {
                Err(kube_node_seam::Error::Failed(format!(
                    "remove the pod network's rules from {firewall}: {cause}"
                )))
            }
            _ => Ok(()),
        })
    }

    async fn reconcile(&self, action: FirewallAction) -> Result<Vec<FirewallState>> {
        let tables = DetectedFirewalls::read(&self.prefix)?;
        let mut findings = Vec::new();
        for family in self.families(action) {
            let pods = family.filter_cidrs(&self.pods);
            for variant in iptables::variants(family, tables.iptables.contains(&family)).collect::<Vec<_>>() {
                findings.extend(iptables::reconcile(variant, &self.prefix, &pods, action).await);
            }
        }
        if let Some(has_interfaces) = tables.firewalld {
            findings.push(firewalld::reconcile(&self.prefix, has_interfaces, action).await);
        }
        findings.extend(
            tables
                .drop_chains
                .iter()
                .filter(|chain| self.ipv6 || !chain.is_ipv6())
                .map(|chain| chain.finding(&self.prefix)),
        );
        Ok(findings)
    }
}
