//! Reads the recovery epochs from a running API server's certificate.

use std::sync::Arc;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::etcd_member;
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;

use crate::state::fence::{API_SERVER_NAME, RecoveryEpoch, SubjectAltNames};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the recovery epochs (fencing timestamps) among the certificate SANs of the API server at
/// `HOST:PORT`, oldest first.
///
/// # Errors
/// Fails if the peer does not complete a TLS handshake as an API server of this CA.
pub(crate) async fn fetch_epochs(address: &str, ca_pem: &str) -> Result<Vec<RecoveryEpoch>, Failure> {
    let connector = TlsConnector::from(Arc::new(etcd_member::client_tls(None, ca_pem)?));
    let name = ServerName::try_from(API_SERVER_NAME)?;

    let handshake = async {
        let tcp = kube_shared_transport::connect(address).await?;
        connector.connect(name, tcp).await
    };
    let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await??;

    let (_, session) = stream.get_ref();
    let leaf = session.peer_certificates().and_then(|chain| chain.first());
    let names = leaf.and_then(SubjectAltNames::from_certificate).unwrap_or_default();
    Ok(names.epochs())
}
