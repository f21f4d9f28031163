//! `cluster token`: who may join, and until when.

use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::Client;
use kube::api::{DeleteParams, DynamicObject, ListParams};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{client, host};
use kube_node::identity::{BootstrapToken, ClusterInfo, KeyHash};
use serde_json::{Value, json};

use super::publish::BOOTSTRAPPERS;
use crate::ha;
use crate::ha::SharedKeys;

const TYPE: &str = "bootstrap.kubernetes.io/token";
const NAME: &str = "bootstrap-token-";
/// How often it is looked whether a token counts, which takes some milliseconds, or as long as controllers need to take over.
const MAX_POLLS: usize = 2400;
const PAUSE: Duration = Duration::from_millis(25);

/// What can be done about tokens.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum TokenCommand {
    /// Create a bootstrap token and print it.
    Create {
        /// The token's lifetime, such as 30m or 24h; 0 never expires.
        #[arg(long, default_value = "24h", value_parser = lifetime, value_name = "TIME")]
        ttl: SignedDuration,
        /// A description of the token's purpose.
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        /// Print the full `cluster join` command.
        #[arg(long)]
        print_join_command: bool,
        /// Print a command that joins a control plane node. The first time, this machine restarts its control plane as static
        /// pods.
        #[arg(long, requires = "print_join_command")]
        control_plane: bool,
        #[command(flatten)]
        of: Administrator,
    },
    /// List bootstrap tokens.
    List {
        #[command(flatten)]
        of: Administrator,
    },
    /// Delete a bootstrap token. Nodes that joined with it are not affected.
    Delete {
        /// The token, or its ID (the part before the dot).
        #[arg(value_name = "TOKEN")]
        token: String,
        #[command(flatten)]
        of: Administrator,
    },
}

/// Whose tokens.
#[derive(Args, Clone, Debug)]
pub(crate) struct Administrator {
    /// The cluster's data directory.
    #[arg(long, default_value_os_t = host::default_data_dir(), value_parser = host::absolute, value_name = "DIR")]
    data_dir: PathBuf,
    /// The administrator's kubeconfig [default: DATA_DIR/admin.kubeconfig].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

impl Administrator {
    async fn client(&self) -> Result<Client, Failure> {
        let kubeconfig = self.kubeconfig.clone().unwrap_or_else(|| self.data_dir.join("admin.kubeconfig"));
        if !kubeconfig.exists() {
            let file = kubeconfig.display();
            return Err(format!(
                "{file} does not exist: on a control plane node, pass the admin kubeconfig with --kubeconfig"
            )
            .into());
        }
        client::from_kubeconfig(&kubeconfig).await
    }
}

fn lifetime(text: &str) -> Result<SignedDuration, String> {
    let read = if text == "0" { Ok(SignedDuration::ZERO) } else { text.parse::<SignedDuration>() };
    read.ok()
        .filter(|time| !time.is_negative())
        .ok_or_else(|| "expected a duration such as 30m or 24h, or 0".to_owned())
}

impl TokenCommand {
    /// Does it and prints what came of it.
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let terminal = Progress::new();
        match self {
            Self::Create { ttl, description, control_plane: true, of, .. } => {
                terminal.say(&control_plane_line(&of, ttl, description).await?);
            }
            Self::Create { ttl, description, print_join_command, of, .. } => {
                let client = of.client().await?;
                let (token, data) = create(&client, ttl, description).await?;
                terminal.say(&if print_join_command { join_line(&data, &token)? } else { text(&token) });
            }
            Self::List { of } => {
                let tokens = objects::namespaced::<Secret>(&of.client().await?, "kube-system");
                let params = ListParams::default().fields(&format!("type={TYPE}"));
                terminal.say(&table(&tokens.list(&params).await?.items));
            }
            Self::Delete { token, of } => {
                let id = token.split('.').next().unwrap_or_default();
                let tokens = objects::namespaced::<Secret>(&of.client().await?, "kube-system");
                tokens.delete(&format!("{NAME}{id}"), &DeleteParams::default()).await?;
                terminal.say(&format!("the token {id} is deleted"));
            }
        }
        Ok(())
    }
}

fn text(token: &BootstrapToken) -> String {
    format!("{}.{}", token.id(), token.secret())
}

fn secret(token: &BootstrapToken, ttl: SignedDuration, description: Option<String>, now: Timestamp) -> Value {
    let mut data = json!({"token-id": token.id(), "token-secret": token.secret(), "auth-extra-groups": BOOTSTRAPPERS,
        "usage-bootstrap-authentication": "true", "usage-bootstrap-signing": "true"});
    if let Some(end) = now.checked_add(ttl).ok().filter(|_| !ttl.is_zero()) {
        data["expiration"] = end.round(jiff::Unit::Second).unwrap_or(end).to_string().into();
    }
    if let Some(description) = description {
        data["description"] = description.into();
    }
    json!({"metadata": {"name": format!("{NAME}{}", token.id())}, "type": TYPE, "stringData": data})
}

/// Makes a token and waits until the cluster vouches for itself with it; what the cluster says of itself then.
async fn create(
    client: &Client,
    ttl: SignedDuration,
    description: Option<String>,
) -> Result<(BootstrapToken, Value), Failure> {
    let token = BootstrapToken::generate()?;
    let tokens = objects::namespaced::<Secret>(client, "kube-system");
    objects::create(&tokens, secret(&token, ttl, description, Timestamp::now())).await?;
    let (maps, signature) =
        (objects::namespaced::<ConfigMap>(client, "kube-public"), format!("jws-kubeconfig-{}", token.id()));
    for _ in 0..MAX_POLLS {
        let map = maps.get_opt("cluster-info").await?;
        if let Some(map) = map.filter(|map| map.data["data"][&signature].is_string()) {
            return Ok((token, map.data["data"].clone()));
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err("kube-public/cluster-info has not been signed with the new token: is kube-controller-manager running?"
        .into())
}

/// What to type on the next machine.
fn join_line(data: &Value, token: &BootstrapToken) -> Result<String, Failure> {
    let info = ClusterInfo::read(&serde_json::from_value(data.clone())?)?;
    let (server, hash) = (info.server.trim_start_matches("https://"), KeyHash::of_certificate(&info.ca_pem)?);
    let host = server.rsplit_once(':').map_or(server, |(host, _)| host).trim_matches(['[', ']']);
    if host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback()) {
        return Err(format!(
            "the API server is at {server}, which other machines cannot reach: start the cluster with --advertise-address"
        )
        .into());
    }
    Ok(format!("cluster join {server} --token {} --ca-hash {hash}", text(token)))
}

/// The same for one that is to get the cluster's keys.
async fn control_plane_line(
    of: &Administrator,
    ttl: SignedDuration,
    description: Option<String>,
) -> Result<String, Failure> {
    let (client, keys) = (of.client().await?, SharedKeys::read(&of.data_dir)?);
    let membership = ha::ask(&of.data_dir, &client).await?;
    let (token, data) = create(&client, ttl, description).await?;
    let key = keys.upload(&client, &membership, &format!("{NAME}{}", token.id())).await?;
    Ok(format!("{} --control-plane --certificate-key {key}", join_line(&data, &token)?))
}

fn table(tokens: &[DynamicObject]) -> String {
    let field = |token: &DynamicObject, key: &str| {
        let value = token.data["data"][key].as_str().and_then(|value| STANDARD.decode(value).ok());
        value.and_then(|value| String::from_utf8(value).ok()).unwrap_or_default()
    };
    let mut lines = vec![format!("{:<24} {:<21} DESCRIPTION", "TOKEN", "EXPIRES")];
    lines.extend(tokens.iter().map(|token| {
        let whole = format!("{}.{}", field(token, "token-id"), field(token, "token-secret"));
        let end = Some(field(token, "expiration")).filter(|end| !end.is_empty());
        format!("{whole:<24} {:<21} {}", end.as_deref().unwrap_or("never"), field(token, "description"))
    }));
    lines.iter().map(|line| line.trim_end()).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> BootstrapToken {
        "abcdef.0123456789abcdef".parse().unwrap()
    }

    #[test]
    fn the_line_says_where_whom_and_with_what() {
        let dir = tempfile::tempdir().unwrap();
        let pki = kube_api::pki::Pki::open(dir.path(), Timestamp::now()).unwrap();
        let line = |server: &str| join_line(&ClusterInfo::new(server, pki.ca_pem()).to_data(), &token());
        let hash = KeyHash::of_certificate(pki.ca_pem()).unwrap();
        let expected =
            format!("cluster join 192.0.2.1:6443 --token abcdef.0123456789abcdef --ca-hash {hash}");
        assert_eq!(line("https://192.0.2.1:6443").unwrap(), expected);
        for loopback in ["https://127.0.0.1:6443", "https://[::1]:6443"] {
            assert!(line(loopback).unwrap_err().to_string().contains("--advertise-address"));
        }
    }

    #[test]
    fn a_token_ends_when_it_was_told_to() {
        let now: Timestamp = "2026-01-01T00:00:00.5Z".parse().unwrap();
        let end = |ttl: &str| {
            secret(&token(), lifetime(ttl).unwrap(), None, now)["stringData"]["expiration"].clone()
        };
        assert_eq!(end("24h"), "2026-01-02T00:00:01Z");
        assert_eq!(end("0"), Value::Null);
        for wrong in ["", "soon", "-1h", "24"] {
            assert!(lifetime(wrong).is_err(), "{wrong}");
        }
    }
}
