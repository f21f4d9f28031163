//! Keeps the nftables table `kube-firewall` equal to its desired rules and entries. Blocks on netlink.

use std::collections::{BTreeMap, BTreeSet};

use kube_netproxy_netlink::message::{Ack, NetlinkBatch, flags};
use kube_netproxy_netlink::table::{NftMessageType, SUBSYSTEM, TableMessages};
use kube_node_seam::{Error, Result};

use super::FirewallConfig;
use super::declarations::{Entry, EntryChanges};
use super::firewalld::ZoneRules;
use super::rules::{self, Chain, NODE_SET, PROTOCOLS, port_set};
use crate::network::family::{IpFamily, octets};
use crate::network::filter;
use crate::network::link::HostNetns;
use crate::network::nft::{self, KeyType};

pub(super) const TABLE: &str = "kube-firewall";
const HOST: HostNetns = HostNetns { netns: None };

/// The table of each IP family.
#[derive(Debug, Default)]
pub(super) struct MarkTable {
    /// `None` while the host needs no table.
    desired: Option<DesiredTable>,
    /// `None` until the cluster's objects are listed. Until then the sets keep the elements of the last process.
    entries: Option<BTreeSet<Entry>>,
    /// The tables that are up to date, unless somebody else has changed them.
    written: BTreeMap<IpFamily, TableIdentity>,
}

/// The inputs of the rules that do not come from API objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DesiredTable {
    pub(super) config: FirewallConfig,
    pub(super) zones: Option<ZoneRules>,
}

impl DesiredTable {
    fn families(&self) -> Vec<IpFamily> {
        // firewalld trusts an interface in both families, and every pod has a link-local IPv6 address.
        if self.zones.is_some() {
            return IpFamily::BOTH.into();
        }
        self.config.families().collect()
    }
}

/// The properties that change when a table is flushed, or loaded from a saved ruleset.
#[derive(Debug, PartialEq, Eq)]
struct TableIdentity {
    handle: Option<u64>,
    rule_count: usize,
}

impl MarkTable {
    /// Writes the tables, unless the kernel has them already.
    pub(super) fn ensure(&mut self, desired: DesiredTable) -> Result<()> {
        if self.desired.as_ref() != Some(&desired) {
            self.desired = Some(desired);
            self.written.clear();
        }
        self.repair()
    }

    /// Removes the tables, even if another process has created them.
    pub(super) fn remove(&mut self) -> Result<()> {
        *self = Self::default();
        for family in IpFamily::BOTH {
            // Every transaction changes the generation, which makes all watchers of the ruleset look again.
            if identity(family)?.handle.is_some() {
                filter::remove(&HOST, family, TABLE)?;
            }
        }
        Ok(())
    }

    pub(super) fn replace_entries(&mut self, entries: BTreeSet<Entry>) -> Result<()> {
        self.entries = Some(entries);
        self.written.clear();
        self.repair()
    }

    /// Sends only the changed elements. After a failure, the next repair writes the whole table.
    pub(super) fn change_entries(&mut self, changes: &EntryChanges) -> Result<()> {
        let Some(entries) = &mut self.entries else { return Ok(()) };
        entries.extend(&changes.added);
        for entry in &changes.removed {
            entries.remove(entry);
        }

        // Service CIDRs are rules, since they may overlap and hardly ever change.
        let mut changed = changes.added.iter().chain(&changes.removed);
        if changed.any(|entry| matches!(entry, Entry::ServiceCidr(_))) {
            self.written.clear();
            return self.repair();
        }

        for family in IpFamily::BOTH {
            // An outdated table gets all its entries from the next repair.
            if !self.written.contains_key(&family) {
                continue;
            }

            let sent = transaction(family, |table| {
                write_elements(table, family, NftMessageType::DeleteElements, &changes.removed);
                write_elements(table, family, NftMessageType::NewElements, &changes.added);
            });
            if let Err(error) = sent {
                tracing::debug!(%error, "the firewall's table will be replaced");
                self.written.remove(&family);
            }
        }
        Ok(())
    }

    /// Writes each table that is outdated, or that somebody else has changed.
    pub(super) fn repair(&mut self) -> Result<()> {
        let Some(desired) = &self.desired else { return Ok(()) };
        for family in desired.families() {
            if self.written.get(&family) == Some(&identity(family)?) {
                continue;
            }
            self.written.remove(&family);

            let chains = self.chains(desired, family);
            self.write(family, &chains)?;
            let rule_count = chains.iter().map(|chain| chain.rules.len()).sum();
            self.written.insert(family, TableIdentity { rule_count, ..identity(family)? });
        }
        Ok(())
    }

    fn chains(&self, desired: &DesiredTable, family: IpFamily) -> Vec<Chain> {
        let mut service_cidrs: BTreeSet<_> = desired.config.service_cidrs.iter().copied().collect();
        for entry in self.entries.iter().flatten() {
            if let Entry::ServiceCidr(cidr) = entry {
                service_cidrs.insert(*cidr);
            }
        }
        let service_cidrs: Vec<_> = service_cidrs.into_iter().collect();
        rules::chains(&desired.config, family, &service_cidrs, desired.zones.as_ref())
    }

    fn write(&self, family: IpFamily, chains: &[Chain]) -> Result<()> {
        if self.entries.is_none() {
            let kept_sets = transaction(family, |table| {
                table.message(NftMessageType::DeleteRule, 0, |_| {});
                write_layout(table, family, chains);
            });
            match kept_sets {
                Ok(()) => return Ok(()),
                Err(error) => tracing::debug!(%error, "the firewall's table does not fit, replacing it"),
            }
        }

        transaction(family, |table| {
            table.delete_table();
            table.message(NftMessageType::NewTable, flags::CREATE, |_| {});
            write_layout(table, family, chains);
            if let Some(entries) = &self.entries {
                write_elements(table, family, NftMessageType::NewElements, entries);
            }
        })
    }
}

fn identity(family: IpFamily) -> Result<TableIdentity> {
    let socket = HOST.netfilter_socket()?;
    let identity = nft::table_handle(&socket, family, TABLE).and_then(|handle| {
        let rule_count = nft::count_rules(&socket, family, TABLE)?;
        Ok(TableIdentity { handle, rule_count })
    });
    identity.map_err(Error::io(format!("read the nftables table {TABLE}")))
}

/// Sends one transaction, which starts by creating the table if it is missing.
fn transaction(family: IpFamily, fill: impl FnOnce(&mut TableMessages<'_>)) -> Result<()> {
    let mut batch = NetlinkBatch::transaction(SUBSYSTEM, Ack::Last);
    let mut table = TableMessages { batch: &mut batch, family: nft::protocol_family(family), table: TABLE };
    table.message(NftMessageType::NewTable, flags::CREATE, |_| {});
    fill(&mut table);

    let sent = HOST.netfilter_socket()?.request(batch, |_| {});
    sent.map_err(Error::io(format!("write the nftables table {TABLE}")))
}

fn write_layout(table: &mut TableMessages<'_>, family: IpFamily, chains: &[Chain]) {
    // Each set needs an ID that is unique within the transaction.
    const NODE_SET_ID: u32 = 1;

    nft::write_set(table, NODE_SET, KeyType::Address(family), NODE_SET_ID);
    for (id, protocol) in (NODE_SET_ID + 1..).zip(PROTOCOLS) {
        nft::write_set(table, port_set(protocol), KeyType::Port, id);
    }

    for chain in chains {
        table.chain(chain.name, Some(chain.base_chain()));
        for rule in &chain.rules {
            table.rule(chain.name, "", |out| out.raw(rule));
        }
    }
}

fn write_elements(
    table: &mut TableMessages<'_>,
    family: IpFamily,
    operation: NftMessageType,
    entries: &BTreeSet<Entry>,
) {
    let mut keys_by_set = BTreeMap::<_, Vec<_>>::new();
    for entry in entries {
        let (set, key) = match *entry {
            Entry::NodeIp(ip) if family.matches(ip) => (NODE_SET, octets(ip)),
            Entry::HostPort(protocol, port) => (port_set(protocol), port.to_be_bytes().to_vec()),
            Entry::NodeIp(_) | Entry::ServiceCidr(_) => continue,
        };
        keys_by_set.entry(set).or_default().push(key);
    }

    for (set, keys) in keys_by_set {
        nft::write_elements(table, operation, set, &keys);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn firewalld_guard_covers_ipv6_in_an_ipv4_cluster() {
        let mut desired = DesiredTable { config: FirewallConfig::new("kube"), zones: None };
        assert_eq!(desired.families().len(), 1);

        desired.zones = Some(ZoneRules::default());
        assert_eq!(desired.families(), IpFamily::BOTH);
    }
}
