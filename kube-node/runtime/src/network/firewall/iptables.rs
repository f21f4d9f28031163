//! Manages the pod network's rules in the iptables `filter` table, which Docker and ufw also use.

#[cfg(test)]
mod tests;

use std::io;

use super::{FirewallAction, FirewallConfig, FirewallState, command};
use crate::network::family::IpFamily;

/// The comment that identifies the pod network's rules.
const COMMENT: &str = "-m comment --comment kube-pods";
/// The start of a rule that earlier releases added, the only one without the pods' interfaces.
const FORMER_DNAT_RULE: &str = "FORWARD -m conntrack --ctstate DNAT --ctreplsrc";
const CHAINS: [&str; 3] = ["INPUT", "FORWARD", "OUTPUT"];

/// Returns whether legacy iptables has a `filter` table in this network namespace.
pub(super) fn has_legacy(family: IpFamily) -> bool {
    let name = if family == IpFamily::V4 { "ip_tables_names" } else { "ip6_tables_names" };
    let tables = std::fs::read_to_string(format!("/proc/thread-self/net/{name}"));
    tables.is_ok_and(|tables| tables.lines().any(|table| table == "filter"))
}

/// Returns the iptables binaries whose `filter` table exists. Running any other variant would create its table.
pub(super) fn variants(family: IpFamily, has_nft: bool) -> Vec<Variant> {
    let mut used = Vec::new();
    if has_nft {
        used.push(Variant::find(family, "nft"));
    }
    if has_legacy(family) {
        used.push(Variant::find(family, "legacy"));
    }
    used
}

/// The iptables binary for one IP family and one kernel backend.
pub(super) struct Variant {
    family: IpFamily,
    /// The binary's name, such as `ip6tables-nft`.
    program: String,
}

impl Variant {
    fn find(family: IpFamily, backend: &str) -> Self {
        let plain = plain_name(family);
        let specific = format!("{plain}-{backend}");

        // A host with one variant may have it only under the plain name.
        let program = if command::find(&specific).is_some() { specific } else { plain.to_owned() };
        Self { family, program }
    }
}

/// Returns the name of the binary that uses the host's default backend.
fn plain_name(family: IpFamily) -> &'static str {
    match family {
        IpFamily::V4 => "iptables",
        IpFamily::V6 => "ip6tables",
    }
}

/// The `filter` table of one iptables variant.
pub(super) struct Iptables {
    variant: Variant,
    /// The output of `iptables -S`, or why there is none.
    listing: io::Result<String>,
}

impl Iptables {
    pub(super) async fn read(variant: Variant) -> Self {
        let listing = command::run(&variant.program, &["-w", "-S"], "").await;
        Self { variant, listing }
    }

    /// Returns whether the table drops by default, or may do so.
    pub(super) fn can_drop(&self) -> bool {
        let Ok(listing) = &self.listing else { return true };
        !IptablesFilterTable::parse(listing).dropping_chains().is_empty()
    }

    /// Performs `action`, and returns the table's state. Returns `None` if no chain drops by default, or if the
    /// pod network's rules have been removed.
    pub(super) async fn reconcile(
        &self,
        config: &FirewallConfig,
        action: FirewallAction,
    ) -> Option<FirewallState> {
        let plain = plain_name(self.variant.family);
        let table = match &self.listing {
            Ok(listing) => IptablesFilterTable::parse(listing),
            // If the iptables binary cannot run, the pod network's rules cannot have been added, so there is
            // nothing to remove.
            Err(_) if action == FirewallAction::Close => return None,
            Err(cause) => return Some(self.blocked(config, plain, cause.to_string(), &CHAINS)),
        };

        let name = if self.variant.family == IpFamily::V4 { table.owner() } else { plain };
        let chains = table.dropping_chains();
        let changes = table.changes(config, action);
        if action != FirewallAction::Inspect && !changes.is_empty() {
            let input = format!("*filter\n{}\nCOMMIT\n", changes.join("\n"));
            let restore = format!("{}-restore", self.variant.program);
            if let Err(cause) = command::run(&restore, &["-w", "--noflush"], &input).await {
                return Some(self.blocked(config, name, cause.to_string(), &chains));
            }
        }

        if chains.is_empty() || action == FirewallAction::Close {
            return None;
        }
        if action == FirewallAction::Inspect && !chains.iter().all(|chain| table.is_open(config, chain)) {
            return Some(self.blocked(config, name, String::new(), &chains));
        }
        let rules = format!("accepts the cluster's traffic in {}", chains.join(", "));
        Some(FirewallState::Open { firewall: name.to_owned(), rules })
    }

    /// Returns the blocked state, with the commands that would open `chains`.
    fn blocked(&self, config: &FirewallConfig, name: &str, cause: String, chains: &[&str]) -> FirewallState {
        let program = plain_name(self.variant.family);
        let mut commands = Vec::new();
        for chain in chains {
            commands.push(format!("{program} -I {chain} {} -j ACCEPT", condition(config, chain)));
        }
        FirewallState::Blocked {
            firewall: name.to_owned(),
            can_open: true,
            cause,
            remedy: commands.join("; "),
        }
    }
}

/// Returns the match for the packets that a chain has to accept.
fn condition(config: &FirewallConfig, chain: &str) -> String {
    match chain {
        "OUTPUT" => format!("-o {}+", config.interface_prefix),
        _ => format!("-m mark --mark {0:#x}/{0:#x}", config.mark()),
    }
}

/// Returns the pod network's rules for a chain that drops by default.
///
/// One rule would do, but the last release removes only rules that name the pods' interfaces, as it must after a
/// rollback.
fn own_rules(config: &FirewallConfig, chain: &str) -> Vec<String> {
    let accept = format!("{} {COMMENT} -j ACCEPT", condition(config, chain));
    let prefix = &config.interface_prefix;
    match chain {
        "OUTPUT" => vec![format!("{chain} {accept}")],
        _ => vec![format!("{chain} -i {prefix}+ {accept}"), format!("{chain} ! -i {prefix}+ {accept}")],
    }
}

/// The lines of `iptables -S` output.
struct IptablesFilterTable<'a>(Vec<&'a str>);

impl<'a> IptablesFilterTable<'a> {
    fn parse(listing: &'a str) -> Self {
        Self(listing.lines().map(str::trim).collect())
    }

    /// Returns the program that a user would know the table from.
    fn owner(&self) -> &'static str {
        if self.has_rule_with("-j ufw-") {
            "ufw"
        } else if self.has_rule_with("-j DOCKER") {
            "Docker's iptables rules"
        } else {
            "iptables"
        }
    }

    fn has_rule_with(&self, text: &str) -> bool {
        self.0.iter().any(|line| line.starts_with("-A") && line.contains(text))
    }

    /// Returns a chain's rules without the `-A` prefix.
    fn rules(&self, chain: &str) -> Vec<&'a str> {
        let all = self.0.iter().filter_map(|line| line.strip_prefix("-A "));
        all.filter(|rule| rule.split(' ').next() == Some(chain)).collect()
    }

    /// Returns whether the chain drops packets that no rule accepts.
    fn can_drop(&self, chain: &str) -> bool {
        self.0.contains(&format!("-P {chain} DROP").as_str())
            || self
                .rules(chain)
                .iter()
                .any(|rule| matches!(unconditional_target(rule), Some("DROP" | "REJECT")))
    }

    fn dropping_chains(&self) -> Vec<&'static str> {
        CHAINS.into_iter().filter(|chain| self.can_drop(chain)).collect()
    }

    /// Returns whether a chain accepts the cluster's traffic, or even all that passes the pods' interfaces.
    fn is_open(&self, config: &FirewallConfig, chain: &str) -> bool {
        if self.accepts(chain, &condition(config, chain)) {
            return true;
        }
        let prefix = &config.interface_prefix;
        self.accepts(chain, &format!("-i {prefix}+"))
            && (chain == "INPUT" || self.accepts(chain, &format!("-o {prefix}+")))
    }

    /// Returns whether an accept rule with this condition exists in any chain for that direction, since ufw keeps
    /// user rules in `ufw-user-input`.
    fn accepts(&self, chain: &str, condition: &str) -> bool {
        let condition = format!(" {condition} ");
        self.0.iter().any(|line| {
            line.contains(&condition) && line.ends_with("-j ACCEPT") && line.to_uppercase().contains(chain)
        })
    }

    /// Returns the `iptables-restore` lines that insert, reposition or delete the pod network's rules.
    fn changes(&self, config: &FirewallConfig, action: FirewallAction) -> Vec<String> {
        let mut changes = Vec::new();
        for chain in CHAINS {
            let present = self.rules(chain);
            let (ours, mut desired): (Vec<&str>, Vec<&str>) =
                present.iter().copied().partition(|rule| is_own_rule(config, rule));
            let is_needed = action != FirewallAction::Close && self.can_drop(chain);
            let needed = if is_needed { own_rules(config, chain) } else { Vec::new() };

            // The administrator's rules come first, so that they can still deny the cluster's traffic.
            let position = desired.iter().position(|rule| ends_chain(rule)).unwrap_or(desired.len());
            desired.splice(position..position, needed.iter().map(String::as_str));
            if desired == present {
                continue;
            }

            for rule in ours {
                changes.push(format!("-D {rule}"));
            }
            // The rule's number, which counts from 1, goes after the name of its chain.
            for (rule, number) in needed.iter().zip(position + 1..) {
                changes.push(format!("-I {}", rule.replacen(' ', &format!(" {number} "), 1)));
            }
        }
        changes
    }
}

fn is_own_rule(config: &FirewallConfig, rule: &str) -> bool {
    let interfaces = format!(" {}+ ", config.interface_prefix);
    rule.contains(COMMENT) && (rule.contains(&interfaces) || rule.starts_with(FORMER_DNAT_RULE))
}

/// Returns a rule's target if the rule matches every packet.
fn unconditional_target(rule: &str) -> Option<&str> {
    let (before, target) = rule.split_once(" -j ")?;
    // Without a condition, only the chain's name precedes the comment.
    if before.split(" -m comment ").next()?.contains(' ') {
        return None;
    }
    target.split(' ').next()
}

/// Returns whether a rule marks the end of the administrator's rules, after which packets are logged and dropped.
fn ends_chain(rule: &str) -> bool {
    unconditional_target(rule).is_some_and(|to| {
        matches!(to, "DROP" | "REJECT") || to.starts_with("ufw-after-") || to.starts_with("ufw6-after-")
    })
}
