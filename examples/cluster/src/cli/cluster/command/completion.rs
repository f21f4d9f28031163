//! The `cluster completion` subcommand.

use clap::{Args, CommandFactory};
use clap_complete::Shell;
use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;

use crate::cli::cluster::{Command, config_file};

#[derive(Args, Debug)]
pub(super) struct CompletionCommand {
    /// The shell to complete in.
    #[arg(value_name = "SHELL")]
    shell: Shell,
}

impl CompletionCommand {
    pub(super) fn run(self) -> Result<(), Failure> {
        Progress::new().say(self.script()?.trim_end());
        Ok(())
    }

    /// Completes the name under which this program was started, which differs for a custom binary.
    fn script(&self) -> Result<String, Failure> {
        let program = std::path::PathBuf::from(std::env::args_os().next().unwrap_or_default());
        let name = program.file_name().and_then(|name| name.to_str()).unwrap_or("cluster");
        let mut command = config_file::with_config(Command::command());
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut command, name, &mut script);
        Ok(String::from_utf8(script)?)
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    #[test]
    fn completion_of_every_shell_has_subcommands_and_flags() {
        for &shell in Shell::value_variants() {
            let script = CompletionCommand { shell }.script().unwrap();
            assert!(
                ["raise-version", "log-format", "rotate-ca"].iter().all(|word| script.contains(word)),
                "{shell}"
            );
        }
    }
}
