//! The `cluster uninstall` subcommand, which removes the cluster and its data from this machine.

use std::io::IsTerminal;

use clap::Args;
use kube_cluster_compose::Failure;
use kube_cluster_machine::internal::{Reporter, perform};
use kube_cluster_machine::procedure::UninstallProcedure;
use kube_cluster_machine::{CustomBackends, RuntimeChoice};
use kube_cluster_programs::progress::Progress;

use super::DataDirFlag;
use crate::cli::cluster::flags::paths::parse_runtime;
use crate::cli::cluster::service;

#[derive(Args, Debug)]
pub(super) struct UninstallCommand {
    /// Do not ask for confirmation. Required without a terminal.
    #[arg(long, short)]
    yes: bool,
    /// Uninstall even if this machine has not left a cluster of several machines.
    #[arg(long)]
    force: bool,
    /// Run the checks and print the steps without applying them.
    #[arg(long)]
    dry_run: bool,
    /// The container runtime that the cluster ran with, if the data directory does not record it.
    #[arg(long, value_parser = parse_runtime, value_name = "RUNTIME")]
    runtime: Option<RuntimeChoice>,
    #[command(flatten)]
    dir: DataDirFlag,
}

impl UninstallCommand {
    pub(super) async fn run(self, backends: CustomBackends) -> Result<(), Failure> {
        let Self { yes, force, dry_run, runtime, dir } = self;

        let mut procedure = UninstallProcedure::default();
        procedure.data_dir = dir.data_dir.clone();
        procedure.runtime = runtime;
        procedure.force = force;
        procedure.dry_run = dry_run;
        procedure.backends = backends;

        perform::uninstall(
            procedure,
            async |consequences: String| if yes { Ok(()) } else { confirm(&consequences).await },
            async || service::uninstall_for(&dir.data_dir).await,
            &Reporter::printing(),
        )
        .await
    }
}

/// Shows the consequences, and fails unless the user types `yes`.
async fn confirm(consequences: &str) -> Result<(), Failure> {
    if !std::io::stdin().is_terminal() || !std::io::stdout().is_terminal() {
        return Err(format!("{consequences}\nThere is no terminal to confirm that on: pass --yes").into());
    }

    Progress::new().say(&format!("{consequences}\nType yes to continue:"));
    let answer = read_line().await?;
    if answer.trim() != "yes" {
        return Err("not confirmed; nothing was changed".into());
    }
    Ok(())
}

/// Reads a line of standard input, which is empty at its end.
async fn read_line() -> Result<String, Failure> {
    // Unlike a blocking task, a thread does not delay the exit after Ctrl-C.
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().spawn(move || sender.send(std::io::stdin().lines().next()))?;

    match receiver.await? {
        Some(line) => Ok(line?),
        None => Ok(String::new()),
    }
}
