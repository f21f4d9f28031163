//! The table `filter` of iptables, in which Docker and ufw keep their rules.

#[cfg(test)]
mod tests;

use ipnet::IpNet;

use super::{Aim, Finding, program};
use crate::network::family::Family;

/// Marks our rules.
const COMMENT: &str = "-m comment --comment kube-pods";
/// Matches connections that a Service has sent to a pod of the range that follows, perhaps on another node.
const TO_PODS: &str = "FORWARD -m conntrack --ctstate DNAT --ctreplsrc";
/// Each chain, with the directions in which it sees the interfaces of pods.
const CHAINS: [(&str, &[&str]); 3] = [("INPUT", &["-i"]), ("FORWARD", &["-i", "-o"]), ("OUTPUT", &["-o"])];

/// Whether the kernel's older packet filter has a table `filter` in this namespace.
pub(super) fn has_legacy(family: Family) -> bool {
    let name = if family == Family::V4 { "ip_tables_names" } else { "ip6_tables_names" };
    let tables = std::fs::read_to_string(format!("/proc/thread-self/net/{name}"));
    tables.is_ok_and(|tables| tables.lines().any(|table| table == "filter"))
}

/// The programs for the tables that exist: asking another would make one.
pub(super) fn variants(family: Family, has_nft: bool) -> impl Iterator<Item = &'static str> {
    let [plain, nft, legacy] = match family {
        Family::V4 => ["iptables", "iptables-nft", "iptables-legacy"],
        Family::V6 => ["ip6tables", "ip6tables-nft", "ip6tables-legacy"],
    };
    let used = [(has_nft, nft), (has_legacy(family), legacy)].into_iter();
    used.filter(|(is_used, _)| *is_used).map(move |(_, name)| program::find(name).map_or(plain, |_| name))
}

pub(super) async fn visit(variant: &str, prefix: &str, pods: &[IpNet], aim: Aim) -> Option<Finding> {
    let plain = variant.split('-').next().unwrap_or(variant);
    let blocked = |firewall: &str, cause, rules: &[String]| {
        let commands: Vec<_> = rules.iter().map(|rule| format!("{plain} -I {rule} -j ACCEPT")).collect();
        Finding::Blocked { firewall: firewall.to_owned(), can_open: true, cause, remedy: commands.join("; ") }
    };
    let listing = match program::run(variant, &["-w", "-S"], "").await {
        Ok(listing) => listing,
        // Without its program nobody can have put our rules there.
        Err(_) if aim == Aim::Close => return None,
        Err(cause) => return Some(blocked(plain, cause, &rules(prefix, |_| true))),
    };
    let table = Table::parse(&listing);
    let (name, needed) = (
        if plain == "iptables" { table.owner() } else { plain },
        rules(prefix, |chain| table.can_drop(chain)),
    );
    let changes = table.changes(prefix, pods, aim);
    if aim != Aim::Inspect && !changes.is_empty() {
        let input = format!("*filter\n{}\nCOMMIT\n", changes.join("\n"));
        if let Err(cause) = program::run(&format!("{variant}-restore"), &["-w", "--noflush"], &input).await {
            return Some(blocked(name, cause, &needed));
        }
    }
    match aim {
        _ if needed.is_empty() || aim == Aim::Close => None,
        Aim::Inspect if !needed.iter().all(|rule| table.accepts(rule)) => {
            Some(blocked(name, String::new(), &needed))
        }
        _ => {
            Some(Finding::Open { firewall: name.to_owned(), rules: format!("accepts {}", needed.join(", ")) })
        }
    }
}

/// Our rules for some of the chains, as `INPUT -i kube+`.
fn rules(prefix: &str, wanted: impl Fn(&str) -> bool) -> Vec<String> {
    let chains = CHAINS.into_iter().filter(|(chain, _)| wanted(chain));
    chains.flat_map(|(chain, ways)| ways.iter().map(move |way| format!("{chain} {way} {prefix}+"))).collect()
}

/// What `iptables -S` prints.
struct Table<'a>(Vec<&'a str>);

impl<'a> Table<'a> {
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

    /// A chain's rules, without `-A`.
    fn rules(&self, chain: &str) -> Vec<&'a str> {
        let all = self.0.iter().filter_map(|line| line.strip_prefix("-A "));
        all.filter(|rule| rule.split(' ').next() == Some(chain)).collect()
    }

    /// Whether the chain drops what no rule accepts.
    fn can_drop(&self, chain: &str) -> bool {
        let ends = |rule: &&str| matches!(unconditional_target(rule), Some("DROP" | "REJECT"));
        self.0.contains(&format!("-P {chain} DROP").as_str()) || self.rules(chain).iter().any(ends)
    }

    /// Whether anybody has added a rule such as `INPUT -i kube+`, in any chain of that direction: ufw keeps a user's in `ufw-user-input`.
    fn accepts(&self, rule: &str) -> bool {
        let (chain, condition) = rule.split_once(' ').unwrap_or_default();
        let is_it = |line: &&&str| line.contains(&format!(" {condition} ")) && line.ends_with("-j ACCEPT");
        self.0.iter().filter(is_it).any(|line| line.to_uppercase().contains(chain))
    }

    /// Lines for `iptables-restore` that put our rules in their place, or take them out.
    fn changes(&self, prefix: &str, pods: &[IpNet], aim: Aim) -> Vec<String> {
        let mut changes = Vec::new();
        for (chain, _) in CHAINS {
            let is_ours = |rule: &&str| {
                rule.contains(COMMENT)
                    && (rule.contains(&format!(" {prefix}+ ")) || rule.starts_with(TO_PODS))
            };
            let present = self.rules(chain);
            let (ours, mut wanted): (Vec<&str>, Vec<&str>) = present.iter().copied().partition(is_ours);
            let mut needed = rules(prefix, |name| name == chain && aim != Aim::Close && self.can_drop(chain));
            if chain == "FORWARD" && !needed.is_empty() {
                needed.extend(pods.iter().map(|cidr| format!("{TO_PODS} {}", cidr.trunc())));
            }
            let needed: Vec<_> = needed.iter().map(|rule| format!("{rule} {COMMENT} -j ACCEPT")).collect();
            let place = wanted.iter().position(|rule| ends_chain(rule)).unwrap_or(wanted.len());
            wanted.splice(place..place, needed.iter().map(String::as_str));
            if wanted != present {
                changes.extend(ours.iter().map(|rule| format!("-D {rule}")));
                let numbered = needed.iter().zip(place + 1..);
                changes.extend(
                    numbered.map(|(rule, n)| format!("-I {}", rule.replacen(' ', &format!(" {n} "), 1))),
                );
            }
        }
        changes
    }
}

/// Where a rule sends every packet, if it has no condition.
fn unconditional_target(rule: &str) -> Option<&str> {
    let (before, target) = rule.split_once(" -j ")?;
    let conditions = before.split(" -m comment ").next()?;
    (!conditions.contains(' ')).then(|| target.split(' ').next()).flatten()
}

/// Whether the administrator's own rules are over here, and what remains is logged and dropped.
fn ends_chain(rule: &str) -> bool {
    unconditional_target(rule).is_some_and(|to| {
        matches!(to, "DROP" | "REJECT") || to.starts_with("ufw-after-") || to.starts_with("ufw6-after-")
    })
}
