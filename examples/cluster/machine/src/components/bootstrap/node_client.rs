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
use crate::state::joined::JoinRecord;

impl JoinRecord {
    /// Returns the node's kubeconfig, which refers to its client certificate file.
    pub(super) fn node_kubeconfig(&self, dir: &Path) -> Result<Kubeconfig, Failure> {
        let file = discover::config(self, dir).client_file();
        Self::kubeconfig((&self.server, &self.ca), &json!({"client-certificate": file, "client-key": file}))
    }

    /// Returns a client configuration with the node's current certificate.
    pub(crate) async fn node_config(&self, dir: &Path) -> Result<kube::Config, Failure> {
        client::config(self.node_kubeconfig(dir)?).await
    }

    /// Returns a client that authenticates as the node and uses any API server that is ready.
    pub(crate) async fn node_client(&self, dir: &Path) -> Result<Client, Failure> {
        let config = self.node_config(dir).await?;
        Ok(self.servers().await?.client(config))
    }

    /// Returns the failover state for the cluster's API servers, with a ready server selected if there is one.
    pub(crate) async fn servers(&self) -> Result<ApiServerFailover, Failure> {
        let config = client::config(Self::kubeconfig((&self.server, &self.ca), &json!({}))?).await?;
        let servers = ApiServerFailover::new(config, &self.ca, self.recovery);
        servers.check_and_fail_over(&self.others).await;
        Ok(servers)
    }

    /// Builds a kubeconfig for the given server URL and CA, with the credentials `user`.
    pub(crate) fn kubeconfig(info: (&str, &str), user: &Value) -> Result<Kubeconfig, Failure> {
        let (server, ca) = info;
        let ca = STANDARD.encode(ca);
        let cluster = json!({"server": server, "certificate-authority-data": ca});
        let context = json!({"cluster": "kubernetes", "user": "node"});
        Ok(serde_json::from_value(json!({"apiVersion": "v1", "kind": "Config", "current-context": "node",
            "clusters": [{"name": "kubernetes", "cluster": cluster}], "users": [{"name": "node", "user": user}],
            "contexts": [{"name": "node", "context": context}]}))?)
    }
}
