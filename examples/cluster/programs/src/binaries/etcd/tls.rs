//! Loads TLS configuration from files and reloads it when they change.

mod policy;
pub(super) mod self_signed;

use std::path::{Path, PathBuf};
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

pub(super) use self::policy::{TlsPolicy, TlsPolicyError};
use crate::flags::files::{in_file, read_text};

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
    pub(super) policy: TlsPolicy,
}

/// The PEM files of a certificate chain and its private key.
#[derive(Debug, Clone)]
pub(super) struct CertKeyPaths {
    pub(super) certificate: PathBuf,
    pub(super) key: PathBuf,
}

impl TlsFiles {
    /// Builds the server configuration: the serving certificate and client verification.
    fn server(&self) -> Result<Arc<ServerConfig>, Failure> {
        let provider = Arc::new(self.policy.provider());
        let builder =
            ServerConfig::builder_with_provider(provider).with_protocol_versions(&self.policy.versions())?;
        let builder = match &self.trusted_ca {
            Some(_) => builder.with_client_cert_verifier(Arc::new(self.client_verifier()?)),
            None => builder.with_no_client_auth(),
        };

        let key = load_key(&self.server.key)?;
        let chain = load_certificates(&self.server.certificate)?;
        let mut config = builder.with_single_cert(chain, key)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }

    fn client_verifier(&self) -> Result<ClientVerifier, Failure> {
        let crls = match &self.crl {
            Some(file) => load_crls(file)?,
            None => Vec::new(),
        };
        let hosts = self.allowed_hosts.iter().cloned().map(ServerName::try_from).collect::<Result<_, _>>()?;

        let verifier = ClientVerifier::new(self.verifier()?).with_revocation_lists(&crls)?;
        Ok(verifier.with_allowed_names(self.allowed_names.clone(), hosts))
    }

    /// Builds the client configuration: the client certificate and server verification.
    fn client(&self) -> Result<Arc<ClientConfig>, Failure> {
        let provider = Arc::new(self.policy.provider());
        let builder =
            ClientConfig::builder_with_provider(provider).with_protocol_versions(&self.policy.versions())?;

        let key = load_key(&self.client.key)?;
        let chain = load_certificates(&self.client.certificate)?;
        let verifier = if self.insecure_skip_verify { Verifier::insecure() } else { self.verifier()? };

        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = builder.with_client_auth_cert(chain, key)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }

    fn verifier(&self) -> Result<Verifier, Failure> {
        let file = self.trusted_ca.as_ref().ok_or("no trusted CA is configured")?;
        Verifier::try_new(load_certificates(file)?).map_err(|error| in_file(file, error))
    }

    /// Returns each file's modification time, or `None` for a file that is missing or inaccessible.
    fn modification_times(&self) -> Vec<Option<SystemTime>> {
        let mut files =
            vec![&self.server.certificate, &self.server.key, &self.client.certificate, &self.client.key];
        if let Some(trusted_ca) = &self.trusted_ca {
            files.push(trusted_ca);
        }
        if let Some(crl) = &self.crl {
            files.push(crl);
        }

        files.into_iter().map(|file| file.metadata().and_then(|metadata| metadata.modified()).ok()).collect()
    }
}

fn load_key(file: &Path) -> Result<PrivateKeyDer<'static>, Failure> {
    let pem = read_text(file)?;
    PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|error| in_file(file, error))
}

fn load_certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, Failure> {
    let pem = read_text(file)?;
    let certificates = CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| in_file(file, error))?;
    if certificates.is_empty() {
        return Err(in_file(file, "no certificate"));
    }
    Ok(certificates)
}

/// Loads the CRLs in a PEM file, or a single DER CRL, as etcd does. Other content is an error, because
/// treating it as no CRL would admit revoked certificates.
fn load_crls(file: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, Failure> {
    let bytes = bounded::read(file, bounded::MAX_CONFIG_BYTES).map_err(|error| in_file(file, error))?;
    if bytes.first() == Some(&DER_SEQUENCE) {
        return Ok(vec![bytes.into()]);
    }

    let pem = text::decode(bytes).map_err(|error| in_file(file, error))?;
    let crls = CertificateRevocationListDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| in_file(file, error))?;
    if crls.is_empty() {
        return Err(in_file(file, "no certificate revocation list"));
    }
    Ok(crls)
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
    // The times are read before the files, so that a change in between causes a reload.
    let mut last_mtimes = files.modification_times();
    let (sender, current) = watch::channel(build(&files)?);

    tokio::spawn(async move {
        while shutdown.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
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
                Err(error) => {
                    tracing::warn!(%error, "failed to reload TLS certificates, so the previous ones stay in use");
                }
            }
        }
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
