//! The `cluster prepare` subcommand, which writes the files for an unattended install.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use kube_cluster_compose::Failure;
use kube_cluster_machine::internal::UnattendedInstall;
use kube_cluster_programs::progress::Progress;

#[derive(Args, Debug)]
pub(super) struct PrepareCommand {
    /// The directory to create. It gets a subdirectory for each role.
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// The address at which the other machines will reach the first one.
    #[arg(long, value_name = "HOST[:PORT]")]
    address: String,
    /// Also prepare for further control plane nodes.
    #[arg(long)]
    control_plane: bool,
    /// The tokens' lifetime, counted from now.
    #[arg(long, default_value = "24h", value_parser = kube_api_values::duration::parse_unsigned, value_name = "DURATION")]
    ttl: Duration,
}

impl PrepareCommand {
    pub(super) fn run(self) -> Result<(), Failure> {
        let Self { dir, address, control_plane, ttl } = self;

        let mut install = UnattendedInstall::new(address);
        install.control_plane = control_plane;
        install.ttl = ttl;
        let prepared = install.write(&dir)?;

        let terminal = Progress::new();
        terminal.say(&format!("CA hash: {}", prepared.ca_hash));
        terminal.say(&format!("The tokens expire at {}.\n", prepared.expires));
        terminal.say(&format!(
            "Copy the contents of {} into the data directory of exactly one machine, and give each\n\
             other machine those of its role. Then run `cluster service install` on all, in any order.",
            dir.join("first").display()
        ));
        Ok(())
    }
}
