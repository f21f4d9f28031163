//! Implements `cluster token`, which manages the bootstrap tokens for joining nodes.

use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::Client;
use kube::api::{DeleteParams, DynamicObject, ListParams};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::client;
use kube_cluster_programs::progress::Progress;
use kube_node::identity::{BootstrapToken, ClusterInfo, KeyHash};
use serde_json::{Value, json};

use crate::components::bootstrap::rbac::BOOTSTRAPPERS;
use crate::components::ha;
use crate::state::history::DataDirState;
use crate::state::shared_keys::SharedKeys;

const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";
const SECRET_NAME_PREFIX: &str = "bootstrap-token-";
/// The maximum number of polls for a new token's `cluster-info` signature. Signing takes milliseconds, or as
/// long as a controller manager failover.
const MAX_POLLS: usize = 2400;
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Selects the output of [`ClusterAdminAccess::create_token`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TokenOutputFormat {
    /// Prints only the bootstrap token.
    Token,
    /// Prints the `cluster join` command for a worker node.
    JoinCommand,
    /// Prints the `cluster join` command for a control plane node. The first time, this machine restarts its
    /// control plane as static pods.
    ControlPlaneJoinCommand,
}

/// Admin access to a running control plane node, through its data directory and kubeconfig.
#[derive(Clone, Debug)]
pub struct ClusterAdminAccess {
    pub(super) data_dir: PathBuf,
    pub(super) kubeconfig: Option<PathBuf>,
}

impl ClusterAdminAccess {
    /// Creates the admin handle. `kubeconfig` defaults to `admin.kubeconfig` in the data directory.
    pub fn new(data_dir: PathBuf, kubeconfig: Option<PathBuf>) -> Self {
        Self { data_dir, kubeconfig }
    }

    /// Creates a bootstrap token and prints it. A token with a `ttl` of zero never expires.
    ///
    /// # Errors
    /// Returns an error if the API server is unreachable, or the cluster cannot have additional control plane
    /// nodes.
    pub async fn create_token(
        &self,
        ttl: SignedDuration,
        description: Option<String>,
        output: TokenOutputFormat,
    ) -> Result<(), Failure> {
        let line = match output {
            TokenOutputFormat::ControlPlaneJoinCommand => {
                control_plane_join_command(self, ttl, description).await?
            }
            TokenOutputFormat::JoinCommand => create_signed_token(&self.client().await?, ttl, description)
                .await
                .and_then(|(token, data)| join_command(&data, &token))?,
            TokenOutputFormat::Token => {
                format_token(&create_signed_token(&self.client().await?, ttl, description).await?.0)
            }
        };
        Progress::new().say(&line);
        Ok(())
    }

    /// Prints a table of the bootstrap tokens.
    ///
    /// # Errors
    /// Returns an error if the API server is unreachable.
    pub async fn list_tokens(&self) -> Result<(), Failure> {
        let tokens = objects::namespaced::<Secret>(&self.client().await?, "kube-system");
        let params = ListParams::default().fields(&format!("type={SECRET_TYPE}"));
        Progress::new().say(&format_token_table(&tokens.list(&params).await?.items));
        Ok(())
    }

    /// Deletes a bootstrap token, given as the full token or its ID.
    ///
    /// # Errors
    /// Returns an error if the token does not exist.
    pub async fn delete_token(&self, token: &str) -> Result<(), Failure> {
        let id = token.split('.').next().unwrap_or_default();
        let tokens = objects::namespaced::<Secret>(&self.client().await?, "kube-system");
        tokens.delete(&format!("{SECRET_NAME_PREFIX}{id}"), &DeleteParams::default()).await?;
        Progress::new().say(&format!("the token {id} is deleted"));
        Ok(())
    }

    pub(super) async fn client(&self) -> Result<Client, Failure> {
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

fn format_token(token: &BootstrapToken) -> String {
    format!("{}.{}", token.id(), token.secret())
}

fn token_secret(
    token: &BootstrapToken,
    ttl: SignedDuration,
    description: Option<String>,
    now: Timestamp,
) -> Value {
    let mut data = json!({"token-id": token.id(), "token-secret": token.secret(), "auth-extra-groups": BOOTSTRAPPERS,
        "usage-bootstrap-authentication": "true", "usage-bootstrap-signing": "true"});
    if let Some(expiration) = now.checked_add(ttl).ok().filter(|_| !ttl.is_zero()) {
        data["expiration"] = expiration.round(jiff::Unit::Second).unwrap_or(expiration).to_string().into();
    }
    if let Some(description) = description {
        data["description"] = description.into();
    }
    json!({"metadata": {"name": format!("{SECRET_NAME_PREFIX}{}", token.id())}, "type": SECRET_TYPE, "stringData": data})
}

/// Creates a bootstrap token and waits until `cluster-info` is signed with it. Returns the token and the data
/// of `cluster-info`.
async fn create_signed_token(
    client: &Client,
    ttl: SignedDuration,
    description: Option<String>,
) -> Result<(BootstrapToken, Value), Failure> {
    let token = BootstrapToken::generate()?;
    let tokens = objects::namespaced::<Secret>(client, "kube-system");
    objects::create(&tokens, token_secret(&token, ttl, description, Timestamp::now())).await?;
    let maps = objects::namespaced::<ConfigMap>(client, "kube-public");
    let signature = format!("jws-kubeconfig-{}", token.id());
    for _ in 0..MAX_POLLS {
        let map = maps.get_opt("cluster-info").await?;
        if let Some(map) = map.filter(|map| map.data["data"][&signature].is_string()) {
            return Ok((token, map.data["data"].clone()));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err("kube-public/cluster-info has not been signed with the new token: is kube-controller-manager running?"
        .into())
}

/// Returns the `cluster join` command to run on a new worker node.
fn join_command(data: &Value, token: &BootstrapToken) -> Result<String, Failure> {
    let info = ClusterInfo::read(&serde_json::from_value(data.clone())?)?;
    let server = info.server.trim_start_matches("https://");
    let hash = KeyHash::of_certificate(&info.ca_pem)?;
    let host = server.rsplit_once(':').map_or(server, |(host, _)| host).trim_matches(['[', ']']);
    if host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback()) {
        return Err(format!(
            "the API server is at {server}, which other machines cannot reach: start the cluster with --advertise-address"
        )
        .into());
    }
    Ok(format!("cluster join {server} --token {} --ca-hash {hash}", format_token(token)))
}

/// Creates a token, uploads the cluster's encrypted keys, and returns the `cluster join` command for a new
/// control plane node.
async fn control_plane_join_command(
    administrator: &ClusterAdminAccess,
    ttl: SignedDuration,
    description: Option<String>,
) -> Result<String, Failure> {
    if DataDirState::read(&administrator.data_dir)?.external_store {
        return Err("a control plane on several machines needs the embedded store".into());
    }
    let client = administrator.client().await?;
    let keys = SharedKeys::read(&administrator.data_dir)?;
    let membership = ha::request_promotion(&administrator.data_dir, &client).await?;
    let (token, data) = create_signed_token(&client, ttl, description).await?;
    let key = keys.upload(&client, &membership, &format!("{SECRET_NAME_PREFIX}{}", token.id())).await?;
    Ok(format!("{} --control-plane --certificate-key {key}", join_command(&data, &token)?))
}

fn format_token_table(tokens: &[DynamicObject]) -> String {
    let field = |token: &DynamicObject, key: &str| {
        let value = token.data["data"][key].as_str().and_then(|value| STANDARD.decode(value).ok());
        value.and_then(|value| String::from_utf8(value).ok()).unwrap_or_default()
    };
    let mut lines = vec![format!("{:<24} {:<21} DESCRIPTION", "TOKEN", "EXPIRES")];
    lines.extend(tokens.iter().map(|token| {
        let full_token = format!("{}.{}", field(token, "token-id"), field(token, "token-secret"));
        let expiration = Some(field(token, "expiration")).filter(|expiration| !expiration.is_empty());
        format!(
            "{full_token:<24} {:<21} {}",
            expiration.as_deref().unwrap_or("never"),
            field(token, "description")
        )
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
    fn join_command_includes_server_token_and_ca_hash() {
        let dir = tempfile::tempdir().unwrap();
        let pki = kube_api::pki::Pki::open(dir.path(), Timestamp::now()).unwrap();
        let line = |server: &str| join_command(&ClusterInfo::new(server, pki.ca_pem()).to_data(), &token());
        let hash = KeyHash::of_certificate(pki.ca_pem()).unwrap();
        let expected =
            format!("cluster join 192.0.2.1:6443 --token abcdef.0123456789abcdef --ca-hash {hash}");
        assert_eq!(line("https://192.0.2.1:6443").unwrap(), expected);
        for loopback in ["https://127.0.0.1:6443", "https://[::1]:6443"] {
            assert!(line(loopback).unwrap_err().to_string().contains("--advertise-address"));
        }
    }

    #[test]
    fn bootstrap_token_expiration_follows_ttl() {
        let now: Timestamp = "2026-01-01T00:00:00.5Z".parse().unwrap();
        let expiration = |ttl: &str| {
            token_secret(&token(), ttl.parse().unwrap(), None, now)["stringData"]["expiration"].clone()
        };
        assert_eq!(expiration("24h"), "2026-01-02T00:00:01Z");
        assert_eq!(expiration("0s"), Value::Null);
    }
}
