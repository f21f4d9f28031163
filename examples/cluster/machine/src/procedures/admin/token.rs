//! Implements `cluster token`, which manages the bootstrap tokens for joining nodes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{DeleteParams, ListParams};
use kube::{Api, Client};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::client;
use kube_cluster_programs::failure::Error;
use kube_node::internal::{BootstrapToken, ClusterInfo, KeyHash};
use serde_json::Value;

use crate::components::bootstrap::rbac;
use crate::components::bootstrap::token_secret::{self, SECRET_TYPE};
use crate::components::ha;
use crate::config::{CertificateKey, JoinRequest};
use crate::state::membership::ControlPlaneMembership;
use crate::state::shared_keys::SharedKeys;

/// The maximum number of polls for a new token's `cluster-info` signature. Signing takes milliseconds, or as
/// long as a controller manager failover.
const MAX_POLLS: usize = 2400;
const POLL_INTERVAL: Duration = Duration::from_millis(25);
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(25);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The role in which a token lets a machine join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JoinRole {
    /// A worker node.
    Worker,
    /// A control plane node. The first such token restarts this machine's control plane.
    ControlPlane,
}

/// A new bootstrap token.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct IssuedToken {
    /// The token.
    pub token: BootstrapToken,
    /// When the token expires, if ever.
    pub expires: Option<Timestamp>,
    /// The request that joins a machine. It has the advertised address, even if that is a loopback address.
    pub request: JoinRequest,
}

/// An existing bootstrap token.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TokenInfo {
    /// The token.
    pub token: BootstrapToken,
    /// When the token expires, if ever.
    pub expires: Option<Timestamp>,
    /// The description, which may be empty.
    pub description: String,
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

    /// Creates a bootstrap token. One with a `ttl` of zero never expires.
    ///
    /// # Errors
    /// Returns an error if the API server is unreachable, or the cluster cannot have additional control plane
    /// nodes.
    pub async fn issue_token(
        &self,
        role: JoinRole,
        ttl: Duration,
        description: Option<String>,
    ) -> Result<IssuedToken, Error> {
        Ok(self.signed_token(role, ttl, description).await?.into_issued()?)
    }

    /// Returns the well-formed bootstrap tokens.
    ///
    /// # Errors
    /// Returns an error if the API server is unreachable.
    pub async fn tokens(&self) -> Result<Vec<TokenInfo>, Error> {
        Ok(self.token_secrets().await?.iter().filter_map(token_info).collect())
    }

    /// Deletes a bootstrap token, given as the full token or its ID.
    ///
    /// # Errors
    /// Returns an error if the token does not exist.
    pub async fn revoke_token(&self, token: &str) -> Result<(), Error> {
        Ok(self.delete_secret(token).await?)
    }

    async fn signed_token(
        &self,
        role: JoinRole,
        ttl: Duration,
        description: Option<String>,
    ) -> Result<SignedToken, Failure> {
        if matches!(ControlPlaneMembership::read(&self.data_dir), Ok(Some(_))) {
            wait_for_live_address(&self.client().await?).await?;
        }

        match role {
            JoinRole::Worker => create_signed_token(&self.client().await?, ttl, description).await,
            JoinRole::ControlPlane => create_control_plane_token(self, ttl, description).await,
        }
    }

    async fn token_secrets(&self) -> Result<Vec<Secret>, Failure> {
        let tokens = Api::<Secret>::namespaced(self.client().await?, "kube-system");
        let params = ListParams::default().fields(&format!("type={SECRET_TYPE}"));
        Ok(tokens.list(&params).await?.items)
    }

    async fn delete_secret(&self, token: &str) -> Result<(), Failure> {
        let id = token.split('.').next().unwrap_or_default();
        let tokens = objects::namespaced::<Secret>(&self.client().await?, "kube-system");
        tokens.delete(&token_secret::name(id), &DeleteParams::default()).await?;
        Ok(())
    }

    pub(super) fn kubeconfig_path(&self) -> PathBuf {
        self.kubeconfig.clone().unwrap_or_else(|| self.data_dir.join("admin.kubeconfig"))
    }

    pub(super) async fn client(&self) -> Result<Client, Failure> {
        let kubeconfig = self.kubeconfig_path();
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

/// A new token with which `cluster-info` has been signed, so that a joining machine can verify the cluster.
struct SignedToken {
    token: BootstrapToken,
    expires: Option<Timestamp>,
    /// The data of the ConfigMap `kube-public/cluster-info`.
    cluster_info: BTreeMap<String, String>,
    /// The key that decrypts the cluster's uploaded keys, for a control plane node.
    key: Option<CertificateKey>,
}

impl SignedToken {
    fn into_issued(self) -> Result<IssuedToken, Failure> {
        let info = ClusterInfo::read(&self.cluster_info)?;

        let request = JoinRequest {
            address: Some(info.server.trim_start_matches("https://").to_owned()),
            token: Some(self.token.clone()),
            ca_hash: Some(KeyHash::of_certificate(&info.ca_pem)?),
            certificate_key: self.key,
            ..JoinRequest::default()
        };
        Ok(IssuedToken { token: self.token, expires: self.expires, request })
    }
}

/// Describes the token in a Secret, unless the token or its expiration is malformed.
fn token_info(secret: &Secret) -> Option<TokenInfo> {
    let token = format!("{}.{}", field(secret, "token-id"), field(secret, "token-secret"));
    let expiration = field(secret, "expiration");
    let expires = if expiration.is_empty() { None } else { Some(expiration.parse().ok()?) };
    Some(TokenInfo { token: token.parse().ok()?, expires, description: field(secret, "description") })
}

/// Returns a token as `ID.SECRET`.
pub fn format_token(token: &BootstrapToken) -> String {
    format!("{}.{}", token.id(), token.secret())
}

fn token_secret(token: &BootstrapToken, ttl: Duration, description: Option<String>, now: Timestamp) -> Value {
    // A lifetime beyond the range of timestamps never ends either.
    let expires = if ttl.is_zero() { None } else { now.checked_add(ttl).ok() };
    let mut secret = token_secret::disabled(token, expires, description);
    token_secret::enable(&mut secret);
    secret
}

/// Waits while `cluster-info` has the address of a leader that has just stopped, since a join would go there.
async fn wait_for_live_address(client: &Client) -> Result<(), Failure> {
    // Fail fast if the cluster is not running.
    client.apiserver_version().await?;

    // Other machines may reach an address that this one cannot, as behind a NAT.
    if let Err(error) = ha::retry_for(FAILOVER_TIMEOUT, || connect_to_published_address(client)).await {
        tracing::warn!(%error, "failed to reach the API server's published address; issuing the token anyway");
    }
    Ok(())
}

async fn connect_to_published_address(client: &Client) -> Result<(), Failure> {
    let info = read_cluster_info(client).await?;
    let address = info.server.trim_start_matches("https://");
    let _connection =
        tokio::time::timeout(CONNECT_TIMEOUT, kube_shared_transport::connect(address)).await??;
    Ok(())
}

/// Reads the address and the CA that the cluster publishes for joining machines.
pub(super) async fn read_cluster_info(client: &Client) -> Result<ClusterInfo, Failure> {
    let mut map = objects::namespaced::<ConfigMap>(client, "kube-public").get("cluster-info").await?;
    let data = serde_json::from_value(map.data["data"].take())?;
    Ok(ClusterInfo::read(&data)?)
}

/// Creates a bootstrap token and waits until `cluster-info` is signed with it.
async fn create_signed_token(
    client: &Client,
    ttl: Duration,
    description: Option<String>,
) -> Result<SignedToken, Failure> {
    let token = BootstrapToken::generate()?;
    let tokens = objects::namespaced::<Secret>(client, "kube-system");
    let secret = token_secret(&token, ttl, description, Timestamp::now());
    let expires = secret["stringData"]["expiration"].as_str().map(str::parse).transpose()?;
    objects::create(&tokens, secret).await?;

    let maps = Api::<ConfigMap>::namespaced(client.clone(), "kube-public");
    let signature = format!("jws-kubeconfig-{}", token.id());

    for _ in 0..MAX_POLLS {
        if let Some(map) = maps.get_opt("cluster-info").await?
            && let Some(cluster_info) = map.data
            && cluster_info.contains_key(&signature)
        {
            return Ok(SignedToken { token, expires, cluster_info, key: None });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    Err("kube-public/cluster-info has not been signed with the new token: is kube-controller-manager running?"
        .into())
}

/// Creates a token, and uploads the cluster's encrypted keys for a new control plane node.
async fn create_control_plane_token(
    administrator: &ClusterAdminAccess,
    ttl: Duration,
    description: Option<String>,
) -> Result<SignedToken, Failure> {
    let client = administrator.client().await?;
    let keys = SharedKeys::read(&administrator.data_dir)?;
    let membership = ha::request_promotion(&administrator.data_dir, &client).await?;
    if membership.shared_store.is_some() {
        rbac::allow_store_check(&client).await?;
    }

    let signed = create_signed_token(&client, ttl, description).await?;
    let key = CertificateKey::generate()?;
    keys.upload(&client, &membership, &key, &token_secret::name(signed.token.id())).await?;
    Ok(SignedToken { key: Some(key), ..signed })
}

/// Returns a value of a token's Secret, which is empty if it is missing or malformed.
fn field(secret: &Secret, key: &str) -> String {
    match secret.data.as_ref().and_then(|data| data.get(key)) {
        Some(ByteString(bytes)) => String::from_utf8(bytes.clone()).unwrap_or_default(),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> BootstrapToken {
        "abcdef.0123456789abcdef".parse().unwrap()
    }

    #[test]
    fn bootstrap_token_expiration_follows_ttl() {
        let now: Timestamp = "2026-01-01T00:00:00.5Z".parse().unwrap();
        let expiration = |ttl: &str| {
            token_secret(&token(), ttl.parse::<jiff::SignedDuration>().unwrap().unsigned_abs(), None, now)["stringData"]["expiration"].clone()
        };
        assert_eq!(expiration("24h"), "2026-01-02T00:00:01Z");
        assert_eq!(expiration("0s"), Value::Null);
    }
}
