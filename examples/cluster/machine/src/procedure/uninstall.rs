//! `cluster uninstall`: removes the cluster from a machine, with its data.

mod files;

use std::fmt;
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::StateDir;

use super::leave::stop_process;
use super::plan::execute;
use crate::join::{MachineRole, PersistedJoinState};
use crate::{CustomBackends, MachineConfig, Runtime, clean};

/// Stops the cluster's process and pods on this machine, reverts the changes to the host, and deletes the data.
/// Files in the data directory that the cluster does not use are kept.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct UninstallProcedure {
    /// The machine's data directory.
    pub data_dir: PathBuf,
    /// The container runtime that has the pods. Default: the one that the data directory shows.
    pub runtime: Option<Runtime>,
    /// Uninstall even if the machine has not left a cluster of several machines.
    pub force: bool,
    /// Runs the checks and prints the steps without changing anything.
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
            Self::DeleteData(entries) => write!(f, "delete {}", entries.join(", ")),
        }
    }
}

impl UninstallProcedure {
    /// Uninstalls, if `confirm` accepts a description of what will be lost. `remove_service` keeps a service
    /// manager from starting the machine again.
    ///
    /// # Errors
    /// Fails if the directory is no data directory, if something else is mounted below it, or with the errors of the
    /// two functions. Without `force`, also fails if the machine is still a member of a larger cluster.
    pub async fn run(
        self,
        confirm: impl AsyncFnOnce(String) -> Result<(), Failure>,
        remove_service: impl AsyncFn() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let dir = self.data_dir.as_path();
        files::check_is_data_dir(dir)?;
        let role =
            PersistedJoinState::read(dir).map(|records| records.role).map_err(|error| error.to_string());
        let (entries, machine) = (files::list(dir)?.own, self.machine()?);
        let scope = match role {
            Ok(MachineRole::First) => "This ends the cluster, also for any nodes that have joined it. It",
            _ => "This",
        };
        let steps = plan(role, entries.clone(), self.force)?;
        if !self.dry_run {
            confirm(format!(
                "{scope} stops all pods here, and deletes the store, keys, volumes, images and backups in {}:\n  {}",
                dir.display(),
                entries.join(" ")
            ))
            .await?;
        }
        execute(steps, self.dry_run, async |step| match step {
            UninstallStep::RemoveService => remove_service().await,
            UninstallStep::StopProcess => stop_process(dir).await.map(drop),
            UninstallStep::CleanHost => clean(machine.clone()).await,
            UninstallStep::DeleteData(_) => delete(dir).await,
        })
        .await
    }

    fn machine(&self) -> Result<MachineConfig, Failure> {
        let dir = &self.data_dir;
        let mut machine = MachineConfig::stored(dir).unwrap_or_else(|_| MachineConfig::new(dir));
        machine.backends = self.backends.clone();
        machine.node.runtime = self.runtime.clone().or(machine.node.runtime.take());
        // The embedded runtime keeps `sandboxes`. Pods of another runtime would go on running without their files.
        let has_pods = dir.join("kubelet/pods").read_dir().is_ok_and(|mut pods| pods.next().is_some());
        let is_guess = machine.node.runtime.is_none() && machine.runtime() == Runtime::Embedded;
        if has_pods && is_guess && !dir.join("sandboxes").exists() {
            return Err(
                "this machine's pods are not in the embedded runtime: pass the --runtime that it ran with"
                    .into(),
            );
        }
        Ok(machine)
    }
}

fn plan(
    role: Result<MachineRole, String>,
    entries: Vec<String>,
    force: bool,
) -> Result<Vec<UninstallStep>, String> {
    match role {
        _ if force => {}
        Ok(MachineRole::New | MachineRole::First) => {}
        Ok(MachineRole::Leaving) => {
            return Err("`cluster leave` was interrupted: run it again first, or use --force".into());
        }
        Ok(MachineRole::Worker) => {
            return Err("this machine is a node of a cluster: run `cluster leave` first, or use --force and `kubectl delete node`".into());
        }
        Ok(_) => {
            return Err("this machine is an etcd member, and the others may lose their quorum without it: run `cluster leave` first. \
                Use --force for the last member, or if the whole cluster goes"
                .into());
        }
        Err(error) => {
            return Err(format!(
                "cannot tell whether this machine has left its cluster ({error}): use --force"
            ));
        }
    }
    use UninstallStep::{CleanHost, DeleteData, RemoveService, StopProcess};
    Ok(vec![RemoveService, StopProcess, CleanHost, DeleteData(entries)])
}

async fn delete(dir: &Path) -> Result<(), Failure> {
    let (_lock, path) = (StateDir::open(dir)?, dir.canonicalize()?);
    let kept =
        tokio::task::spawn_blocking(move || files::delete(&path, &std::fs::read("/proc/self/mounts")?))
            .await??;
    Progress::new().say(&match kept.is_empty() {
        true => format!("the cluster's data in {} is deleted", dir.display()),
        false => format!(
            "the cluster's data in {} is deleted; other files stay: {}",
            dir.display(),
            kept.join(" ")
        ),
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uninstall_of_cluster_member_needs_leave_or_force() {
        use MachineRole::*;
        for role in [Worker, FirstMember, ControlPlane, Learner, Enrolling, Leaving] {
            let refusal = plan(Ok(role), Vec::new(), false).unwrap_err();
            assert!(refusal.contains("`cluster leave`") && refusal.contains("--force"), "{refusal}");
            assert!(plan(Ok(role), Vec::new(), true).is_ok());
        }
        assert!(plan(Err("corrupt".into()), Vec::new(), false).is_err());
        assert!([New, First].into_iter().all(|role| plan(Ok(role), Vec::new(), false).is_ok()));
    }

    #[tokio::test]
    async fn uninstall_changes_nothing_unless_confirmed() {
        let dir = tempfile::tempdir().unwrap();
        crate::maintenance::state::DataDirState::default().write(dir.path()).unwrap();
        let procedure = UninstallProcedure { data_dir: dir.path().into(), ..UninstallProcedure::default() };
        let refused =
            procedure.run(async |_| Err("no".into()), async || Err("the service was touched".into())).await;
        assert_eq!(refused.unwrap_err().to_string(), "no");
        assert_eq!(files::list(dir.path()).unwrap().own, ["state.json"]);
    }
}
