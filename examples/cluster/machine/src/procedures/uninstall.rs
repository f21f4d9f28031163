//! `cluster uninstall`: removes the cluster from a machine, with its data.

use std::fmt;
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::{DataDir, Removal};
use kube_cluster_programs::failure::{Error, Refusal};
use kube_cluster_programs::host;
use kube_cluster_programs::state_dir::StateDir;
use kube_node_host::safe_dir::SafeDir;

use super::clean::lock_and_clean;
use super::helper_process::HelperProcess;
use super::kept_data::KeptData;
use super::leave::{refuse_own_process, stop_process};
use crate::config::{CustomBackends, MachineConfig, NodeConfig, RuntimeChoice, local_storage};
use crate::host::mounts::mount_points;
use crate::host::neighbors::Neighbors;
use crate::procedures::report::{Report, Reporter};
use crate::state::history::DataDirState;
use crate::state::role::{MachineRole, PersistedJoinState};
use crate::state::{last_runtime, volume_dirs};

const KEPT_NOTE: &str =
    "manual backups are kept, and so are volumes unless their PersistentVolume says `Delete`";

/// Stops the cluster's process and pods on this machine, reverts the changes to the host, and deletes the data.
/// Files in the data directory that the cluster has not created are kept, as are volumes outside it, manual
/// backups, and volumes that are not known to have the reclaim policy `Delete`.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct UninstallProcedure {
    /// The machine's data directory.
    pub data_dir: PathBuf,
    /// The container runtime that has the pods. Default: the one that the data directory shows.
    pub runtime: Option<RuntimeChoice>,
    /// Uninstall even if the machine has not left a cluster of several machines.
    pub force: bool,
    /// Runs the checks and reports the steps without changing anything.
    pub dry_run: bool,
    /// The caller's custom backends.
    pub backends: CustomBackends,
}

#[derive(Debug, PartialEq)]
enum UninstallStep {
    RemoveService,
    StopProcess,
    CleanHost,
    DeleteData(Vec<String>),
}

impl fmt::Display for UninstallStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RemoveService => f.write_str("remove the systemd unit, if it uses this data directory"),
            Self::StopProcess => f.write_str("stop `cluster`, if it runs"),
            Self::CleanHost => f.write_str("remove the pods, and undo the changes to the host"),
            Self::DeleteData(entries) => write!(f, "delete the cluster's files among {}", entries.join(", ")),
        }
    }
}

impl UninstallProcedure {
    /// Uninstalls, without asking for confirmation. Disable any service that starts the machine first.
    ///
    /// # Errors
    /// Fails if the directory is no data directory, if something else is mounted below it, or if the machine runs in the
    /// calling process. Fails with the kind `NeedsForce` if the machine is still a member of a larger cluster.
    pub async fn execute(self) -> Result<Report, Error> {
        refuse_own_process(&self.data_dir)?;

        let reporter = Reporter::logged();
        self.perform(async |_| Ok(()), async || Ok(()), &reporter).await?;
        Ok(reporter.finish())
    }

    pub(crate) async fn perform(
        self,
        confirm: impl AsyncFnOnce(String) -> Result<(), Failure>,
        remove_service: impl AsyncFn() -> Result<(), Failure>,
        reporter: &Reporter,
    ) -> Result<(), Failure> {
        let dir = self.data_dir.as_path();
        DataDir::inspect(dir)?.require_ours()?;
        if !self.force {
            DataDirState::read(dir)
                .map_err(|error| Refusal::NeedsForce(format!("{error}; or use --force")))?;
            last_runtime::check_reaches_pods(dir, &self.backends, "use --force")
                .map_err(|error| Refusal::NeedsForce(error.to_string()))?;
        }

        // Deleting a copy takes no node out of a cluster.
        let role = match Neighbors::find(dir).original() {
            None => PersistedJoinState::read(dir).map(|records| records.role),
            Some(_) => Ok(MachineRole::New),
        };

        let entries = Removal::all(dir).entries();
        let machine = self.machine()?;
        let scope = match role {
            Ok(MachineRole::First) => "This ends the cluster, also for any nodes that have joined it. It",
            _ => "This",
        };
        let steps = plan(role, entries.clone(), self.force)?;

        for external in volume_dirs::external(dir) {
            reporter.say(&format!("any volumes in {} are kept", external.display()));
        }

        let kept = if self.dry_run {
            reporter.say(KEPT_NOTE);
            KeptData::default()
        } else {
            let warning = format!(
                "{scope} stops this directory's pods, and deletes the store, keys, volumes, images and backups \
                 in {}:\n  {}\n{KEPT_NOTE}",
                dir.display(),
                entries.join(" ")
            );
            confirm(warning).await?;
            self.kept_data(reporter).await
        };

        for (step, _activity) in reporter.steps(steps, self.dry_run) {
            match step {
                UninstallStep::RemoveService => remove_service().await?,
                UninstallStep::StopProcess => stop_process(dir).await.map(drop)?,
                UninstallStep::CleanHost => lock_and_clean(machine.clone(), reporter).await?,
                UninstallStep::DeleteData(_) => delete(dir, &kept, reporter).await?,
            }
        }
        Ok(())
    }

    async fn kept_data(&self, reporter: &Reporter) -> KeptData {
        let dir = &self.data_dir;
        // Only volumes in the data directory can be deleted, so without any there is no need for a snapshot.
        let own = local_storage::default_path(dir);
        if !volume_dirs::volumes_on_disk(dir).iter().any(|volume| volume.starts_with(&own)) {
            return KeptData::default();
        }

        match KeptData::read(dir, self.backends.clone()).await {
            Ok(kept) => kept,
            Err(error) => {
                reporter.say(&format!(
                    "all volumes are kept, because their reclaim policies are unknown: {error}"
                ));
                KeptData::default()
            }
        }
    }

    fn machine(&self) -> Result<MachineConfig, Failure> {
        self.backends.check_node(&NodeConfig { runtime: self.runtime.clone(), ..NodeConfig::default() })?;

        // A machine with corrupt records can be uninstalled too.
        let dir = &self.data_dir;
        let mut machine = MachineConfig::stored(dir).unwrap_or_else(|_| MachineConfig::new(dir));
        machine.backends = self.backends.clone();
        if let Some(runtime) = &self.runtime {
            machine.node.runtime = Some(runtime.clone());
        }
        last_runtime::check_is_known(&machine)?;
        Ok(machine)
    }
}

fn plan(
    role: Result<MachineRole, Failure>,
    entries: Vec<String>,
    force: bool,
) -> Result<Vec<UninstallStep>, Refusal> {
    if !force {
        check_has_left(role)?;
    }

    // The service goes first, so that it cannot start the machine again.
    Ok(vec![
        UninstallStep::RemoveService,
        UninstallStep::StopProcess,
        UninstallStep::CleanHost,
        UninstallStep::DeleteData(entries),
    ])
}

/// Refuses a machine that is, or may be, still a member of a larger cluster.
fn check_has_left(role: Result<MachineRole, Failure>) -> Result<(), Refusal> {
    let role = role.map_err(|error| {
        Refusal::NeedsForce(format!(
            "cannot tell whether this machine has left its cluster ({error}): use --force"
        ))
    })?;

    let message = match role {
        MachineRole::New | MachineRole::First => return Ok(()),
        MachineRole::Leaving => "`cluster leave` was interrupted: run it again first, or use --force",
        MachineRole::Worker => {
            "this machine is a node of a cluster: run `cluster leave` first, \
             or use --force and `kubectl delete node`"
        }
        _ => {
            "this machine is a control plane node; if it is an etcd member, the others may lose their quorum \
             without it: run `cluster leave` first. Use --force for the last member, or if the whole cluster goes"
        }
    };
    Err(Refusal::NeedsForce(message.into()))
}

async fn delete(dir: &Path, kept: &KeptData, reporter: &Reporter) -> Result<(), Failure> {
    let _lock = StateDir::lock(dir)?;
    let path = dir.canonicalize()?;
    let mounts = mount_points()?;

    let all = Removal::all(&path);
    for file in all.paths() {
        let is_hidden = file.file_name().unwrap_or_default().to_string_lossy().starts_with('.');
        if !is_hidden && kept.contains(&path, &file) {
            reporter.say(&format!("kept {}", file.display()));
        }
    }

    let removal = all.except(|file| kept.contains(&path, file));
    let remaining = tokio::task::spawn_blocking(move || delete_files(&removal, &path, &mounts)).await??;

    let mut summary = format!("the cluster's data in {} is deleted", dir.display());
    if !remaining.is_empty() {
        summary += &format!("; other files stay: {}", remaining.join(" "));
    }
    reporter.say(&summary);
    Ok(())
}

/// Runs a removal in the canonical path `dir`, unless one of `mounts` is in the way. Returns what stays:
/// the other entries, and the targets of symbolic links.
fn delete_files(removal: &Removal, dir: &Path, mounts: &[PathBuf]) -> Result<Vec<String>, Failure> {
    let paths: Vec<_> = removal.paths().collect();

    // The mounts that hold the data directory itself are not in the way.
    for point in mounts.iter().filter(|point| !dir.starts_with(point)) {
        if paths.iter().any(|path| point.starts_with(path) || path.starts_with(point)) {
            let point = point.display();
            let cause =
                format!("{point} is a mount point, so no data was deleted: unmount it, and run this again");
            return Err(Refusal::Final(cause).into());
        }
    }

    // The links are resolved before the removal deletes them. A dangling one has no target to report.
    let targets: Vec<_> = paths
        .iter()
        .filter(|path| path.is_symlink())
        .filter_map(|link| link.canonicalize().ok())
        .filter(|target| !target.starts_with(dir))
        .collect();

    let mut kept = remove(removal)?;
    if let Some(aside) = set_ca_aside(dir)? {
        kept.retain(|entry| entry != "pki");
        kept.push(format!("{} (the CA that was provided)", aside.display()));
    }
    kept.extend(targets.iter().map(|target| target.display().to_string()));

    // The directory stays if it has other files, or is a mount point itself.
    let _ = std::fs::remove_dir(dir);
    Ok(kept)
}

/// Moves a CA that the cluster has not made, which the next cluster here would use. Returns its new directory.
fn set_ca_aside(dir: &Path) -> Result<Option<PathBuf>, Failure> {
    let pki = dir.join("pki");
    if !pki.join("ca.key").exists() {
        return Ok(None);
    }

    let aside = tempfile::Builder::new().prefix("left-").tempdir_in(dir)?.keep().join("pki");
    std::fs::rename(&pki, &aside).map_err(|error| format!("move {}: {error}", pki.display()))?;
    Ok(Some(aside))
}

/// Runs the removal. The files of a rootless node's subordinate users can be deleted only in a user namespace.
fn remove(removal: &Removal) -> Result<Vec<String>, Failure> {
    let removed = removal.run();
    if removed.is_ok() || host::is_root() {
        return removed;
    }

    for tree in removal.paths() {
        if !tree.is_dir() || SafeDir::remove_path(&tree).is_ok() {
            continue;
        }
        if let Err(error) = HelperProcess::DeleteTree.run(&tree) {
            tracing::warn!(%error, "failed to delete the files in a user namespace, so some may stay");
            break;
        }
    }
    removal.run()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::procedures::admin::UnattendedInstall;
    use crate::procedures::testing::checked_text;

    #[test]
    fn uninstall_of_cluster_member_needs_leave_or_force() {
        use MachineRole::*;
        for role in [Worker, FirstMember, ControlPlane, Learner, Enrolling, Leaving] {
            let refusal = checked_text(
                plan(Ok(role), Vec::new(), false).unwrap_err(),
                plan(Ok(role), Vec::new(), true),
            );
            assert!(refusal.contains("`cluster leave`") && refusal.contains("--force"), "{refusal}");
            assert!(plan(Ok(role), Vec::new(), true).is_ok());
        }
        assert!(plan(Err("corrupt".into()), Vec::new(), false).is_err());
        assert!([New, First].into_iter().all(|role| plan(Ok(role), Vec::new(), false).is_ok()));
    }

    #[tokio::test]
    async fn uninstall_dry_run_reports_steps_unless_caller_holds_directory() {
        let dir = tempfile::tempdir().unwrap();
        DataDirState::default().write(dir.path()).unwrap();
        let procedure =
            || UninstallProcedure { data_dir: dir.path().into(), dry_run: true, ..Default::default() };

        let report = procedure().execute().await.unwrap();
        assert_eq!((report.dry_run, report.steps.len()), (true, 4));

        let _lock = StateDir::lock(dir.path()).unwrap();
        assert!(procedure().execute().await.is_err_and(|error| error.kind() == crate::ErrorKind::Refused));
    }

    #[tokio::test]
    async fn uninstall_changes_nothing_unless_confirmed() {
        let dir = tempfile::tempdir().unwrap();
        DataDirState::default().write(dir.path()).unwrap();
        let procedure = UninstallProcedure { data_dir: dir.path().into(), ..UninstallProcedure::default() };
        let refused = procedure
            .perform(
                async |_| Err("no".into()),
                async || Err("the service was touched".into()),
                &Reporter::logged(),
            )
            .await;
        assert_eq!(refused.unwrap_err().to_string(), "no");
        assert_eq!(Removal::all(dir.path()).entries(), ["state.json"]);
    }

    #[test]
    fn uninstall_keeps_link_targets_and_mounts() {
        let dir = MachineRole::First.example_dir();
        let disk = tempfile::tempdir().unwrap();
        let target = disk.path().canonicalize().unwrap().join("store");
        std::fs::rename(dir.path().join("store"), &target).unwrap();
        std::os::unix::fs::symlink(&target, dir.path().join("store")).unwrap();

        for point in ["pki", "pki/ca.key"] {
            let mounts = [dir.path().join(point)];
            let refusal = delete_files(&Removal::all(dir.path()), dir.path(), &mounts).unwrap_err();
            assert!(
                refusal.to_string().contains("is a mount point") && dir.path().join("node.json").exists()
            );
        }

        let kept = delete_files(&Removal::all(dir.path()), dir.path(), &[]).unwrap();
        assert_eq!(kept.last().map(Path::new), Some(&*target));
        assert!(target.join("00000001.log").exists() && !dir.path().join("store").exists());
    }

    #[test]
    fn uninstall_deletes_prepared_ca_and_moves_any_other_aside() {
        for is_prepared in [true, false] {
            let files = tempfile::tempdir().unwrap();
            UnattendedInstall::new("192.0.2.1").write(files.path()).unwrap();
            let dir = files.path().join("first");
            if !is_prepared {
                std::fs::write(dir.join("pki/ca.key"), "mine").unwrap();
            }
            DataDir::inspect(&dir).unwrap().claim().unwrap();

            let kept = delete_files(&Removal::all(&dir), &dir, &[]).unwrap();
            let aside = kept.iter().find_map(|entry| entry.strip_suffix(" (the CA that was provided)"));
            let key = aside.map(|pki| std::fs::read_to_string(format!("{pki}/ca.key")).unwrap());
            assert_eq!(key.as_deref(), (!is_prepared).then_some("mine"));
            assert!(!dir.join("pki/ca.key").exists() && !dir.join("pki/ca.crt").exists());
        }
    }
}
