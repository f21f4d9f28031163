//! A certificate and key that are reloaded from their files when renewed.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, SignatureScheme};

use super::files::{TlsFileError, read};
use super::tls::certificates;

/// A reloadable PEM certificate and key, for a client or a server. Each handshake uses the current files.
/// While the key does not match the certificate, the last valid pair is used.
#[derive(Debug)]
pub struct IdentityFiles {
    certificate: PathBuf,
    key: PathBuf,
    loaded: Mutex<LoadedIdentity>,
}

#[derive(Debug)]
struct LoadedIdentity {
    /// The files' modification times at the last attempt to load them, even if that failed.
    modified: ModificationTimes,
    identity: Arc<CertifiedKey>,
}

/// The modification times of the two files. An inaccessible file has none.
#[derive(Debug, PartialEq)]
struct ModificationTimes {
    certificate: Option<SystemTime>,
    key: Option<SystemTime>,
}

impl IdentityFiles {
    /// Loads the certificate and key files.
    ///
    /// # Errors
    /// Fails if the files are unreadable or invalid.
    pub fn open(certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Result<Arc<Self>, TlsFileError> {
        let certificate: PathBuf = certificate.into();
        let key: PathBuf = key.into();

        // The times are read first, so that a change during the load causes another one.
        let modified = ModificationTimes::read(&certificate, &key);
        let identity = load(&certificate, &key)?;
        let loaded = Mutex::new(LoadedIdentity { modified, identity });
        Ok(Arc::new(Self { certificate, key, loaded }))
    }

    /// Sets this client certificate on `config`. Disables session resumption, which would keep an old
    /// certificate in use indefinitely.
    pub(crate) fn apply_to_client_config(self: &Arc<Self>, mut config: ClientConfig) -> Arc<ClientConfig> {
        config.client_auth_cert_resolver = self.clone();
        config.resumption = Resumption::disabled();
        Arc::new(config)
    }

    fn current(&self) -> Arc<CertifiedKey> {
        let modified = ModificationTimes::read(&self.certificate, &self.key);
        let mut loaded = self.loaded.lock();
        if loaded.modified != modified {
            loaded.modified = modified;
            match load(&self.certificate, &self.key) {
                Ok(renewed) => loaded.identity = renewed,
                Err(error) => {
                    tracing::warn!(%error, "certificate reload failed, keeping the previous certificate")
                }
            }
        }
        Arc::clone(&loaded.identity)
    }
}

impl ResolvesServerCert for IdentityFiles {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }
}

impl ResolvesClientCert for IdentityFiles {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl ModificationTimes {
    fn read(certificate: &Path, key: &Path) -> Self {
        Self { certificate: modification_time(certificate), key: modification_time(key) }
    }
}

fn modification_time(path: &Path) -> Option<SystemTime> {
    path.metadata().and_then(|metadata| metadata.modified()).ok()
}

fn load(certificate: &Path, key: &Path) -> Result<Arc<CertifiedKey>, TlsFileError> {
    let chain = certificates(&read(certificate)?, "the certificate")
        .map_err(|error| TlsFileError::file(certificate, error))?;
    let private_key = PrivateKeyDer::from_pem_slice(read(key)?.as_bytes())
        .map_err(|error| TlsFileError::file(key, error))?;
    let identity = CertifiedKey::from_der(chain, private_key, &kube_shared_transport::crypto_provider())
        .map_err(|error| TlsFileError::file(certificate, error))?;
    Ok(Arc::new(identity))
}

#[cfg(test)]
mod tests {
    use kube_api_pki::pki::{Pki, Subject};

    use super::*;

    #[test]
    fn certificate_reload_waits_for_matching_key() {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::open(dir.path(), jiff::Timestamp::now()).unwrap();
        let [_, new] = ["a", "b"].map(|name| pki.client(name, &Subject::new(name)).unwrap());
        let files = IdentityFiles::open(dir.path().join("a.crt"), dir.path().join("a.key")).unwrap();
        let replace = |name: &str, text: &str| {
            std::fs::write(dir.path().join(name), text).unwrap();
            std::fs::File::open(dir.path().join(name)).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
            files.current().cert.clone()
        };
        let first = files.current().cert.clone();
        assert_eq!(replace("a.crt", &new.cert_pem), first);
        assert_eq!(replace("a.key", &new.key_pem), certificates(&new.cert_pem, "").unwrap());
    }
}
