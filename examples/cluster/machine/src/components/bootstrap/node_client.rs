//! The kubeconfig and the API clients of a joined node.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube::Client;
use kube::config::Kubeconfig;
use kube_cluster_compose::Failure;
use kube_cluster_programs::client;
use serde_json::{Value, json};

use super::discover;
use super::failover::ApiServerFailover;
use crate::components::identity::{ClusterCheck, RequestGate};
use crate::state::joined::JoinRecord;

impl JoinRecord {
    /// Returns the node's kubeconfig, which refers to its client certificate file.
    pub(super) fn node_kubeconfig(&self, dir: &Path) -> Result<Kubeconfig, Failure> {
        let file = discover::config(self, dir).client_file();
        let user = json!({"client-certificate": file, "client-key": file});
        build_kubeconfig(&self.server, &self.ca, &user)
    }

    /// Returns a client configuration with the node's current certificate.
    pub(crate) async fn node_config(&self, dir: &Path) -> Result<kube::Config, Failure> {
        client::config(self.node_kubeconfig(dir)?).await
    }

    /// Returns a client that authenticates as the node and uses any ready API server of its cluster.
    pub(crate) async fn node_client(&self, dir: &Path) -> Result<Client, Failure> {
        let config = self.node_config(dir).await?;
        let client = self.servers(dir).await?.client(config);

        let check = ClusterCheck::read_only(dir, &self.node_name);
        Ok(RequestGate::new(check, client.clone()).wrap(client))
    }

    /// Returns the failover state for the cluster's API servers, with a ready server selected if there is one.
    pub(crate) async fn servers(&self, dir: &Path) -> Result<ApiServerFailover, Failure> {
        let mut servers = self.any_servers().await?;

        // Without its credentials, the node cannot ask which cluster a server belongs to.
        if let Ok(credentials) = self.node_config(dir).await {
            servers = servers.within_cluster(ClusterCheck::read_only(dir, &self.node_name), credentials);
        }

        servers.check_and_fail_over(&self.others).await;
        Ok(servers)
    }

    /// Returns a failover state that starts at `server`, and does not check which cluster a server belongs to.
    pub(super) async fn any_servers(&self) -> Result<ApiServerFailover, Failure> {
        let config = anonymous_config(&self.server, &self.ca).await?;
        Ok(ApiServerFailover::new(config, &self.ca, self.recovery))
    }
}

/// Returns a client configuration that verifies the server against `ca_pem`, and has no credentials.
pub(super) async fn anonymous_config(server: &str, ca_pem: &str) -> Result<kube::Config, Failure> {
    let kubeconfig = build_kubeconfig(server, ca_pem, &json!({}))?;
    client::config(kubeconfig).await
}

/// Builds a kubeconfig for the given server URL and CA, with the credentials `user`.
pub(super) fn build_kubeconfig(server: &str, ca_pem: &str, user: &Value) -> Result<Kubeconfig, Failure> {
    let kubeconfig = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "node",
        "clusters": [{
            "name": "kubernetes",
            "cluster": {"server": server, "certificate-authority-data": STANDARD.encode(ca_pem)},
        }],
        "users": [{"name": "node", "user": user}],
        "contexts": [{"name": "node", "context": {"cluster": "kubernetes", "user": "node"}}],
    });
    Ok(serde_json::from_value(kubeconfig)?)
}
