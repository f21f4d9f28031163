//! Records changes to the host, so that they can be undone.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ipnet::Ipv4Net;
use kube_node_host::files;
use kube_node_seam::{Error, Result};
use serde::{Deserialize, Serialize};

use super::link::Host;

/// What was changed on the host, kept beside the leases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Changes {
    /// Forwarding was off.
    forwarding: bool,
    /// Ranges that have a route.
    ranges: Vec<Ipv4Net>,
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
    pub(super) fn note(state_dir: &Path, host: &Host, ranges: &[Ipv4Net]) -> Result<()> {
        let before = Self::read(state_dir);
        let mut now = before.clone();
        now.forwarding |= !host.forwards()?;
        if !ranges.is_empty() {
            let mut former = before.ranges.iter().filter(|range| !ranges.contains(range));
            former.try_for_each(|range| host.forget(*range))?;
            now.ranges = ranges.to_vec();
        }
        if now == before {
            return Ok(());
        }
        let path = file(state_dir);
        files::write_json(&path, &now).map_err(Error::io(format!("write {}", path.display())))
    }

    /// Takes it back.
    pub(super) fn undo(state_dir: &Path, host: &Host) -> Result<()> {
        let changes = Self::read(state_dir);
        changes.ranges.iter().try_for_each(|range| host.forget(*range))?;
        if changes.forwarding {
            host.stop_forwarding()?;
        }
        match fs::remove_file(file(state_dir)) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Error::io("remove the record of host changes")(error))
            }
            _ => Ok(()),
        }
    }
}
