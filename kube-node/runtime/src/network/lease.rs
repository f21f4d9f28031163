//! Which sandbox has which address: one file per address, named after it, so that a restart of the kubelet finds all of them.
//!
//! These files are not synced, unlike other state: a restart of the machine ends every sandbox, and no pod should wait for the disk to have its
//! address written.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use ipnet::IpNet;
use kube_node_host::files;
use kube_node_seam::PortMapping;
use kube_node_seam::{Error, Result};
use serde::{Deserialize, Serialize};

use super::family::{Family, number};

/// An address of a pod, and its gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leased {
    pub(super) address: IpAddr,
    pub(super) gateway: IpAddr,
}

/// A lease's content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lease {
    pub(super) sandbox: String,
    pub(super) ports: Vec<PortMapping>,
    /// The pod's way out: of the range that was the node's when the address was taken.
    pub(super) gateway: IpAddr,
}

/// All leases.
#[derive(Debug)]
pub(super) struct Leases {
    dir: PathBuf,
    taken: BTreeMap<IpAddr, Lease>,
    /// The address handed out last: the next ones are tried after it, so that an address rests before it is used again.
    last: BTreeMap<Family, u128>,
}

impl Leases {
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        let mut taken = BTreeMap::<IpAddr, Lease>::new();
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            let Some(address) = path.file_name().and_then(|name| name.to_str()?.parse().ok()) else {
                continue;
            };
            // One that cannot be read must not keep the others from their addresses.
            match files::read_json(&path) {
                Ok(lease) => taken.extend(lease.map(|lease| (address, lease))),
                Err(error) => {
                    tracing::warn!(path = %path.display(), %error, "failed to read an IP address lease")
                }
            }
        }
        let last = taken.keys().map(|address| (Family::of(*address), number(*address))).collect();
        Ok(Self { dir: dir.to_owned(), taken, last })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (IpAddr, &Lease)> {
        self.taken.iter().map(|(address, lease)| (*address, lease))
    }

    /// The sandbox's addresses, IPv4 first.
    pub(super) fn of(&self, sandbox: &str) -> Vec<Leased> {
        let own = self.iter().filter(|(_, lease)| lease.sandbox == sandbox);
        own.map(|(address, lease)| Leased { address, gateway: lease.gateway }).collect()
    }

    /// The sandbox's address in the family of `range`, a new one of `range` when it has none.
    pub(super) fn take(&mut self, range: IpNet, sandbox: &str, ports: &[PortMapping]) -> Result<Leased> {
        let family = Family::of(range.addr());
        if let Some(leased) = self.of(sandbox).into_iter().find(|leased| family.has(leased.address)) {
            return Ok(leased);
        }
        let free = self.free(range).zip(gateway(range));
        let (address, gateway) = free.ok_or_else(|| Error::Failed(format!("no free address in {range}")))?;
        let lease = Lease { sandbox: sandbox.to_owned(), ports: ports.to_vec(), gateway };
        // Also when this one fails: whatever is in the way of one address, the next pod tries another.
        self.last.insert(family, number(address));
        let path = self.dir.join(address.to_string());
        let written =
            serde_json::to_vec(&lease).map_err(io::Error::from).and_then(|text| fs::write(&path, text));
        if let Err(error) = written {
            let _half = fs::remove_file(&path);
            return Err(Error::io(format!("write {}", path.display()))(error));
        }
        self.taken.insert(address, lease);
        Ok(Leased { address, gateway })
    }

    pub(super) fn free(&self, range: IpNet) -> Option<IpAddr> {
        let family = Family::of(range.addr());
        let (first, last) =
            (number(range.network()).checked_add(2)?, number(range.broadcast()).checked_sub(1)?);
        let next = self.last.get(&family).map_or(first, |last| last.saturating_add(1));
        let after = if (first..=last).contains(&next) { next } else { first };
        let mut candidates = (after..=last).chain(first..after).filter_map(|number| family.address(number));
        candidates.find(|address| !self.taken.contains_key(address))
    }

    pub(super) fn release(&mut self, sandbox: &str) -> Result<()> {
        for Leased { address, .. } in self.of(sandbox) {
            let path = self.dir.join(address.to_string());
            match fs::remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(Error::io(format!("remove {}", path.display()))(error));
                }
                _ => self.taken.remove(&address),
            };
        }
        Ok(())
    }
}

/// The gateway of a range: its first address.
fn gateway(range: IpNet) -> Option<IpAddr> {
    Family::of(range.addr()).address(number(range.network()).checked_add(1)?)
}

#[cfg(test)]
mod tests;
