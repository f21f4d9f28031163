//! Connecting to an address, with or without TLS.

use std::io;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;

use crate::{Error, Result};

/// A connection, whatever it runs over.
pub(crate) trait Io: AsyncRead + AsyncWrite + Unpin + Send {}
impl<C: AsyncRead + AsyncWrite + Unpin + Send> Io for C {}

/// Where somebody listens.
#[derive(Clone)]
pub(crate) struct Target {
    address: String,
    /// Whether the address, port and all, is the name of a file, as etcd has it.
    is_file: bool,
    tls: Option<(TlsConnector, ServerName<'static>)>,
}

impl Target {
    /// Takes a URL apart; one that begins with `https` or `unixs` needs `tls`.
    pub(crate) fn new(url: &str, tls: Option<Arc<ClientConfig>>) -> Result<Self> {
        let wrong = |why: &str| Error::Unavailable { reason: format!("{url}: {why}") };
        let (scheme, rest) = url.split_once("://").ok_or_else(|| wrong("not a URL"))?;
        let address = rest.trim_end_matches('/').to_owned();
        let tls = match (scheme, tls) {
            ("http" | "unix", _) => None,
            ("https" | "unixs", Some(tls)) => {
                let (host, _) = address.rsplit_once(':').ok_or_else(|| wrong("missing port"))?;
                let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
                let name = ServerName::try_from(host).map_err(|_| wrong("invalid host name"))?;
                Some((TlsConnector::from(tls), name))
            }
            ("https" | "unixs", None) => return Err(wrong("no TLS certificates configured")),
            _ => return Err(wrong("expected http, https, unix or unixs")),
        };
        Ok(Self { address, is_file: scheme.starts_with("unix"), tls })
    }

    /// What HTTP calls the other side.
    pub(crate) fn authority(&self) -> &str {
        if self.is_file { "localhost" } else { &self.address }
    }

    /// Makes one connection.
    pub(crate) async fn connect(self) -> io::Result<Box<dyn Io>> {
        let stream: Box<dyn Io> = match self.is_file {
            true => Box::new(UnixStream::connect(&self.address).await?),
            false => {
                let stream = TcpStream::connect(&self.address).await?;
                stream.set_nodelay(true)?;
                Box::new(stream)
            }
        };
        Ok(match self.tls {
            None => stream,
            Some((connector, name)) => Box::new(connector.connect(name, stream).await?),
        })
    }
}
