//! `cluster token`: who may join, and until when.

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

use crate::ha;
use crate::ha::SharedKeys;
use crate::join::BOOTSTRAPPERS;
use crate::maintenance::state::State;

const TYPE: &str = "bootstrap.kubernetes.io/token";
const NAME: &str = "bootstrap-token-";
/// How often it is looked whether a token counts, which takes some milliseconds, or as long as controllers need to take over.
const MAX_POLLS: usize = 2400;
const PAUSE: Duration = Duration::from_millis(25);

/// What [`Administrator::create_token`] prints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TokenOutput {
    /// The token.
    Token,
    /// The command that joins a worker.
    JoinCommand,
    /// The command that joins a control plane node. The first time, this machine restarts its control plane as static pods.
    ControlPlaneJoinCommand,
}

/// The administrator of a running control plane node.
#[derive(Clone, Debug)]
pub struct Administrator {
    pub(super) data_dir: PathBuf,
    pub(super) kubeconfig: Option<PathBuf>,
}

impl Administrator {
    /// The default kubeconfig is `admin.kubeconfig` in the data directory.
    pub fn new(data_dir: PathBuf, kubeconfig: Option<PathBuf>) -> Self {
        Self { data_dir, kubeconfig }
    }

    /// Creates a bootstrap token; a `ttl` of zero never expires.
    ///
    /// # Errors
    /// If the cluster does not answer, or can't have further control plane nodes.
    pub async fn create_token(
        &self,
        ttl: SignedDuration,
        description: Option<String>,
        output: TokenOutput,
    ) -> Result<(), Failure> {
        let line = match output {
            TokenOutput::ControlPlaneJoinCommand => control_plane_line(self, ttl, description).await?,
            TokenOutput::JoinCommand => create(&self.client().await?, ttl, description)
                .await
                .and_then(|(token, data)| join_line(&data, &token))?,
            TokenOutput::Token => text(&create(&self.client().await?, ttl, description).await?.0),
        };
        Progress::new().say(&line);
        Ok(())
    }

    /// Lists the bootstrap tokens.
    ///
    /// # Errors
    /// If the cluster does not answer.
    pub async fn list_tokens(&self) -> Result<(), Failure> {
        let tokens = objects::namespaced::<Secret>(&self.client().await?, "kube-system");
        let params = ListParams::default().fields(&format!("type={TYPE}"));
        Progress::new().say(&table(&tokens.list(&params).await?.items));
        Ok(())
    }

    /// Deletes a bootstrap token, given whole or by its ID.
    ///
    /// # Errors
    /// If there is no such token.
    pub async fn delete_token(&self, token: &str) -> Result<(), Failure> {
        let id = token.split('.').next().unwrap_or_default();
        let tokens = objects::namespaced::<Secret>(&self.client().await?, "kube-system");
        tokens.delete(&format!("{NAME}{id}"), &DeleteParams::default()).await?;
        Progress::new().say(&format!("the token {id} is deleted"));
        Ok(())
    }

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
    if State::read(&of.data_dir)?.external_store {
        return Err("a control plane on several machines needs the embedded store".into());
    }
    let (client, keys) = (of.client().await?, SharedKeys::read(&of.data_dir)?);
    let membership = ha::request_promotion(&of.data_dir, &client).await?;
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
        let end =
            |ttl: &str| secret(&token(), ttl.parse().unwrap(), None, now)["stringData"]["expiration"].clone();
        assert_eq!(end("24h"), "2026-01-02T00:00:01Z");
        assert_eq!(end("0s"), Value::Null);
    }
}
