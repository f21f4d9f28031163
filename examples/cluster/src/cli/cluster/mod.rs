//! The command line of the `cluster` binary. Converts flags and `config.yaml` to a
//! [`MachineConfig`](crate::machine::MachineConfig).

mod command;
mod config_file;
mod flags;
mod service;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::CommandFactory;
use kube_cluster_machine::CustomBackends;
use kube_cluster_machine::internal::{allow_upgrades, main_with, set_build};
use kube_cluster_programs::stdio;

use command::Command;
use flags::Flags;

/// The name of the subcommand that emulates kind, and of a link to this program that runs it.
const KIND: &str = "kind";

/// The entry point of the `cluster` binary. Call it first in `main`, because the process may have been
/// started as a pod's runtime shim.
pub fn main() -> ExitCode {
    CliRunner::default().main()
}

/// Runs the complete `cluster` CLI, with all flags and subcommands, on custom backends.
///
/// ```no_run
/// use kube_cluster::cli::cluster::CliRunner;
/// use kube_cluster::machine::CustomBackends;
///
/// fn main() -> std::process::ExitCode {
///     let backends = CustomBackends::default().cluster(|cluster| cluster.controllers(["*", "-cronjob"]));
///     CliRunner::new(backends).main()
/// }
/// ```
#[derive(Debug, Default)]
pub struct CliRunner {
    backends: CustomBackends,
    version: Option<&'static str>,
}

impl CliRunner {
    /// Creates a runner that uses `backends` to run the machine, and to remove its pods.
    pub fn new(backends: CustomBackends) -> Self {
        Self { backends, version: None }
    }

    /// Sets the text that `--version` prints after the program's name. Default: this crate's version.
    #[must_use]
    pub fn version(mut self, version: &'static str) -> Self {
        self.version = Some(version);
        self
    }

    /// Runs the CLI like [`main`], but with this runner's backends.
    pub fn main(self) -> ExitCode {
        if let Some(version) = self.version {
            set_build(version);
        }
        allow_upgrades();

        main_with(|| {
            let command = parse_or_exit(self.version.unwrap_or(env!("CARGO_PKG_VERSION")));
            command.exit_if_standalone();
            (command.runtime(), command.log_setup(), move |shutdown| command.run(self.backends, shutdown))
        })
    }
}

/// Parses the command line and the config file. Exits after printing an error, the help or `version`.
fn parse_or_exit(version: &'static str) -> Command {
    let arguments = command_line();
    let is_kind = arguments.get(1).is_some_and(|word| word == KIND);

    match config_file::parse_with(Command::command().version(version), arguments) {
        Ok(command) => command,
        Err(error) => {
            let status = stdio::print_clap_error(&error);
            // For a wrong command line, kind exits with 1 where clap exits with 2.
            let status = if is_kind && status != 0 { 1 } else { status };
            std::process::exit(status.into())
        }
    }
}

/// Returns the arguments. Those of a program that is linked as `kind` are for that subcommand.
fn command_line() -> Vec<OsString> {
    let mut arguments: Vec<OsString> = std::env::args_os().collect();
    if arguments.first().is_some_and(|program| Path::new(program).ends_with(KIND)) {
        arguments.splice(..1, ["cluster".into(), KIND.into()]);
    }
    arguments
}

/// For the test that generates the manual's flag reference.
#[doc(hidden)]
pub mod internal {
    /// Returns clap's definition of `cluster`.
    pub fn definition() -> clap::Command {
        <super::Command as clap::CommandFactory>::command()
    }
}
