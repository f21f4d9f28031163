//! The `cluster token` subcommands, which manage bootstrap tokens.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use jiff::SignedDuration;
use kube_cluster_compose::Failure;
use kube_cluster_machine::admin::{self, TokenOutputFormat};
use kube_cluster_programs::host;
use kube_cluster_programs::progress::Progress;

/// Manage bootstrap tokens.
#[derive(Subcommand, Clone, Debug)]
pub(super) enum TokenCommand {
    /// Create a bootstrap token and print it.
    Create {
        /// The token's lifetime, such as 30m or 24h; 0 never expires.
        #[arg(long, default_value = "24h", value_parser = parse_ttl, value_name = "DURATION")]
        ttl: SignedDuration,
        /// A description of the token's purpose.
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        /// Print the full `cluster join` command.
        #[arg(long)]
        print_join_command: bool,
        /// Print a command that joins a control plane node. The first time, this machine restarts its control plane.
        #[arg(long, requires = "print_join_command")]
        control_plane: bool,
        #[command(flatten)]
        of: AdminFlags,
    },
    /// List bootstrap tokens.
    List {
        #[command(flatten)]
        of: AdminFlags,
    },
    /// Delete a bootstrap token. Nodes that joined with it are not affected.
    Delete {
        /// The token, or its ID (the part before the dot).
        #[arg(value_name = "TOKEN")]
        token: String,
        #[command(flatten)]
        of: AdminFlags,
    },
}

/// Flags that locate the cluster's data directory and admin kubeconfig.
#[derive(Args, Clone, Debug)]
pub(super) struct AdminFlags {
    /// The cluster's data directory.
    #[arg(long, default_value_os_t = host::default_data_dir(), value_parser = host::absolute, value_name = "DIR")]
    data_dir: PathBuf,
    /// The administrator's kubeconfig [default: DATA_DIR/admin.kubeconfig].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

fn parse_ttl(text: &str) -> Result<SignedDuration, String> {
    kube_api_values::duration::parse_setting(text)
        .ok()
        .filter(|time| !time.is_negative())
        .ok_or_else(|| "expected a duration such as 30m or 24h, or 0".to_owned())
}

impl From<AdminFlags> for admin::ClusterAdminAccess {
    fn from(AdminFlags { data_dir, kubeconfig }: AdminFlags) -> Self {
        Self::new(data_dir, kubeconfig)
    }
}

impl TokenCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        match self {
            Self::Create { ttl, description, print_join_command, control_plane, of } => {
                let output = match (control_plane, print_join_command) {
                    (true, _) => TokenOutputFormat::ControlPlaneJoinCommand,
                    (false, true) => TokenOutputFormat::JoinCommand,
                    (false, false) => TokenOutputFormat::Token,
                };
                admin::ClusterAdminAccess::from(of).create_token(ttl, description, output).await
            }
            Self::List { of } => admin::ClusterAdminAccess::from(of).list_tokens().await,
            Self::Delete { token, of } => delete(&of.into(), &token).await,
        }
    }
}

async fn delete(access: &admin::ClusterAdminAccess, token: &str) -> Result<(), Failure> {
    access.revoke_token(token).await?;

    let id = token.split('.').next().unwrap_or_default();
    Progress::new().say(&format!("the token {id} is deleted"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_ttl_parses_duration_or_zero() {
        assert_eq!(
            (parse_ttl("0"), parse_ttl("90m")),
            (Ok(SignedDuration::ZERO), Ok(SignedDuration::from_mins(90)))
        );
        for invalid in ["", "soon", "-1h", "24"] {
            assert!(parse_ttl(invalid).is_err(), "{invalid}");
        }
    }
}
