//! Which sandbox has which address: one file per address, named after it, so that a restart of the kubelet finds all of them.
//!
//! These files are not synced, unlike other state: a restart of the machine ends every sandbox, and no pod should wait for the disk to have its
//! address written.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use ipnet::Ipv4Net;
use kube_node_host::files;
use kube_node_seam::PortMapping;
use kube_node_seam::{Error, Result};
use serde::{Deserialize, Serialize};

/// A lease's content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lease {
    pub(super) sandbox: String,
    pub(super) ports: Vec<PortMapping>,
    /// The pod's way out: of the range that was the node's when the address was taken.
    pub(super) gateway: Ipv4Addr,
}

/// All leases.
#[derive(Debug)]
pub(super) struct Leases {
    dir: PathBuf,
    taken: BTreeMap<Ipv4Addr, Lease>,
    /// The address handed out last: the next ones are tried after it, so that an address rests before it is used again.
    last: u32,
}

impl Leases {
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        let mut taken = BTreeMap::new();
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
        let last = taken.keys().last().copied().map_or(0, u32::from);
        Ok(Self { dir: dir.to_owned(), taken, last })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Ipv4Addr, &Lease)> {
        self.taken.iter().map(|(address, lease)| (*address, lease))
    }

    pub(super) fn of(&self, sandbox: &str) -> Option<Ipv4Addr> {
        self.find(sandbox).map(|(address, _)| address)
    }

    fn find(&self, sandbox: &str) -> Option<(Ipv4Addr, &Lease)> {
        self.taken
            .iter()
            .find(|(_, lease)| lease.sandbox == sandbox)
            .map(|(address, lease)| (*address, lease))
    }

    /// The sandbox's address and gateway, new ones of `range` when it has none.
    pub(super) fn take(
        &mut self,
        range: Ipv4Net,
        sandbox: &str,
        ports: &[PortMapping],
    ) -> Result<(Ipv4Addr, Ipv4Addr)> {
        if let Some((address, lease)) = self.find(sandbox) {
            return Ok((address, lease.gateway));
        }
        let gateway = gateway(range);
        let lease = Lease { sandbox: sandbox.to_owned(), ports: ports.to_vec(), gateway };
        let address = self.free(range).ok_or_else(|| Error::Failed(format!("no free address in {range}")))?;
        // Also when this one fails: whatever is in the way of one address, the next pod tries another.
        self.last = address.into();
        let path = self.dir.join(address.to_string());
        let written =
            serde_json::to_vec(&lease).map_err(io::Error::from).and_then(|text| fs::write(&path, text));
        if let Err(error) = written {
            let _half = fs::remove_file(&path);
            return Err(Error::io(format!("write {}", path.display()))(error));
        }
        self.taken.insert(address, lease);
        Ok((address, gateway))
    }

    pub(super) fn free(&self, range: Ipv4Net) -> Option<Ipv4Addr> {
        let (first, last) =
            (u32::from(range.network()).checked_add(2)?, u32::from(range.broadcast()).checked_sub(1)?);
        let after = self.last.saturating_add(1).clamp(first, last.max(first));
        (after..=last)
            .chain(first..after)
            .map(Ipv4Addr::from)
            .find(|address| !self.taken.contains_key(address))
    }

    pub(super) fn release(&mut self, sandbox: &str) -> Result<()> {
        let Some(address) = self.of(sandbox) else { return Ok(()) };
        let path = self.dir.join(address.to_string());
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(Error::io(format!("remove {}", path.display()))(error))
            }
            _ => {
                self.taken.remove(&address);
                Ok(())
            }
        }
    }
}

/// The gateway of a range: its first address.
fn gateway(range: Ipv4Net) -> Ipv4Addr {
    Ipv4Addr::from(u32::from(range.network()).saturating_add(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_used_up_one_by_one_and_never_twice() {
        let folder = tempfile::tempdir().unwrap();
        let range: Ipv4Net = "10.1.0.0/29".parse().unwrap();
        let mut leases = Leases::open(folder.path()).unwrap();
        let taken: Vec<_> =
            (2..7).map(|n| leases.take(range, &n.to_string(), &[]).unwrap().0.to_string()).collect();
        assert_eq!(taken, ["10.1.0.2", "10.1.0.3", "10.1.0.4", "10.1.0.5", "10.1.0.6"]);
        assert!(leases.take(range, "more", &[]).is_err());
        leases.release("3").unwrap();
        assert_eq!(leases.take(range, "more", &[]).unwrap().0.to_string(), "10.1.0.3");
    }

    #[test]
    fn a_second_take_is_the_first_ones_address_also_after_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let range: Ipv4Net = "10.1.0.0/24".parse().unwrap();
        let first = Leases::open(folder.path()).unwrap().take(range, "a", &[]).unwrap();
        let mut again = Leases::open(folder.path()).unwrap();
        assert_eq!(again.take(range, "a", &[]).unwrap(), first);
        assert_ne!(again.take(range, "b", &[]).unwrap(), first);
    }

    #[test]
    fn a_released_address_rests_before_it_is_used_again() {
        let folder = tempfile::tempdir().unwrap();
        let range: Ipv4Net = "10.1.0.0/24".parse().unwrap();
        let mut leases = Leases::open(folder.path()).unwrap();
        leases.take(range, "a", &[]).unwrap();
        leases.release("a").unwrap();
        assert_eq!(leases.take(range, "b", &[]).unwrap().0.to_string(), "10.1.0.3");
    }

    #[test]
    fn a_damaged_lease_is_put_aside_and_its_address_free() {
        let folder = tempfile::tempdir().unwrap();
        let range: Ipv4Net = "10.1.0.0/24".parse().unwrap();
        fs::write(folder.path().join("10.1.0.2"), "{").unwrap();
        fs::create_dir(folder.path().join("10.1.0.3")).unwrap();
        let mut leases = Leases::open(folder.path()).unwrap();
        assert_eq!(leases.iter().count(), 0);
        assert_eq!(fs::read_to_string(folder.path().join("10.1.0.2.damaged")).unwrap(), "{");
        assert_eq!(leases.take(range, "a", &[]).unwrap().0.to_string(), "10.1.0.2");
        assert!(leases.take(range, "b", &[]).is_err(), "a folder is in the way");
        assert_eq!(leases.take(range, "b", &[]).unwrap().0.to_string(), "10.1.0.4");
    }

    #[test]
    fn what_is_left_of_a_lease_that_was_never_taken_stops_nobody() {
        let folder = tempfile::tempdir().unwrap();
        let mut leases = Leases::open(folder.path()).unwrap();
        fs::write(folder.path().join("10.1.0.2"), "").unwrap();
        assert!(leases.take("10.1.0.0/30".parse().unwrap(), "a", &[]).is_ok());
    }

    #[test]
    fn the_first_versions_leases_are_read() {
        let folder = tempfile::tempdir().unwrap();
        // As the first version wrote them.
        let text = r#"{"sandbox":"ab12","ports":[{"protocol":"Tcp","container_port":80,"host_port":8080,"host_ip":null}],"gateway":"10.1.0.1"}"#;
        fs::write(folder.path().join("10.1.0.7"), text).unwrap();
        let leases = Leases::open(folder.path()).unwrap();
        assert_eq!(leases.of("ab12"), Some(Ipv4Addr::new(10, 1, 0, 7)));
        assert_eq!(leases.iter().next().unwrap().1.ports[0].host_port, 8080);
        assert_eq!(fs::read_to_string(folder.path().join("10.1.0.7")).unwrap(), text);
    }
}
