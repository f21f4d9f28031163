//! Dials a TCP or Unix socket address, with or without TLS.

use std::io;
use std::sync::Arc;

use kube_shared_transport::Dialer;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::UnixStream;
use tokio_rustls::TlsConnector;

use super::byte_stream::AsyncByteStream;
use crate::{Error, Result};

/// An endpoint to dial, with its TLS settings.
#[derive(Clone)]
pub(crate) struct DialTarget {
    address: String,
    /// Whether the address, including the port, is a Unix socket path, as in etcd.
    is_unix_socket: bool,
    tls: Option<(TlsConnector, ServerName<'static>)>,
    dialer: Option<Dialer>,
}

impl DialTarget {
    /// Parses an endpoint URL. The schemes `https` and `unixs` require `tls`.
    pub(crate) fn new(url: &str, tls: Option<Arc<ClientConfig>>) -> Result<Self> {
        let invalid_url = |why: &str| Error::Unavailable { reason: format!("{url}: {why}") };
        let (scheme, rest) = url.split_once("://").ok_or_else(|| invalid_url("not a URL"))?;
        let address = rest.trim_end_matches('/').to_owned();
        let tls = match (scheme, tls) {
            ("http" | "unix", _) => None,
            ("https" | "unixs", Some(tls)) => {
                let (host, _) = address.rsplit_once(':').ok_or_else(|| invalid_url("missing port"))?;
                let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
                let name = ServerName::try_from(host).map_err(|_| invalid_url("invalid host name"))?;
                Some((TlsConnector::from(tls), name))
            }
            ("https" | "unixs", None) => return Err(invalid_url("no TLS certificates configured")),
            _ => return Err(invalid_url("expected http, https, unix or unixs")),
        };
        Ok(Self { address, is_unix_socket: scheme.starts_with("unix"), tls, dialer: None })
    }

    #[cfg(feature = "etcd")]
    pub(crate) fn with_dialer(self, dialer: Option<Dialer>) -> Self {
        Self { dialer, ..self }
    }

    /// Returns the HTTP authority for requests to this endpoint.
    pub(crate) fn authority(&self) -> &str {
        if self.is_unix_socket { "localhost" } else { &self.address }
    }

    /// Opens a connection, including the TLS handshake if configured.
    pub(crate) async fn connect(self) -> io::Result<Box<dyn AsyncByteStream>> {
        let stream: Box<dyn AsyncByteStream> = if self.is_unix_socket {
            // A custom dialer takes a host and a port, so it does not apply to a socket path.
            Box::new(UnixStream::connect(&self.address).await?)
        } else if let Some(dialer) = &self.dialer {
            let (host, port) = self.address.rsplit_once(':').ok_or(io::ErrorKind::InvalidInput)?;
            Box::new(dialer.dial(host, port.parse().map_err(io::Error::other)?).await?)
        } else {
            Box::new(kube_shared_transport::connect(&self.address).await?)
        };
        Ok(match self.tls {
            None => stream,
            Some((connector, name)) => Box::new(connector.connect(name, stream).await?),
        })
    }
}
