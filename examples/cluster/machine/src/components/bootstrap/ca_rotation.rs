//! Makes a worker follow a rotation of the cluster CA.
//!
//! The worker polls the published CA bundle, whose first CA is the one that signs. It saves a changed bundle, requests
//! new certificates if its own are from another CA of the bundle, and reports the CAs that it trusts on its Node.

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
    let mut watcher = CaRotationWatcher { dir, client: None };
    loop {
        let synced = tokio::time::timeout(TIMEOUT, watcher.sync()).await;
        match synced.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(Some(reason)) => return reason.to_owned(),
            Ok(None) => {}
            Err(error) => {
                tracing::debug!(%error, "failed to read the cluster's CAs, retrying");
                // A new client looks for a ready API server again.
                watcher.client = None;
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
    /// Performs the next step of a rotation, if any. Returns the reason if that step needs a restart.
    async fn sync(&mut self) -> Result<Option<&'static str>, Failure> {
        let mut joined = JoinRecord::read(self.dir)?.ok_or(RotationError::NotJoined)?;

        let client = self.client(&joined).await?;
        let published = objects::namespaced::<ConfigMap>(&client, "kube-system").get(CONFIG_MAP).await?;
        let bundle = published.data["data"]["ca.crt"].as_str().unwrap_or_default();

        let config = discover::config(&joined, self.dir);
        let client_file = config.client_file();
        let serving_file = self.dir.join(SERVING_CERT_FILE);

        if TrustedKeys::cas(bundle) != TrustedKeys::cas(&joined.ca) {
            // Reject a bundle that lacks the CA of this node's certificate, which would lock the node out.
            if issuer(&client_file, bundle).is_none() {
                return Err(RotationError::IssuerMissing.into());
            }

            bundle.clone_into(&mut joined.ca);
            joined.write(self.dir)?;
            return Ok(Some("the cluster's CAs have changed"));
        }

        if is_from_old_ca(&client_file, bundle) || is_from_old_ca(&serving_file, bundle) {
            // Only the certificate's file is needed, so the new identity's client is a placeholder.
            let placeholder = client.clone();
            ClientIdentity::request(&config, &client, move |_| Ok(placeholder.clone())).await?;

            // The leading controller manager may not have switched to the new CA yet.
            if is_from_old_ca(&client_file, bundle) {
                tracing::debug!("the node's new client certificate is still from the old CA, retrying");
                return Ok(None);
            }

            // The kubelet requests a new serving certificate when it starts without one.
            json_file::remove(&serving_file)?;
            return Ok(Some("the node's certificates are now of the new CA"));
        }

        if serving_file.exists() {
            TrustedKeys::cas(bundle).annotate(&client, &joined.node_name).await?;
        }
        Ok(None)
    }

    async fn client(&mut self, joined: &JoinRecord) -> Result<Client, Failure> {
        if let Some(client) = &self.client {
            return Ok(client.clone());
        }

        let client = joined.node_client(self.dir).await?;
        self.client = Some(client.clone());
        Ok(client)
    }
}

#[derive(Debug, thiserror::Error)]
enum RotationError {
    #[error("the node has left")]
    NotJoined,
    #[error("the published CAs do not vouch for this node")]
    IssuerMissing,
}

/// The CA of a bundle that has signed a certificate.
#[derive(PartialEq)]
enum Issuer {
    /// The first CA, which signs new certificates.
    Current,
    /// A later CA, which is only trusted.
    Old,
}

fn is_from_old_ca(file: &Path, bundle: &str) -> bool {
    issuer(file, bundle) == Some(Issuer::Old)
}

/// Returns the issuer of the certificate in `file`. Returns `None` if it is not in `bundle`, or if the file cannot be
/// read, as before the kubelet has a serving certificate.
fn issuer(file: &Path, bundle: &str) -> Option<Issuer> {
    let certificate = kube_shared_base::text::read(file).ok()?;
    match split_certificates(bundle).position(|ca| is_signed_by(&certificate, ca))? {
        0 => Some(Issuer::Current),
        _ => Some(Issuer::Old),
    }
}
