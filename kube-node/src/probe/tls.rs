//! TLS for HTTPS probes, without certificate verification: a probe checks that the server responds, not its
//! identity.

use std::sync::Arc;

use kube_api_dial::Verifier;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{Error, Result};

pub(super) async fn connect_unverified(stream: TcpStream, host: &str) -> Result<TlsStream<TcpStream>> {
    let failed = |e: &dyn std::fmt::Display| Error::Failed(e.to_string());
    let config = Verifier::insecure().client_config().map_err(|e| failed(&e))?.with_no_client_auth();
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|e| failed(&e))?;
    TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(|e| failed(&e))
}
