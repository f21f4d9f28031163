//! The file system of the data folder.

use std::path::Path;

use rustix::fs::{StatVfsMountFlags, statfs, statvfs};

use super::Finding;
use crate::MachineConfig;

/// File systems that cannot be the upper layer of an overlay, by their magic numbers.
const UNFIT: [(u32, &str); 3] = [(0x6969, "NFS"), (0x794c_7630, "overlayfs"), (0x6573_5546, "FUSE")];
const GIB: f64 = (1 << 30) as f64;

/// The data folder, or the nearest one above it that exists.
fn place(machine: &MachineConfig) -> &Path {
    machine.data_dir.ancestors().find(|folder| folder.exists()).unwrap_or(&machine.data_dir)
}

pub(super) fn check(machine: &MachineConfig) -> Vec<Finding> {
    let (place, elsewhere) = (place(machine), "set --data-dir to a directory on another file system");
    let (space, kind) = match statvfs(place).and_then(|space| Ok((space, statfs(place)?))) {
        Ok(found) => found,
        Err(error) => return vec![Finding::failure(format!("{}: {error}", place.display()), elsewhere)],
    };
    let unfit =
        UNFIT.iter().find(|(magic, _)| u32::try_from(kind.f_type) == Ok(*magic)).map(|(_, name)| *name);
    let options = [(StatVfsMountFlags::RDONLY, "read-only"), (StatVfsMountFlags::NOEXEC, "noexec")];
    let options = options.into_iter().filter(|(flag, _)| space.f_flag.contains(*flag)).map(|(_, name)| name);
    let faults = unfit
        .into_iter()
        .chain(options)
        .map(|what| Finding::failure(format!("{} is {what}", place.display()), elsewhere));
    let free = space.f_bavail.saturating_mul(space.f_frsize) as f64 / GIB;
    Finding::all(faults.chain(shortage(machine)), format!("{free:.1} GiB free at {}", place.display()))
}

/// Why the node would report DiskPressure, for a person.
pub(crate) fn pressure(machine: &MachineConfig) -> Option<String> {
    shortage(machine).map(|finding| format!("{}; {}", finding.what, finding.remedy))
}

fn shortage(machine: &MachineConfig) -> Option<Finding> {
    let (space, mut config) = (statvfs(place(machine)).ok()?, kube_node::Config::default());
    machine.cluster.apply_to_kubelet(&serde_json::json!({}), &mut config).ok()?;
    let [free, size] = [space.f_bavail, space.f_blocks].map(|blocks| blocks.saturating_mul(space.f_frsize));
    let least = config.eviction_hard.disk_shortage(free, size)?;
    let what = format!(
        "{:.1} GiB are free at {} and the eviction threshold is {:.1} GiB: the node runs no pods",
        free as f64 / GIB,
        place(machine).display(),
        least as f64 / GIB,
    );
    let remedy = "make room, or lower it: --eviction-hard 'memory.available<100Mi,nodefs.available<1Gi' --image-gc-high-threshold 100";
    Some(Finding::failure(what, remedy))
}
