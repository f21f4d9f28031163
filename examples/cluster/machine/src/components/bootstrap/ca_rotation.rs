//! Makes a worker follow a rotation of the cluster CA.

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube_api_pki::pki::is_signed_by;
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::json_file;
use kube_node::identity::ClientIdentity;

use super::discover;
use crate::components::maintenance::trusted_keys::CONFIG_MAP;
use crate::state::joined::JoinRecord;
use crate::state::keys::{TrustedKeys, split_certificates};

const POLL_INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(60);
const SERVING_CERT_FILE: &str = "kubelet/pki/kubelet-server-current.pem";

/// Waits until the node's CA bundle has changed or its certificates were reissued by a new CA, then returns
/// the reason for a restart.
pub(crate) async fn wait_for_ca_change(dir: &Path) -> String {
    let mut follower = CaRotationWatcher { dir, client: None };
    loop {
        match tokio::time::timeout(TIMEOUT, follower.sync())
            .await
            .unwrap_or_else(|elapsed| Err(elapsed.into()))
        {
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

struct CaRotationWatcher<'d> {
    dir: &'d Path,
    client: Option<Client>,
}

impl CaRotationWatcher<'_> {
    async fn sync(&mut self) -> Result<Option<&'static str>, Failure> {
        let mut joined = JoinRecord::read(self.dir)?.ok_or("the node has left")?;

        let client = self.client(&joined).await?;
        let published = objects::namespaced::<ConfigMap>(&client, "kube-system").get(CONFIG_MAP).await?;
        let ca = published.data["data"]["ca.crt"].as_str().unwrap_or_default();
        let client_file = discover::config(&joined, self.dir).client_file();

        if TrustedKeys::cas(ca) != TrustedKeys::cas(&joined.ca) {
            // Reject a bundle that lacks the CA of this node's certificate, which would lock the node out.
            signing_ca_index(&client_file, ca).ok_or("the published CAs do not vouch for this node")?;
            ca.clone_into(&mut joined.ca);
            joined.write(self.dir)?;
            return Ok(Some("the cluster's CAs have changed"));
        }

        let is_outdated = |file: &Path| signing_ca_index(file, ca).is_some_and(|position| position > 0);
        if is_outdated(&client_file) || is_outdated(&self.dir.join(SERVING_CERT_FILE)) {
            let unused = client.clone();
            ClientIdentity::request(&discover::config(&joined, self.dir), &client, move |_| {
                Ok(unused.clone())
            })
            .await?;

            // The leading controller manager may not have switched to the new CA yet.
            if is_outdated(&client_file) {
                return Ok(None);
            }

            json_file::remove(&self.dir.join(SERVING_CERT_FILE))?;
            return Ok(Some("the node's certificates are now of the new CA"));
        }

        if self.dir.join(SERVING_CERT_FILE).exists() {
            TrustedKeys::cas(ca).annotate(&client, &joined.node_name).await?;
        }
        Ok(None)
    }

    async fn client(&mut self, joined: &JoinRecord) -> Result<Client, Failure> {
        if let Some(client) = &self.client {
            return Ok(client.clone());
        }
        Ok(self.client.insert(joined.node_client(self.dir).await?).clone())
    }
}

/// Returns the index in the bundle `cas` of the CA that signed the certificate in `file`.
fn signing_ca_index(file: &Path, cas: &str) -> Option<usize> {
    let certificate = kube_shared_base::text::read(file).ok()?;
    split_certificates(cas).position(|ca| is_signed_by(&certificate, ca))
}
