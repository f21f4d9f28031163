//! Manages the pod network's rules in the iptables `filter` table, which Docker and ufw also use.

#[cfg(test)]
mod tests;

use ipnet::IpNet;

use super::{FirewallAction, FirewallState, command};
use crate::network::family::IpFamily;

/// The comment that identifies the pod network's rules.
const COMMENT: &str = "-m comment --comment kube-pods";
/// The start of a rule, to be followed by a pod CIDR, that matches connections a Service has DNATed to a pod
/// on any node.
const DNAT_TO_PODS_RULE: &str = "FORWARD -m conntrack --ctstate DNAT --ctreplsrc";
/// Each built-in chain, with the interface flags that can match pod traffic in it.
const CHAINS: [(&str, &[&str]); 3] = [("INPUT", &["-i"]), ("FORWARD", &["-i", "-o"]), ("OUTPUT", &["-o"])];

/// Returns whether legacy iptables has a `filter` table in this network namespace.
pub(super) fn has_legacy(family: IpFamily) -> bool {
    let name = if family == IpFamily::V4 { "ip_tables_names" } else { "ip6_tables_names" };
    let tables = std::fs::read_to_string(format!("/proc/thread-self/net/{name}"));
    tables.is_ok_and(|tables| tables.lines().any(|table| table == "filter"))
}

/// Returns the iptables binaries whose `filter` table exists. Running any other variant would create its table.
pub(super) fn variants(family: IpFamily, has_nft: bool) -> impl Iterator<Item = &'static str> {
    let [plain, nft, legacy] = match family {
        IpFamily::V4 => ["iptables", "iptables-nft", "iptables-legacy"],
        IpFamily::V6 => ["ip6tables", "ip6tables-nft", "ip6tables-legacy"],
    };
    let used = [(has_nft, nft), (has_legacy(family), legacy)].into_iter();
    used.filter(|(is_used, _)| *is_used).map(move |(_, name)| command::find(name).map_or(plain, |_| name))
}

pub(super) async fn reconcile(
    variant: &str,
    prefix: &str,
    pods: &[IpNet],
    action: FirewallAction,
) -> Option<FirewallState> {
    let plain = variant.split('-').next().unwrap_or(variant);
    let blocked = |firewall: &str, cause, rules: &[String]| {
        let commands: Vec<_> = rules.iter().map(|rule| format!("{plain} -I {rule} -j ACCEPT")).collect();
        FirewallState::Blocked {
            firewall: firewall.to_owned(),
            can_open: true,
            cause,
            remedy: commands.join("; "),
        }
    };
    let listing = match command::run(variant, &["-w", "-S"], "").await {
        Ok(listing) => listing,
        // If the iptables binary cannot run, the pod network's rules cannot have been added, so there is
        // nothing to remove.
        Err(_) if action == FirewallAction::Close => return None,
        Err(cause) => return Some(blocked(plain, cause, &rules(prefix, |_| true))),
    };
    let table = IptablesFilterTable::parse(&listing);
    let name = if plain == "iptables" { table.owner() } else { plain };
    let needed = rules(prefix, |chain| table.can_drop(chain));
    let changes = table.changes(prefix, pods, action);
    if action != FirewallAction::Inspect && !changes.is_empty() {
        let input = format!("*filter\n{}\nCOMMIT\n", changes.join("\n"));
        if let Err(cause) = command::run(&format!("{variant}-restore"), &["-w", "--noflush"], &input).await {
            return Some(blocked(name, cause, &needed));
        }
    }
    match action {
        _ if needed.is_empty() || action == FirewallAction::Close => None,
        FirewallAction::Inspect if !needed.iter().all(|rule| table.accepts(rule)) => {
            Some(blocked(name, String::new(), &needed))
        }
        _ => Some(FirewallState::Open {
            firewall: name.to_owned(),
            rules: format!("accepts {}", needed.join(", ")),
        }),
    }
}

/// Returns the pod network's rules for the selected chains, in the form `INPUT -i kube+`.
fn rules(prefix: &str, is_selected: impl Fn(&str) -> bool) -> Vec<String> {
    let chains = CHAINS.into_iter().filter(|(chain, _)| is_selected(chain));
    chains
        .flat_map(|(chain, flags)| flags.iter().map(move |flag| format!("{chain} {flag} {prefix}+")))
        .collect()
}

/// The lines of `iptables -S` output.
struct IptablesFilterTable<'a>(Vec<&'a str>);

impl<'a> IptablesFilterTable<'a> {
    fn parse(listing: &'a str) -> Self {
        Self(listing.lines().map(str::trim).collect())
    }

    fn owner(&self) -> &'static str {
        let has = |chain: &str| self.0.iter().any(|line| line.starts_with("-A") && line.contains(chain));
        match (has("-j ufw-"), has("-j DOCKER")) {
            (true, _) => "ufw",
            (_, true) => "Docker's iptables rules",
            _ => "iptables",
        }
    }

    /// Returns a chain's rules without the `-A` prefix.
    fn rules(&self, chain: &str) -> Vec<&'a str> {
        let all = self.0.iter().filter_map(|line| line.strip_prefix("-A "));
        all.filter(|rule| rule.split(' ').next() == Some(chain)).collect()
    }

    /// Returns whether the chain drops packets that no rule accepts.
    fn can_drop(&self, chain: &str) -> bool {
        let ends = |rule: &&str| matches!(unconditional_target(rule), Some("DROP" | "REJECT"));
        self.0.contains(&format!("-P {chain} DROP").as_str()) || self.rules(chain).iter().any(ends)
    }

    /// Returns whether an accept rule such as `INPUT -i kube+` exists in any chain for that direction, since
    /// ufw keeps user rules in `ufw-user-input`.
    fn accepts(&self, rule: &str) -> bool {
        let (chain, condition) = rule.split_once(' ').unwrap_or_default();
        let is_match = |line: &&&str| line.contains(&format!(" {condition} ")) && line.ends_with("-j ACCEPT");
        self.0.iter().filter(is_match).any(|line| line.to_uppercase().contains(chain))
    }

    /// Returns the `iptables-restore` lines that insert, reposition or delete the pod network's rules.
    fn changes(&self, prefix: &str, pods: &[IpNet], action: FirewallAction) -> Vec<String> {
        let mut changes = Vec::new();
        for (chain, _) in CHAINS {
            let is_ours = |rule: &&str| {
                rule.contains(COMMENT)
                    && (rule.contains(&format!(" {prefix}+ ")) || rule.starts_with(DNAT_TO_PODS_RULE))
            };
            let present = self.rules(chain);
            let (ours, mut desired): (Vec<&str>, Vec<&str>) = present.iter().copied().partition(is_ours);
            let mut needed = rules(prefix, |name| {
                name == chain && action != FirewallAction::Close && self.can_drop(chain)
            });
            if chain == "FORWARD" && !needed.is_empty() {
                needed.extend(pods.iter().map(|cidr| format!("{DNAT_TO_PODS_RULE} {}", cidr.trunc())));
            }
            let needed: Vec<_> = needed.iter().map(|rule| format!("{rule} {COMMENT} -j ACCEPT")).collect();
            let position = desired.iter().position(|rule| ends_chain(rule)).unwrap_or(desired.len());
            desired.splice(position..position, needed.iter().map(String::as_str));
            if desired != present {
                changes.extend(ours.iter().map(|rule| format!("-D {rule}")));
                let numbered = needed.iter().zip(position + 1..);
                changes.extend(
                    numbered.map(|(rule, n)| format!("-I {}", rule.replacen(' ', &format!(" {n} "), 1))),
                );
            }
        }
        changes
    }
}

/// Returns a rule's target if the rule matches every packet.
fn unconditional_target(rule: &str) -> Option<&str> {
    let (before, target) = rule.split_once(" -j ")?;
    let conditions = before.split(" -m comment ").next()?;
    (!conditions.contains(' ')).then(|| target.split(' ').next()).flatten()
}

/// Returns whether a rule marks the end of the administrator's rules, after which packets are logged and dropped.
fn ends_chain(rule: &str) -> bool {
    unconditional_target(rule).is_some_and(|to| {
        matches!(to, "DROP" | "REJECT") || to.starts_with("ufw-after-") || to.starts_with("ufw6-after-")
    })
}
