//! Lets pods through the firewall that the machine already has.
//!
//! A packet has to pass every base chain of its hook, so accepting it in a table of our own would not overrule another table's drop: the rules go
//! into the firewall itself. They name the interfaces and addresses of the pod network and nothing else. No port of the machine is opened to the outside, and
//! NetworkPolicies stay in force.
//!
//! | firewall | what is done |
//! |---|---|
//! | iptables ([and ip6tables](Firewall::with_ipv6)), legacy or over nftables: Docker, ufw | `INPUT -i`, `FORWARD -i`, `FORWARD -o` and `OUTPUT -o` accept, in chains that can drop; after the administrator's own rules, before the chain's end |
//! | firewalld | the interfaces join the zone `trusted`, at run time |
//! | any other nftables chain with `policy drop` | nothing: its owner would overwrite it; [`Finding::Blocked`] has the commands |
//!
//! Firewalls are reloaded and switched on later, so call [`Firewall::open`] again every few seconds. Where nothing has to change it changes nothing.

mod firewalld;
mod iptables;
mod program;
mod tables;

use std::fmt;

use ipnet::IpNet;
use kube_node_seam::Result;
use tokio::sync::Mutex;

use super::family::Family;
use tables::Tables;

/// The state of one firewall of the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Finding {
    /// It lets pods through.
    Open {
        /// The firewall, as `ufw`.
        firewall: String,
        /// The rules that do it, for a person.
        rules: String,
    },
    /// It may drop the packets of pods.
    Blocked {
        /// The firewall, or its chain.
        firewall: String,
        /// Whether [`Firewall::open`] knows how to open it.
        can_open: bool,
        /// Why nothing was done about it; empty if nothing was to be done.
        cause: String,
        /// Shell commands that let pods through.
        remedy: String,
    },
}

impl fmt::Display for Finding {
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

/// What is to be done about a firewall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Aim {
    Open,
    Inspect,
    Close,
}

/// The firewalls of the calling process's network namespace. Needs `CAP_NET_ADMIN`, and the firewall's own program on `PATH`.
#[derive(Debug)]
pub struct Firewall {
    prefix: String,
    ipv6: bool,
    pods: Vec<IpNet>,
    /// The last answer of `open` and the generation of nftables that it is good for.
    opened: Mutex<Option<(u32, Vec<Finding>)>>,
}

impl Firewall {
    /// For the interfaces whose names begin with `prefix`: `kube` for the built-in network.
    pub fn new(prefix: impl Into<String>) -> Self {
        Self { prefix: prefix.into(), ipv6: false, pods: Vec::new(), opened: Mutex::default() }
    }

    /// Opens and inspects IPv6's firewalls too. [`cleanup`](Self::cleanup) always covers them.
    #[must_use]
    pub fn with_ipv6(self) -> Self {
        Self { ipv6: true, ..self }
    }

    /// Also has iptables forward what a Service sends to a pod in these ranges, as a NodePort does whose pod is on another node.
    #[must_use]
    pub fn with_pod_cidrs(self, pods: Vec<IpNet>) -> Self {
        Self { pods, ..self }
    }

    fn families(&self, aim: Aim) -> impl Iterator<Item = Family> {
        Family::BOTH.into_iter().take(if self.ipv6 || aim == Aim::Close { 2 } else { 1 })
    }

    /// Adds the rules that are missing; one finding for each firewall, none on a machine without any.
    ///
    /// # Errors
    /// When nftables cannot be read. A firewall that refuses is a [`Finding::Blocked`].
    pub async fn open(&self) -> Result<Vec<Finding>> {
        let mut opened = self.opened.lock().await;
        let generation = tables::generation()?;
        // Legacy iptables has no generation.
        if let Some((_, findings)) = opened.as_ref().filter(|(known, _)| *known == generation)
            && !self.families(Aim::Open).any(iptables::has_legacy)
        {
            return Ok(findings.clone());
        }
        let findings = self.visit(Aim::Open).await?;
        let failed =
            |finding: &Finding| matches!(finding, Finding::Blocked { cause, .. } if !cause.is_empty());
        *opened = (!findings.iter().any(failed)).then(|| (generation, findings.clone()));
        Ok(findings)
    }

    /// The findings, without changing anything.
    ///
    /// # Errors
    /// When nftables cannot be read.
    pub async fn inspect(&self) -> Result<Vec<Finding>> {
        self.visit(Aim::Inspect).await
    }

    /// Removes the rules, also those of an earlier process.
    ///
    /// # Errors
    /// When nftables cannot be read, or a firewall keeps a rule.
    pub async fn cleanup(&self) -> Result<()> {
        *self.opened.lock().await = None;
        self.visit(Aim::Close).await?.into_iter().try_for_each(|finding| match finding {
            Finding::Blocked { firewall, cause, .. } if !cause.is_empty() => {
                Err(kube_node_seam::Error::Failed(format!(
                    "remove the pod network's rules from {firewall}: {cause}"
                )))
            }
            _ => Ok(()),
        })
    }

    async fn visit(&self, aim: Aim) -> Result<Vec<Finding>> {
        let (tables, mut findings) = (Tables::read(&self.prefix)?, Vec::new());
        for family in self.families(aim) {
            let pods = family.ranges(&self.pods);
            for variant in iptables::variants(family, tables.iptables.contains(&family)).collect::<Vec<_>>() {
                findings.extend(iptables::visit(variant, &self.prefix, &pods, aim).await);
            }
        }
        if let Some(has_interfaces) = tables.firewalld {
            findings.push(firewalld::visit(&self.prefix, has_interfaces, aim).await);
        }
        findings.extend(
            tables
                .dropping
                .iter()
                .filter(|chain| self.ipv6 || !chain.is_ipv6())
                .map(|chain| chain.finding(&self.prefix)),
        );
        Ok(findings)
    }
}
