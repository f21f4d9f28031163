//! Allocates pod IPs to sandboxes. Each lease is a file named after its address, so that leases survive a
//! kubelet restart.
//!
//! Unlike other state, these files are not fsynced: a reboot ends every sandbox anyway, and pod startup
//! should not wait for the disk.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use ipnet::IpNet;
use kube_node_host::files;
use kube_node_seam::{Error, PortMapping, Result};
use serde::{Deserialize, Serialize};

use super::family::{IpFamily, ip_to_u128};

/// A pod IP and its gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LeasedAddress {
    pub(super) address: IpAddr,
    pub(super) gateway: IpAddr,
}

/// The content of an IP lease file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PodIpLease {
    pub(super) sandbox: String,
    pub(super) ports: Vec<PortMapping>,
    /// The pod's gateway, from the node's pod CIDR at the time of allocation.
    pub(super) gateway: IpAddr,
}

/// The node's pod IP allocator.
#[derive(Debug)]
pub(super) struct IpAllocator {
    dir: PathBuf,
    allocated: BTreeMap<IpAddr, PodIpLease>,
    /// The last allocated address per IP family. Allocation continues after it, which delays the reuse of
    /// released addresses.
    last_allocated: BTreeMap<IpFamily, u128>,
}

impl IpAllocator {
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        let mut allocated = BTreeMap::<IpAddr, PodIpLease>::new();
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            let Some(address) = path.file_name().and_then(|name| name.to_str()?.parse().ok()) else {
                continue;
            };
            // An unreadable lease file must not prevent the other leases from loading.
            match files::read_json(&path) {
                Ok(Some(lease)) => {
                    allocated.insert(address, lease);
                }
                Ok(None) => {}
                Err(error) => {
                    tracing::warn!(path = %path.display(), %error, "failed to read an IP address lease, so its address counts as free")
                }
            }
        }

        // The order of allocation is not stored, so it continues after each family's highest address, which
        // comes last in the map.
        let mut last_allocated = BTreeMap::new();
        for &address in allocated.keys() {
            last_allocated.insert(IpFamily::from_address(address), ip_to_u128(address));
        }
        Ok(Self { dir: dir.to_owned(), allocated, last_allocated })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (IpAddr, &PodIpLease)> {
        self.allocated.iter().map(|(address, lease)| (*address, lease))
    }

    /// Returns a sandbox's addresses, IPv4 first.
    pub(super) fn addresses_of(&self, sandbox: &str) -> Vec<LeasedAddress> {
        let own = self.iter().filter(|(_, lease)| lease.sandbox == sandbox);
        own.map(|(address, lease)| LeasedAddress { address, gateway: lease.gateway }).collect()
    }

    /// Returns the sandbox's address in the IP family of `range`, allocating one from `range` if it has none.
    pub(super) fn allocate(
        &mut self,
        range: IpNet,
        sandbox: &str,
        ports: &[PortMapping],
    ) -> Result<LeasedAddress> {
        let family = IpFamily::from_address(range.addr());
        if let Some(leased) =
            self.addresses_of(sandbox).into_iter().find(|leased| family.matches(leased.address))
        {
            return Ok(leased);
        }
        let (Some(address), Some(gateway)) = (self.next_free(range), gateway(range)) else {
            return Err(Error::Failed(format!("no free address in {range}")));
        };
        let lease = PodIpLease { sandbox: sandbox.to_owned(), ports: ports.to_vec(), gateway };
        // Advance the last allocated address even if writing the lease file fails, so that the next pod tries
        // a different address.
        self.last_allocated.insert(family, ip_to_u128(address));
        let path = self.dir.join(address.to_string());
        let written =
            serde_json::to_vec(&lease).map_err(io::Error::from).and_then(|text| fs::write(&path, text));
        if let Err(error) = written {
            // A full disk can leave an empty file. The write's error is the one to report.
            let _ = fs::remove_file(&path);
            return Err(Error::io(format!("write {}", path.display()))(error));
        }
        self.allocated.insert(address, lease);
        Ok(LeasedAddress { address, gateway })
    }

    pub(super) fn next_free(&self, range: IpNet) -> Option<IpAddr> {
        let family = IpFamily::from_address(range.addr());
        // The network and broadcast addresses are reserved, and the first host address is the gateway.
        let first = ip_to_u128(range.network()).checked_add(2)?;
        let last = ip_to_u128(range.broadcast()).checked_sub(1)?;

        // The search starts after the previous allocation and wraps around. That allocation may have been the
        // range's last address, or in a former pod CIDR.
        let next = self.last_allocated.get(&family).map_or(first, |previous| previous.saturating_add(1));
        let start = if (first..=last).contains(&next) { next } else { first };
        let mut candidates =
            (start..=last).chain(first..start).filter_map(|number| family.address_from_u128(number));
        candidates.find(|address| !self.allocated.contains_key(address))
    }

    pub(super) fn release(&mut self, sandbox: &str) -> Result<()> {
        for LeasedAddress { address, .. } in self.addresses_of(sandbox) {
            let path = self.dir.join(address.to_string());
            if let Err(error) = fs::remove_file(&path)
                && error.kind() != io::ErrorKind::NotFound
            {
                return Err(Error::io(format!("remove {}", path.display()))(error));
            }
            self.allocated.remove(&address);
        }
        Ok(())
    }
}

/// Returns a CIDR's gateway, which is its first host address.
fn gateway(range: IpNet) -> Option<IpAddr> {
    IpFamily::from_address(range.addr()).address_from_u128(ip_to_u128(range.network()).checked_add(1)?)
}

#[cfg(test)]
mod tests;
