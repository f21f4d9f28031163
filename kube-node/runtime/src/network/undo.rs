//! Records the pod network's changes to the host, so that cleanup can revert them.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ipnet::IpNet;
use kube_node_host::files;
use kube_node_seam::{Error, Result};
use serde::{Deserialize, Serialize};

use super::family::IpFamily;
use super::link::{AcceptRa, HostNetns};

/// The host settings that the pod network changed, stored next to the IP leases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct HostNetworkChanges {
    /// Whether IPv4 forwarding was originally off.
    #[serde(rename = "forwarding")]
    enabled_ipv4_forwarding: bool,
    /// Set if IPv6 forwarding was originally off. Lists the interfaces that had `accept_ra=1`.
    ipv6_forwarding: Option<Vec<String>>,
    /// Whether the conntrack CLOSE_WAIT timeout was originally the kernel default.
    #[serde(rename = "close_wait")]
    raised_close_wait: bool,
    /// The pod CIDRs that have an `unreachable` route.
    ranges: Vec<IpNet>,
}

fn record_path(state_dir: &Path) -> PathBuf {
    state_dir.join("host.json")
}

/// Whether there is a pod CIDR in a family whose forwarding is off.
fn needs_forwarding(host: &HostNetns, family: IpFamily, ranges: &[IpNet]) -> Result<bool> {
    Ok(!family.filter_cidrs(ranges).is_empty() && !host.is_forwarding_enabled(family)?)
}

impl HostNetworkChanges {
    /// Loads the recorded changes. A missing or corrupt file counts as no changes, since nothing is known to
    /// revert.
    fn read(state_dir: &Path) -> Self {
        match files::read_json::<Self>(&record_path(state_dir)) {
            Ok(changes) => changes.unwrap_or_default(),
            Err(error) => {
                tracing::debug!(%error, "failed to read the record of host changes, assuming that there are none");
                Self::default()
            }
        }
    }

    /// Records the host's settings before they are changed. Also removes the routes of former pod CIDRs,
    /// which another node may own by now.
    pub(super) fn record(state_dir: &Path, host: &HostNetns, ranges: &[IpNet]) -> Result<()> {
        let before = Self::read(state_dir);
        let mut updated = before.clone();
        if needs_forwarding(host, IpFamily::V4, ranges)? {
            updated.enabled_ipv4_forwarding = true;
        }
        if updated.ipv6_forwarding.is_none() && needs_forwarding(host, IpFamily::V6, ranges)? {
            updated.ipv6_forwarding = Some(host.interfaces_accepting_ra()?);
        }
        if !ranges.is_empty() {
            for former in before.ranges.iter().filter(|range| !ranges.contains(range)) {
                host.remove_unreachable_route(*former)?;
            }
            updated.ranges = ranges.to_vec();
        }
        if updated == before { Ok(()) } else { updated.write(state_dir) }
    }

    /// Raises the conntrack CLOSE_WAIT timeout to kube-proxy's value. The sysctl exists only once there are
    /// NAT rules.
    pub(super) fn raise_close_wait(state_dir: &Path, host: &HostNetns) -> Result<()> {
        if !host.has_default_close_wait() {
            return Ok(());
        }
        Self { raised_close_wait: true, ..Self::read(state_dir) }.write(state_dir)?;
        host.raise_close_wait()
    }

    fn write(&self, state_dir: &Path) -> Result<()> {
        let path = record_path(state_dir);
        files::write_json(&path, self).map_err(Error::io(format!("write {}", path.display())))
    }

    pub(super) fn has_record(state_dir: &Path) -> bool {
        record_path(state_dir).exists()
    }

    /// Reverts the recorded changes and deletes the record.
    pub(super) fn undo(state_dir: &Path, host: &HostNetns) -> Result<()> {
        let changes = Self::read(state_dir);
        for range in &changes.ranges {
            host.remove_unreachable_route(*range)?;
        }
        if changes.enabled_ipv4_forwarding {
            host.disable_forwarding(IpFamily::V4)?;
        }
        // The conntrack module may not be loaded after a reboot.
        if changes.raised_close_wait
            && let Err(error) = host.reset_close_wait()
        {
            tracing::debug!(%error, "conntrack timeout not restored");
        }
        if let Some(interfaces) = &changes.ipv6_forwarding {
            host.disable_forwarding(IpFamily::V6)?;
            host.set_accept_ra(interfaces, AcceptRa::UnlessForwarding)?;
        }

        match fs::remove_file(record_path(state_dir)) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Error::io("remove the record of host changes")(error))
            }
            _ => Ok(()),
        }
    }
}
