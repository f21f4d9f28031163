//! The steps of `cluster leave` that modify the data directory. Each step is idempotent.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::{DataDir, Removal, is_disk_full};
use kube_cluster_programs::json_file;

use crate::components::control_plane::version;
use crate::components::static_pods::ROLES;
use crate::config::MachineConfig;
use crate::procedures::report::Reporter;
use crate::state::joined::JoinRecord;
use crate::state::membership::ControlPlaneMembership;
use crate::state::role::{LeaveMarker, PersistedJoinState};
use crate::state::{former_join, history, rollout, settings, store};

const DATA_DIRS: [&str; 2] = ["store", "pki"];
/// The files to remove from a control plane node. `node.json` is kept, so that the machine that created the
/// cluster can rejoin under the node name to which its volumes are bound.
const CONTROL_PLANE_FILES: [&str; 9] = [
    version::FILE,
    settings::CACHE_FILE,
    former_join::FORMER_JOIN_FILE,
    "ranges.json",
    "manifests/etcd-alone.yaml.old",
    "admin.kubeconfig",
    "controller-manager.kubeconfig",
    "scheduler.kubeconfig",
    "kube-proxy.kubeconfig",
];

/// Writes the leave marker. A full disk does without it, because the machine is already out of its cluster, and the
/// next steps free space. An interrupted leave may then need `--force`.
pub(super) fn record_departure(dir: &Path, departure: LeaveMarker) -> Result<(), Failure> {
    match write_marker(dir, departure) {
        Err(error) if is_disk_full(&error) => {
            tracing::debug!(%error, "leaving without a marker, because the disk is full");
            Ok(())
        }
        written => written,
    }
}

fn write_marker(dir: &Path, departure: LeaveMarker) -> Result<(), Failure> {
    let PersistedJoinState { joined, membership, .. } = PersistedJoinState::read(dir)?;
    match (membership, joined) {
        (Some(mut membership), _) => {
            membership.departure = Some(departure);
            membership.votes = false;
            membership.write(dir)
        }
        (None, Some(mut joined)) => {
            joined.departure = Some(departure);
            joined.write(dir)
        }
        (None, None) => Ok(()),
    }
}

/// Moves the store and the keys to a new directory `left-*`.
pub(super) fn set_data_aside(dir: &Path, reporter: &Reporter) -> Result<(), Failure> {
    let present: Vec<_> = DATA_DIRS.into_iter().filter(|name| has_data(dir, name)).collect();
    move_aside(dir, &present, reporter)
}

fn has_data(dir: &Path, name: &str) -> bool {
    Removal::below_with_provided(dir, &[name]).paths().next().is_some()
}

fn move_aside(dir: &Path, names: &[&str], reporter: &Reporter) -> Result<(), Failure> {
    if names.is_empty() {
        return Ok(());
    }
    let aside = tempfile::Builder::new().prefix("left-").tempdir_in(dir)?.keep();
    for name in names {
        move_dir(dir, name, &aside)?;
    }

    reporter.say(&format!(
        "  its data and the keys are in {}; if the cluster still lists this node, `kubectl delete node` removes it and its etcd member",
        aside.display()
    ));
    Ok(())
}

/// Moves a subdirectory into `aside`. A mount point or a symbolic link stays, and is emptied once it is copied.
fn move_dir(dir: &Path, name: &str, aside: &Path) -> Result<(), Failure> {
    let source = dir.join(name);
    let target = aside.join(name);
    if !source.is_symlink() && fs::rename(&source, &target).is_ok() {
        return Ok(());
    }

    let removal = Removal::below_with_provided(dir, &[name]);
    if let Err(error) = copy_durably(&removal, dir, aside) {
        // The original is intact, so an incomplete copy that cannot be removed loses nothing.
        let _ = fs::remove_dir_all(&target).and_then(|()| fs::remove_dir(aside));
        return Err(format!("copy {} to {}: {error}", source.display(), target.display()).into());
    }

    removal.run()?;
    Ok(())
}

/// Copies the files that `removal` would delete from `dir` to `aside`, and flushes them to disk.
fn copy_durably(removal: &Removal, dir: &Path, aside: &Path) -> io::Result<()> {
    for path in removal.paths() {
        copy_tree(&path, &aside.join(path.trim_prefix(dir)))?;
    }
    Ok(rustix::fs::syncfs(File::open(aside)?)?)
}

fn copy_tree(source: &Path, target: &Path) -> io::Result<()> {
    if source.symlink_metadata()?.is_dir() {
        for entry in source.read_dir()? {
            let name = entry?.file_name();
            copy_tree(&source.join(&name), &target.join(&name))?;
        }
        return Ok(());
    }

    if let Some(parent) = target.parent() {
        fs::create_dir_all(parent)?;
    }
    fs::copy(source, target)?;
    Ok(())
}

/// Deletes the node's credentials and, on a control plane node, the manifests, the store and the keys.
pub(super) fn remove(dir: &Path, reporter: &Reporter) -> Result<(), Failure> {
    Removal::below(dir, &["kubelet/pki"]).run()?;
    json_file::remove(&dir.join("kubelet.kubeconfig"))?;
    if ControlPlaneMembership::read(dir)?.is_none() {
        return Ok(());
    }

    let manifests = MachineConfig::new(dir).manifests();
    for role in ROLES {
        json_file::remove(&manifests.join(format!("{role}.yaml")))?;
        json_file::remove(&manifests.join(format!("{role}.yaml.old")))?;
    }
    for file in CONTROL_PLANE_FILES {
        json_file::remove(&dir.join(file))?;
    }
    Removal::below(dir, &DATA_DIRS).run()?;

    // A CA or a store that the user has provided is not deleted, but would mark the machine as having a cluster.
    let mut provided = Vec::new();
    if store::exists(dir) {
        provided.push("store");
    }
    if dir.join("pki/ca.key").exists() {
        provided.push("pki");
    }
    move_aside(dir, &provided, reporter)
}

/// Removes the state file and the files that record the join. The file that holds the marker of an unfinished
/// `cluster leave` is removed last.
pub(super) fn remove_records(dir: &Path) -> Result<(), Failure> {
    // These files are all that identifies the directory of an earlier release.
    let inspected = DataDir::inspect(dir)?;
    if inspected.is_ours() {
        inspected.claim()?;
    }

    json_file::remove(&dir.join(history::FILE))?;
    json_file::remove(&dir.join(rollout::FILE))?;
    JoinRecord::forget(dir)?;
    ControlPlaneMembership::forget(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leave_moves_provided_ca_out_of_linked_pki() {
        let dir = tempfile::tempdir().unwrap();
        let disk = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(disk.path(), dir.path().join("pki")).unwrap();
        for name in ["ca.crt", "ca.key", "notes"] {
            fs::write(disk.path().join(name), "mine").unwrap();
        }
        DataDir::inspect(dir.path()).unwrap().claim().unwrap();
        ControlPlaneMembership::example().write(dir.path()).unwrap();

        remove(dir.path(), &Reporter::logged()).unwrap();
        assert!(!disk.path().join("ca.key").exists() && disk.path().join("notes").exists());

        let kept = Removal::all(dir.path()).run().unwrap();
        assert!(dir.path().join(&kept[0]).join("pki/ca.key").exists(), "{kept:?}");
    }
}
