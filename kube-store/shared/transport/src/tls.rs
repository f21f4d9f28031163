//! The client side of TLS.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, ClientConfig, Error};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::{TlsConnector, client};

use crate::record_tracker::RecordTracker;

/// A TLS connection that the server may close without `close_notify`, as Python's servers do and Go's clients
/// accept, but not inside a record. HTTP also detects a truncated body that has a length or is chunked.
#[derive(Debug)]
pub struct TlsStream<S>(client::TlsStream<RecordTracker<S>>);

impl<S: AsyncRead + AsyncWrite + Unpin> TlsStream<S> {
    /// Performs a TLS handshake with the server `host`.
    ///
    /// # Errors
    /// Fails if the handshake does, with [`io::ErrorKind::Unsupported`] if the parameters cannot be negotiated.
    pub async fn connect(io: S, host: &str, config: Arc<ClientConfig>) -> io::Result<Self> {
        let name =
            ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)?;
        TlsConnector::from(config).connect(name, RecordTracker::new(io)).await.map(Self).map_err(explain)
    }
}

/// Adds the likely cause to the error of a handshake whose parameters could not be negotiated.
fn explain(error: io::Error) -> io::Error {
    let cause = match error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) {
        Some(Error::PeerIncompatible(_) | Error::AlertReceived(AlertDescription::ProtocolVersion)) => {
            "the server must support TLS 1.2 or 1.3"
        }
        Some(Error::AlertReceived(AlertDescription::HandshakeFailure)) => {
            "the server may require a client certificate, or lack TLS 1.2 or later with ECDHE and an AEAD cipher"
        }
        _ => return error,
    };
    io::Error::new(io::ErrorKind::Unsupported, format!("{error} ({cause})"))
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for TlsStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let stream = &mut self.get_mut().0;
        let result = ready!(Pin::new(&mut *stream).poll_read(cx, buffer));

        // rustls reports every end without `close_notify` as unexpected.
        let (records, _session) = stream.get_ref();
        if let Err(error) = &result
            && error.kind() == io::ErrorKind::UnexpectedEof
            && records.is_between_records()
        {
            return Poll::Ready(Ok(()));
        }
        Poll::Ready(result)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TlsStream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().0).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().0).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::PrivateKeyDer;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;

    async fn connect(io: DuplexStream) -> io::Result<TlsStream<DuplexStream>> {
        let config = crate::Verifier::insecure().client_config().unwrap().with_no_client_auth();
        TlsStream::connect(io, "server", config.into()).await
    }

    #[tokio::test]
    async fn tls_stream_ends_without_close_notify_only_between_records() {
        assert_eq!(read_with_ending(&[]).await.unwrap(), "body");
        read_with_ending(&[23, 3]).await.unwrap_err();
        read_with_ending(&[23, 3, 3, 0, 32, 0]).await.unwrap_err();
    }

    async fn read_with_ending(ending: &[u8]) -> io::Result<String> {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();
        let config = rustls::ServerConfig::builder_with_provider(crate::crypto_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(
                vec![certificate.der().clone()],
                PrivateKeyDer::Pkcs8(key.serialize_der().into()),
            )
            .unwrap();
        let (client, server) = duplex(1 << 16);
        let accept = tokio_rustls::TlsAcceptor::from(Arc::new(config)).accept(server);
        let (mut client, mut server) = tokio::try_join!(connect(client), accept).unwrap();

        server.write_all(b"body").await.unwrap();
        server.flush().await.unwrap();
        server.get_mut().0.write_all(ending).await.unwrap();
        drop(server);

        let mut body = String::new();
        client.read_to_string(&mut body).await?;
        Ok(body)
    }

    #[tokio::test]
    async fn old_tls_version_is_refused_with_its_cause() {
        let protocol_version_alert = [21, 3, 1, 0, 2, 2, 70];
        let (client, mut server) = duplex(1 << 16);
        server.write_all(&protocol_version_alert).await.unwrap();

        let error = connect(client).await.unwrap_err();
        assert!(error.to_string().contains("must support TLS 1.2"), "{error}");
    }
}
