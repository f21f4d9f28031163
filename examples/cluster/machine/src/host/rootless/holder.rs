//! Finds or starts the process that holds the namespaces of a rootless node.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use kube_cluster_compose::Failure;
use kube_cluster_programs::state_dir::make_private;
use kube_cluster_programs::{host, json_file};
use kube_node_host::daemon::close_inherited_files;
use serde::{Deserialize, Serialize};

use super::process::Process;
use super::{cgroup, entry, id_map, limitation, members, state_dir};

/// A failed exchange with the holder.
#[derive(Debug, thiserror::Error)]
pub(super) enum HolderError {
    #[error("the holder of the namespaces has exited")]
    Exited,
    #[error("no pipe to the holder")]
    NoStdin,
    #[error("no pipe from the holder")]
    NoStdout,
    /// The holder has failed at a step, and has reported this line.
    #[error("{report}")]
    StepFailed { report: String },
}

/// The holder, as recorded in the data directory.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Holder {
    pub(crate) process: Process,
    /// The inode number of the user namespace.
    user_namespace: u64,
    /// The delegated cgroup, as a path in the cgroup v2 hierarchy.
    pub(crate) cgroup: Option<String>,
}

impl Holder {
    /// Returns the holder of this data directory, if it is running.
    pub(super) fn find(data_dir: &Path) -> Result<Option<Self>, Failure> {
        match json_file::read::<Self>(&record(data_dir))? {
            Some(holder) if holder.process.is_running()? => Ok(Some(holder)),
            _ => Ok(None),
        }
    }

    /// Returns the running holder, or starts one. The caller holds the data directory's lock.
    pub(super) async fn find_or_start(data_dir: &Path) -> Result<Self, Failure> {
        if let Some(holder) = Self::find(data_dir)? {
            return Ok(holder);
        }

        if let Some(former) = json_file::read::<Self>(&record(data_dir))? {
            // Pods that outlived a killed holder are connected to its network namespace, not to the new one.
            if let Some(survivor) = members::find_survivor(former.user_namespace, data_dir) {
                members::kill_all(&survivor).await?;
            }
            cgroup::remove(former.cgroup.as_deref());
        }

        let (holder, starting) = StartingHolder::start(data_dir)?;
        make_private(&state_dir(data_dir))?;
        json_file::write(&record(data_dir), &holder)?;

        starting.keep()?;
        Ok(holder)
    }
}

pub(super) fn record(data_dir: &Path) -> PathBuf {
    state_dir(data_dir).join("holder.json")
}

/// The steps for which a holder waits, in their order.
#[derive(Clone, Copy)]
enum Step {
    CreateUserNamespace,
    CreateOtherNamespaces,
    CheckHost,
    Keep,
}

/// A holder during the exchange that [`super::hold`] describes. Dropping it ends the process.
pub(crate) struct StartingHolder {
    child: Child,
    cgroup: Option<String>,
    is_kept: bool,
}

impl StartingHolder {
    /// Creates the namespaces, and checks in them that containers can run with their data in `dir`.
    pub(super) fn start(dir: &Path) -> Result<(Holder, Self), Failure> {
        Self::start_as(super::HOLDER_ARGUMENT, dir)
    }

    /// Starts this executable in a role that takes the same steps as the holder.
    pub(crate) fn start_as(role: &str, dir: &Path) -> Result<(Holder, Self), Failure> {
        let program = entry::program()?;
        // By default, systemd would limit all pods together to 15 % of the PIDs.
        let scope = cgroup::in_scope(&program, &["--property=Delegate=yes", "--property=TasksMax=infinity"]);
        let scoped = scope.map(|command| Self::spawn(command, role, dir));
        let has_scope = matches!(scoped, Some(Ok(_)));
        let mut starting = match scoped {
            Some(Ok(starting)) => starting,
            Some(Err(error)) => {
                tracing::debug!(%error, "failed to start the holder in a systemd scope, so it runs without one");
                Self::spawn(Command::new(&program), role, dir)?
            }
            None => Self::spawn(Command::new(&program), role, dir)?,
        };

        let process = Process::find(starting.child.id())?.ok_or(HolderError::Exited)?;
        starting.cgroup = cgroup::delegate(&process, has_scope);
        starting.create_namespaces(&process).map_err(limitation::namespaces_denied)?;
        starting.step(Step::CheckHost)?;

        let user_namespace = members::user_namespace(&process.proc_dir()).ok_or(HolderError::Exited)?;
        Ok((Holder { process, user_namespace, cgroup: starting.cgroup.clone() }, starting))
    }

    /// Takes the last step, after which the process outlives this one.
    pub(crate) fn keep(mut self) -> Result<(), Failure> {
        self.send(Step::Keep)?;
        self.is_kept = true;
        Ok(())
    }

    fn spawn(mut command: Command, role: &str, dir: &Path) -> Result<Self, Failure> {
        close_inherited_files(&mut command).arg(role).arg(dir).current_dir("/");
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let mut starting = Self { child, cgroup: None, is_kept: false };
        starting.receive()?;
        Ok(starting)
    }

    fn create_namespaces(&mut self, process: &Process) -> Result<(), Failure> {
        self.step(Step::CreateUserNamespace)?;
        if !host::is_root() {
            id_map::write(process)?;
        }
        self.step(Step::CreateOtherNamespaces)
    }

    /// Lets the holder take its next step, and waits for the outcome.
    fn step(&mut self, step: Step) -> Result<(), Failure> {
        self.send(step)?;
        self.receive()
    }

    fn send(&mut self, step: Step) -> Result<(), Failure> {
        // The holder takes the steps in a fixed order, so a line holds only the step's argument.
        let argument = match step {
            Step::CreateOtherNamespaces => self.cgroup.as_deref().unwrap_or_default(),
            Step::CreateUserNamespace | Step::CheckHost | Step::Keep => "",
        };

        let input = self.child.stdin.as_mut().ok_or(HolderError::NoStdin)?;
        Ok(writeln!(input, "{argument}")?)
    }

    /// Reads the report of a step, which is an empty line or the error.
    fn receive(&mut self) -> Result<(), Failure> {
        let output = self.child.stdout.as_mut().ok_or(HolderError::NoStdout)?;
        let mut line = String::new();
        if BufReader::new(output).read_line(&mut line)? == 0 {
            return Err(HolderError::Exited.into());
        }

        match line.trim() {
            "" => Ok(()),
            report => Err(HolderError::StepFailed { report: report.to_owned() }.into()),
        }
    }
}

impl Drop for StartingHolder {
    fn drop(&mut self) {
        if !self.is_kept {
            let _gone = self.child.kill().and_then(|()| self.child.wait());
            cgroup::remove(self.cgroup.as_deref());
        }
    }
}
