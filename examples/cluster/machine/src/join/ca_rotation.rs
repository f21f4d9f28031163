//! A worker follows the rotation of its cluster's CA.

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube::config::Kubeconfig;
use kube_api::pki::is_signed_by;
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::{client, json_file};
use kube_node::identity::ClientIdentity;

use super::discover;
use super::joined::Joined;
use crate::maintenance::keys::{CONFIG_MAP, Trusted, each_ca};

const POLL_INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(60);
const SERVING: &str = "kubelet/pki/kubelet-server-current.pem";

/// Runs until the node has other CAs or certificates of another one; then, why its process has to start again.
pub(crate) async fn trust_changed(dir: &Path) -> String {
    let mut follower = Follower { dir, client: None };
    loop {
        match tokio::time::timeout(TIMEOUT, follower.sync()).await.unwrap_or_else(|late| Err(late.into())) {
            Ok(Some(reason)) => return reason.to_owned(),
            Ok(None) => {}
            Err(error) => {
                tracing::debug!(%error, "failed to read the cluster's CAs, retrying");
                follower.client = None;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

struct Follower<'d> {
    dir: &'d Path,
    client: Option<Client>,
}

impl Follower<'_> {
    async fn sync(&mut self) -> Result<Option<&'static str>, Failure> {
        let mut joined = Joined::read(self.dir)?.ok_or("the node has left")?;
        let client = self.client(&joined).await?;
        let published = objects::namespaced::<ConfigMap>(&client, "kube-system").get(CONFIG_MAP).await?;
        let ca = published.data["data"]["ca.crt"].as_str().unwrap_or_default();
        let client_file = discover::config(&joined, self.dir).client_file();
        if Trusted::cas(ca) != Trusted::cas(&joined.ca) {
            // CAs without the one that signed this node's certificate would lock it out.
            signer(&client_file, ca).ok_or("the published CAs do not vouch for this node")?;
            ca.clone_into(&mut joined.ca);
            joined.write(self.dir)?;
            return Ok(Some("the cluster's CAs have changed"));
        }
        let is_outdated = |file: &Path| signer(file, ca).is_some_and(|position| position > 0);
        if is_outdated(&client_file) || is_outdated(&self.dir.join(SERVING)) {
            let unused = client.clone();
            ClientIdentity::request(&discover::config(&joined, self.dir), &client, move |_| {
                Ok(unused.clone())
            })
            .await?;
            // The controller manager that leads may not have switched yet.
            if is_outdated(&client_file) {
                return Ok(None);
            }
            json_file::remove(&self.dir.join(SERVING))?;
            return Ok(Some("the node's certificates are now of the new CA"));
        }
        if self.dir.join(SERVING).exists() {
            Trusted::cas(ca).annotate(&client, &joined.node_name).await?;
        }
        Ok(None)
    }

    async fn client(&mut self, joined: &Joined) -> Result<Client, Failure> {
        if let Some(client) = &self.client {
            return Ok(client.clone());
        }
        let config = client::config(Kubeconfig::read_from(self.dir.join("kubelet.kubeconfig"))?).await?;
        Ok(self.client.insert(joined.servers().await?.client(config)).clone())
    }
}

/// Which of the CAs signed the certificate in `file`.
fn signer(file: &Path, cas: &str) -> Option<usize> {
    let certificate = std::fs::read_to_string(file).ok()?;
    each_ca(cas).position(|ca| is_signed_by(&certificate, ca))
}
