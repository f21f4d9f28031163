//! The `cluster token` subcommands, which manage bootstrap tokens.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use kube_cluster_compose::Failure;
use kube_cluster_machine::JoinRequest;
use kube_cluster_machine::admin::{ClusterAdminAccess, JoinRole, TokenInfo};
use kube_cluster_machine::internal::format_token;
use kube_cluster_programs::host;
use kube_cluster_programs::progress::Progress;

/// Manage bootstrap tokens.
#[derive(Subcommand, Clone, Debug)]
pub(super) enum TokenCommand {
    /// Create a bootstrap token and print it.
    Create {
        /// The token's lifetime, such as 30m or 24h; 0 never expires.
        #[arg(long, default_value = "24h", value_parser = parse_ttl, value_name = "DURATION")]
        ttl: Duration,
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
        admin: AdminFlags,
    },
    /// List bootstrap tokens.
    List {
        #[command(flatten)]
        admin: AdminFlags,
    },
    /// Delete a bootstrap token. Nodes that joined with it are not affected.
    Delete {
        /// The token, or its ID (the part before the dot).
        #[arg(value_name = "TOKEN")]
        token: String,
        #[command(flatten)]
        admin: AdminFlags,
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

impl From<AdminFlags> for ClusterAdminAccess {
    fn from(flags: AdminFlags) -> Self {
        Self::new(flags.data_dir, flags.kubeconfig)
    }
}

impl TokenCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let output = match self {
            Self::Create { ttl, description, print_join_command, control_plane, admin } => {
                let role = if control_plane { JoinRole::ControlPlane } else { JoinRole::Worker };
                let issued = ClusterAdminAccess::from(admin).issue_token(role, ttl, description).await?;
                if print_join_command { join_command(&issued.request)? } else { format_token(&issued.token) }
            }
            Self::List { admin } => {
                let tokens = ClusterAdminAccess::from(admin).tokens().await?;
                table(&tokens)
            }
            Self::Delete { token, admin } => {
                ClusterAdminAccess::from(admin).revoke_token(&token).await?;
                let id = token.split_once('.').map_or(token.as_str(), |(id, _secret)| id);
                format!("the token {id} is deleted")
            }
        };

        Progress::new().say(&output);
        Ok(())
    }
}

/// Parses a token's lifetime. The error is the message that clap shows.
fn parse_ttl(text: &str) -> Result<Duration, &'static str> {
    kube_api_values::duration::parse_unsigned(text)
        .map_err(|_| "expected a duration such as 30m or 24h, or 0")
}

/// Returns the `cluster join` command to run on a new machine.
fn join_command(request: &JoinRequest) -> Result<String, Failure> {
    let JoinRequest {
        address: Some(server), token: Some(token), ca_hash: Some(hash), certificate_key, ..
    } = request
    else {
        return Err("the join request is incomplete".into());
    };

    if is_loopback(server) {
        let remedy = "start the cluster with --advertise-address";
        return Err(
            format!("the API server is at {server}, which other machines cannot reach: {remedy}").into()
        );
    }

    let mut command = format!("cluster join {server} --token {} --ca-hash {hash}", format_token(token));
    if let Some(key) = certificate_key {
        command += &format!(" --control-plane --certificate-key {key}");
    }
    Ok(command)
}

/// Returns whether the host of `HOST:PORT` is a loopback address.
fn is_loopback(server: &str) -> bool {
    let host = server.rsplit_once(':').map_or(server, |(host, _port)| host);
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn table(tokens: &[TokenInfo]) -> String {
    let mut rows = vec![row("TOKEN", "EXPIRES", "DESCRIPTION")];
    for info in tokens {
        let expires = info.expires.map_or("never".to_owned(), |time| time.to_string());
        rows.push(row(&format_token(&info.token), &expires, &info.description));
    }
    rows.join("\n")
}

/// Formats a row. Tokens and timestamps have fixed lengths, so the columns have fixed widths.
fn row(token: &str, expires: &str, description: &str) -> String {
    format!("{token:<24} {expires:<21} {description}").trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_command_includes_server_token_and_ca_hash() {
        let hash = format!("sha256:{}", "0".repeat(64));
        let line = |server: &str| {
            let mut request = JoinRequest::default();
            request.address = Some(server.to_owned());
            request.token = "abcdef.0123456789abcdef".parse().ok();
            request.ca_hash = hash.parse().ok();
            join_command(&request)
        };

        let expected =
            format!("cluster join 192.0.2.1:6443 --token abcdef.0123456789abcdef --ca-hash {hash}");
        assert_eq!(line("192.0.2.1:6443").unwrap(), expected);
        for loopback in ["127.0.0.1:6443", "[::1]:6443"] {
            assert!(line(loopback).unwrap_err().to_string().contains("--advertise-address"));
        }
    }

    #[test]
    fn token_ttl_parses_duration_or_zero() {
        assert_eq!((parse_ttl("0"), parse_ttl("90m")), (Ok(Duration::ZERO), Ok(Duration::from_mins(90))));
        for invalid in ["", "soon", "-1h", "24"] {
            assert!(parse_ttl(invalid).is_err(), "{invalid}");
        }
    }
}
