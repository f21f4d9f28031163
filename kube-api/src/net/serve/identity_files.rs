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

use super::tls::certificates;

type FileModificationTimes = [Option<SystemTime>; 2];

/// A reloadable PEM certificate and key, for a client or a server. Each handshake uses the current files.
/// While the key does not match the certificate, the last valid pair is used.
#[derive(Debug)]
pub struct IdentityFiles {
    files: [PathBuf; 2],
    loaded: Mutex<(FileModificationTimes, Arc<CertifiedKey>)>,
}

impl IdentityFiles {
    /// Loads the certificate and key files.
    ///
    /// # Errors
    /// Returns a human-readable message if the files are unreadable or invalid.
    pub fn open(certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Result<Arc<Self>, String> {
        let files = [certificate.into(), key.into()];
        let loaded = Mutex::new((modified(&files), load(&files)?));
        Ok(Arc::new(Self { files, loaded }))
    }

    /// Sets this client certificate on `config`. Disables session resumption, which would keep an old
    /// certificate in use indefinitely.
    pub(crate) fn apply_to_client_config(self: &Arc<Self>, mut config: ClientConfig) -> Arc<ClientConfig> {
        config.client_auth_cert_resolver = self.clone();
        config.resumption = Resumption::disabled();
        Arc::new(config)
    }

    fn current(&self) -> Arc<CertifiedKey> {
        let now = modified(&self.files);
        let mut loaded = self.loaded.lock();
        if std::mem::replace(&mut loaded.0, now) != now {
            match load(&self.files) {
                Ok(renewed) => loaded.1 = renewed,
                Err(error) => {
                    tracing::warn!(%error, "certificate reload failed, keeping the previous certificate")
                }
            }
        }
        Arc::clone(&loaded.1)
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

fn modified(files: &[PathBuf; 2]) -> FileModificationTimes {
    files.each_ref().map(|file| file.metadata().and_then(|file| file.modified()).ok())
}

fn load([certificate, key]: &[PathBuf; 2]) -> Result<Arc<CertifiedKey>, String> {
    let failed = |file: &Path, error: &dyn std::fmt::Display| format!("{}: {error}", file.display());
    let chain = certificates(&super::files::read(certificate)?, "the certificate");
    let chain = chain.map_err(|error| failed(certificate, &error))?;
    let private = PrivateKeyDer::from_pem_slice(super::files::read(key)?.as_bytes());
    let private = private.map_err(|error| failed(key, &error))?;
    let certified = CertifiedKey::from_der(chain, private, &kube_shared_transport::crypto_provider());
    certified.map(Arc::new).map_err(|error| failed(certificate, &error))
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
