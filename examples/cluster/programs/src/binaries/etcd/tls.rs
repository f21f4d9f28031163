//! Loads TLS configuration from files and reloads it when they change.

mod policy;
pub(super) mod self_signed;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use kube_cluster_compose::Failure;
use kube_shared_base::{bounded, text};
use kube_shared_transport::{ClientVerifier, Verifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ServerConfig};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub(super) use self::policy::TlsPolicy;

/// The interval at which the files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The first byte of a CRL in DER.
const DER_SEQUENCE: u8 = 0x30;

/// A watch receiver that holds the latest TLS configuration.
pub(super) type TlsConfigReceiver<T = ServerConfig> = watch::Receiver<Arc<T>>;

/// The certificate, key and CA paths, and the restrictions on client certificates.
#[derive(Debug, Clone)]
pub(super) struct TlsFiles {
    /// The serving certificate and key.
    pub(super) server: CertKeyPaths,
    /// The certificate and key for outgoing connections.
    pub(super) client: CertKeyPaths,
    /// The trusted CA. As in etcd, a server with a CA accepts only client certificates signed by it.
    pub(super) trusted_ca: Option<PathBuf>,
    /// Whether to skip server certificate verification, as needed with self-signed certificates.
    pub(super) insecure_skip_verify: bool,
    /// The certificate revocation list.
    pub(super) crl: Option<PathBuf>,
    /// Allowed common names. If not empty, a client certificate must have one of them.
    pub(super) allowed_names: Vec<String>,
    /// Allowed hostnames. If not empty, a client certificate must be valid for one of them.
    pub(super) allowed_hosts: Vec<String>,
    pub(super) limits: TlsPolicy,
}

pub(super) type CertKeyPaths = (PathBuf, PathBuf);

impl TlsFiles {
    /// Builds the server configuration: the serving certificate and client verification.
    fn server(&self) -> Result<Arc<ServerConfig>, Failure> {
        let provider = Arc::new(self.limits.provider());
        let builder =
            ServerConfig::builder_with_provider(provider).with_protocol_versions(&self.limits.versions())?;
        let builder = match &self.trusted_ca {
            Some(_) => builder.with_client_cert_verifier(Arc::new(self.client_verifier()?)),
            None => builder.with_no_client_auth(),
        };
        let (chain, key) = load(&self.server)?;
        let mut config = builder.with_single_cert(chain, key)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }

    fn client_verifier(&self) -> Result<ClientVerifier, Failure> {
        let crls = self.crl.as_deref().map(load_crls).transpose()?.unwrap_or_default();
        let hosts = self.allowed_hosts.iter().cloned().map(ServerName::try_from).collect::<Result<_, _>>()?;
        let verifier = ClientVerifier::new(self.verifier()?).with_revocation_lists(&crls)?;
        Ok(verifier.with_allowed_names(self.allowed_names.clone(), hosts))
    }

    /// Builds the client configuration: the client certificate and server verification.
    fn client(&self) -> Result<Arc<ClientConfig>, Failure> {
        let provider = Arc::new(self.limits.provider());
        let builder =
            ClientConfig::builder_with_provider(provider).with_protocol_versions(&self.limits.versions())?;
        let (chain, key) = load(&self.client)?;
        let verifier = if self.insecure_skip_verify { Verifier::insecure() } else { self.verifier()? };
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = builder.with_client_auth_cert(chain, key)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }

    fn verifier(&self) -> Result<Verifier, Failure> {
        let file = self.trusted_ca.as_ref().ok_or("no trusted CA is configured")?;
        Verifier::try_new(certificates(file)?).map_err(|e| file_error(file, &e))
    }

    /// Returns each file's modification time.
    fn modification_times(&self) -> Vec<Option<SystemTime>> {
        let (server_cert, key) = &self.server;
        let (client_cert, client_key) = &self.client;
        let optional = [self.trusted_ca.as_ref(), self.crl.as_ref()];
        let files =
            [server_cert, key, client_cert, client_key].into_iter().chain(optional.into_iter().flatten());
        let time = |file: &PathBuf| std::fs::metadata(file).and_then(|data| data.modified()).ok();
        files.map(time).collect()
    }
}

/// Loads a certificate chain and its private key.
fn load(
    (chain, key): &CertKeyPaths,
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), Failure> {
    let pem = PrivateKeyDer::from_pem_slice(&read(key)?).map_err(|e| file_error(key, &e))?;
    Ok((certificates(chain)?, pem))
}

/// Loads the CRLs in a PEM file, or a single DER CRL, as etcd does. Other content is an error, because
/// treating it as no CRL would admit revoked certificates.
fn load_crls(file: &std::path::Path) -> Result<Vec<CertificateRevocationListDer<'static>>, Failure> {
    let bytes = bounded::read(file, bounded::MAX_CONFIG_BYTES).map_err(|e| file_error(file, &e))?;
    if bytes.first() == Some(&DER_SEQUENCE) {
        return Ok(vec![bytes.into()]);
    }

    let pem = text::decode(bytes).map_err(|e| file_error(file, &e))?;
    let crls = CertificateRevocationListDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    let crls = crls.map_err(|e| file_error(file, &e))?;
    if crls.is_empty() {
        return Err(file_error(file, &"no certificate revocation list"));
    }
    Ok(crls)
}

fn read(file: &std::path::Path) -> Result<Vec<u8>, Failure> {
    text::read(file).map(String::into_bytes).map_err(|e| file_error(file, &e))
}

fn file_error(file: &std::path::Path, error: &dyn std::fmt::Display) -> Failure {
    format!("{}: {error}", file.display()).into()
}

fn certificates(file: &std::path::Path) -> Result<Vec<CertificateDer<'static>>, Failure> {
    let all = CertificateDer::pem_slice_iter(&read(file)?).collect::<Result<Vec<_>, _>>();
    let all = all.map_err(|e| file_error(file, &e))?;
    if all.is_empty() { Err(file_error(file, &"no certificate")) } else { Ok(all) }
}

/// Loads the TLS server configuration and reloads it whenever a file changes.
pub(super) fn watch_server(
    files: TlsFiles,
    shutdown: CancellationToken,
) -> Result<TlsConfigReceiver, Failure> {
    watch(files, TlsFiles::server, shutdown)
}

/// Loads the TLS client configuration and reloads it whenever a file changes.
pub(super) fn watch_client(
    files: TlsFiles,
    shutdown: CancellationToken,
) -> Result<TlsConfigReceiver<ClientConfig>, Failure> {
    watch(files, TlsFiles::client, shutdown)
}

/// Polls the files and rebuilds the configuration when they change. A failed reload is logged and keeps the
/// previous configuration.
fn watch<T: Send + Sync + 'static>(
    files: TlsFiles,
    build: fn(&TlsFiles) -> Result<Arc<T>, Failure>,
    shutdown: CancellationToken,
) -> Result<TlsConfigReceiver<T>, Failure> {
    let mut last_mtimes = files.modification_times();
    let (sender, current) = watch::channel(build(&files)?);
    tokio::spawn(async move {
        let poll = async {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                let mtimes = files.modification_times();
                if mtimes == last_mtimes {
                    continue;
                }
                last_mtimes = mtimes;
                match build(&files) {
                    Ok(config) => {
                        tracing::info!("reloaded TLS certificates");
                        sender.send_replace(config);
                    }
                    Err(error) => tracing::warn!(%error, "failed to reload TLS certificates"),
                }
            }
        };
        shutdown.run_until_cancelled(poll).await;
    });
    Ok(current)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crl_file_is_der_or_a_whole_pem_list() {
        let file = tempfile::NamedTempFile::new().unwrap();

        let der = [DER_SEQUENCE, 0x82, 0, 0xff];
        std::fs::write(&file, der).unwrap();
        assert_eq!(load_crls(file.path()).unwrap(), [CertificateRevocationListDer::from(der.to_vec())]);

        let pem = "\u{feff}-----BEGIN X509 CRL-----\nAQID\n-----END X509 CRL-----\n";
        std::fs::write(&file, pem.repeat(2)).unwrap();
        assert_eq!(load_crls(file.path()).unwrap().len(), 2);

        let utf16 = pem.encode_utf16().flat_map(u16::to_le_bytes);
        std::fs::write(&file, pem.bytes().chain(utf16).collect::<Vec<_>>()).unwrap();
        let error = load_crls(file.path()).unwrap_err().to_string();
        assert!(error.starts_with(&format!("{}: line 4: ", file.path().display())), "{error}");
    }
}
