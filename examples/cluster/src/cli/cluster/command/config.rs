//! The `cluster config` subcommands, which validate and show the configuration.

mod show;
mod start;

use clap::Subcommand;
use kube_cluster_compose::Failure;
use kube_cluster_machine::internal::effective_settings;
use kube_cluster_machine::{CustomBackends, admin};
use kube_cluster_programs::progress::Progress;

pub(super) use start::StartArguments;

#[derive(Subcommand, Debug)]
pub(super) enum ConfigCommand {
    /// Validate the configuration and the files that it references, as startup would. Does not start or
    /// change anything.
    Validate(StartArguments),
    /// Print the value that each setting has at the next start, and where it comes from. Secrets are redacted.
    Show(StartArguments),
}

impl ConfigCommand {
    pub(super) async fn run(self, backends: CustomBackends) -> Result<(), Failure> {
        let (Self::Validate(arguments) | Self::Show(arguments)) = &self;
        let command_line = arguments.resolve()?;
        let (mut config, join_request) = command_line.config()?;
        config.backends = backends;

        let output = match self {
            Self::Validate(_) => {
                admin::validate_config(config, join_request.as_ref()).await?;
                "the configuration is valid".to_owned()
            }
            Self::Show(_) => {
                let settings = effective_settings(config).await?;
                show::settings_table(&command_line, settings)
            }
        };
        Progress::new().say(&output);
        Ok(())
    }
}
