//! A certificate in files that may be renewed while it is used.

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

type Modified = [Option<SystemTime>; 2];

/// A certificate and its key, PEM, for a client or a server. Each handshake gets what the files hold at that moment; while they do
/// not fit together, it gets the last pair that did.
#[derive(Debug)]
pub struct IdentityFiles {
    files: [PathBuf; 2],
    loaded: Mutex<(Modified, Arc<CertifiedKey>)>,
}

impl IdentityFiles {
    /// Reads the files.
    ///
    /// # Errors
    /// What is wrong with them, for people.
    pub fn open(certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Result<Arc<Self>, String> {
        let files = [certificate.into(), key.into()];
        let loaded = Mutex::new((modified(&files), load(&files)?));
        Ok(Arc::new(Self { files, loaded }))
    }

    /// `config` with this client certificate. Sessions are not resumed: they would carry the old one for ever.
    pub(crate) fn presented_by(self: &Arc<Self>, mut config: ClientConfig) -> Arc<ClientConfig> {
        (config.client_auth_cert_resolver, config.resumption) = (self.clone(), Resumption::disabled());
        Arc::new(config)
    }

    fn current(&self) -> Arc<CertifiedKey> {
        let (now, mut loaded) = (modified(&self.files), self.loaded.lock());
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

fn modified(files: &[PathBuf; 2]) -> Modified {
    files.each_ref().map(|file| file.metadata().and_then(|file| file.modified()).ok())
}

fn load([certificate, key]: &[PathBuf; 2]) -> Result<Arc<CertifiedKey>, String> {
    let failed = |file: &Path, error: &dyn std::fmt::Display| format!("{}: {error}", file.display());
    let chain = certificates(&super::files::read(certificate)?, "the certificate");
    let chain = chain.map_err(|error| failed(certificate, &error))?;
    let private = PrivateKeyDer::from_pem_slice(super::files::read(key)?.as_bytes());
    let private = private.map_err(|error| failed(key, &error))?;
    let certified = CertifiedKey::from_der(chain, private, &rustls::crypto::ring::default_provider());
    certified.map(Arc::new).map_err(|error| failed(certificate, &error))
}

#[cfg(test)]
mod tests {
    use kube_api_pki::pki::{Pki, Subject};

    use super::*;

    #[test]
    fn a_renewed_pair_is_used_and_half_of_one_is_not() {
        let folder = tempfile::tempdir().unwrap();
        let pki = Pki::open(folder.path(), jiff::Timestamp::now()).unwrap();
        let [_, new] = ["a", "b"].map(|name| pki.client(name, &Subject::new(name)).unwrap());
        let files = IdentityFiles::open(folder.path().join("a.crt"), folder.path().join("a.key")).unwrap();
        let replace = |name: &str, text: &str| {
            std::fs::write(folder.path().join(name), text).unwrap();
            std::fs::File::open(folder.path().join(name))
                .unwrap()
                .set_modified(SystemTime::UNIX_EPOCH)
                .unwrap();
            files.current().cert.clone()
        };
        let first = files.current().cert.clone();
        assert_eq!(replace("a.crt", &new.cert_pem), first);
        assert_eq!(replace("a.key", &new.key_pem), certificates(&new.cert_pem, "").unwrap());
    }
}
