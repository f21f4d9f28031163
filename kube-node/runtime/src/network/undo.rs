//! Records changes to the host, so that they can be undone.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ipnet::IpNet;
use kube_node_host::files;
use kube_node_seam::{Error, Result};
use serde::{Deserialize, Serialize};

use super::family::Family;
use super::link::Host;

/// What was changed on the host, kept beside the leases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Changes {
    /// IPv4 forwarding was off.
    forwarding: bool,
    /// IPv6 forwarding was off, and these interfaces had `accept_ra=1`.
    ipv6_forwarding: Option<Vec<String>>,
    /// conntrack's CLOSE_WAIT timeout was the kernel's default.
    close_wait: bool,
    /// Ranges that have a route.
    ranges: Vec<IpNet>,
}

fn file(state_dir: &Path) -> PathBuf {
    state_dir.join("host.json")
}

impl Changes {
    /// None where the record is missing or damaged: then nothing is known that could be taken back.
    fn read(state_dir: &Path) -> Self {
        files::read_json(&file(state_dir)).ok().flatten().unwrap_or_default()
    }

    /// Notes what is about to be changed, before it is. Ranges that are the node's no more lose their route: another machine may have them now.
    pub(super) fn note(state_dir: &Path, host: &Host, ranges: &[IpNet]) -> Result<()> {
        let before = Self::read(state_dir);
        let mut now = before.clone();
        let is_off =
            |family: Family| Ok::<_, Error>(!family.ranges(ranges).is_empty() && !host.forwards(family)?);
        now.forwarding |= is_off(Family::V4)?;
        if now.ipv6_forwarding.is_none() && is_off(Family::V6)? {
            now.ipv6_forwarding = Some(host.accepting_ra()?);
        }
        if !ranges.is_empty() {
            let mut former = before.ranges.iter().filter(|range| !ranges.contains(range));
            former.try_for_each(|range| host.forget(*range))?;
            now.ranges = ranges.to_vec();
        }
        if now == before { Ok(()) } else { now.write(state_dir) }
    }

    /// Gives half-closed connections the time that kube-proxy gives them. The parameter exists once there are NAT rules.
    pub(super) fn lengthen_close_wait(state_dir: &Path, host: &Host) -> Result<()> {
        if !host.has_short_close_wait() {
            return Ok(());
        }
        Self { close_wait: true, ..Self::read(state_dir) }.write(state_dir)?;
        host.lengthen_close_wait()
    }

    fn write(&self, state_dir: &Path) -> Result<()> {
        let path = file(state_dir);
        files::write_json(&path, self).map_err(Error::io(format!("write {}", path.display())))
    }

    pub(super) fn exist(state_dir: &Path) -> bool {
        file(state_dir).exists()
    }

    /// Takes it back.
    pub(super) fn undo(state_dir: &Path, host: &Host) -> Result<()> {
        let changes = Self::read(state_dir);
        changes.ranges.iter().try_for_each(|range| host.forget(*range))?;
        if changes.forwarding {
            host.stop_forwarding(Family::V4)?;
        }
        // After a reboot conntrack may not be loaded.
        if changes.close_wait
            && let Err(error) = host.shorten_close_wait()
        {
            tracing::debug!(%error, "conntrack timeout not restored");
        }
        if let Some(interfaces) = &changes.ipv6_forwarding {
            host.stop_forwarding(Family::V6)?;
            host.set_accept_ra(interfaces, "1")?;
        }
        match fs::remove_file(file(state_dir)) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Error::io("remove the record of host changes")(error))
            }
            _ => Ok(()),
        }
    }
}
