//! A serving TLS configuration that is reloaded when its files change.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kube_api_pki::pki::Identity;
use kube_api_storage::reload::POLL_INTERVAL;
use kube_shared_base::next_poll;
use tokio::sync::watch;

use super::{FrontProxies, ServeConfig, TlsError, TlsLimits};

/// The paths of the serving certificate, its key and the client CAs, all in PEM. New connections pick up
/// changed files within a few seconds. If the files are inconsistent, the previous configuration stays in
/// use.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TlsFiles {
    /// The serving certificate.
    pub certificate: PathBuf,
    /// The serving certificate's private key.
    pub key: PathBuf,
    /// The CA bundle for client certificates.
    pub client_ca: PathBuf,
    /// The front proxy CA. Default: none.
    pub proxies_ca: Option<PathBuf>,
    /// The allowed TLS versions and cipher suites. Default: all secure ones.
    pub limits: TlsLimits,
}

/// The contents or read errors of the certificate, key, client CA and front proxy CA files.
type TlsFileContents = [Result<String, String>; 4];

/// The channels that publish the reloaded TLS configuration and client CA.
type TlsReloadSenders = (watch::Sender<Arc<rustls::ServerConfig>>, watch::Sender<Arc<str>>);

/// The TLS configuration and the front proxies built from the files.
type LoadedTls = (Arc<rustls::ServerConfig>, Option<FrontProxies>);

pub(super) fn read(path: &Path) -> Result<String, String> {
    kube_shared_base::text::read(path).map_err(|error| format!("{}: {error}", path.display()))
}

fn client_ca_pem([_, _, client_ca, _]: &TlsFileContents) -> Arc<str> {
    client_ca.as_deref().unwrap_or_default().into()
}

impl TlsFiles {
    /// Creates the file set for a serving certificate, its key and a client CA.
    pub fn new(
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
        client_ca: impl Into<PathBuf>,
    ) -> Self {
        let certificate = certificate.into();
        let key = key.into();
        let client_ca = client_ca.into();
        Self { certificate, key, client_ca, proxies_ca: None, limits: TlsLimits::default() }
    }

    /// Loads the files and reloads them whenever they change. Sets the front proxies and the reloadable TLS
    /// settings in `config`, and returns the initial TLS configuration for [`super::serve`]. Must be called
    /// within a tokio runtime.
    ///
    /// # Errors
    /// Returns a human-readable message if the files are unreadable or invalid.
    pub fn follow(self, config: &mut ServeConfig) -> Result<Arc<rustls::ServerConfig>, String> {
        let contents = self.read_files();
        let (tls, proxies) = self.load(&contents)?;
        let (sender, receiver) = watch::channel(Arc::clone(&tls));
        let (ca_sender, ca_receiver) = watch::channel(client_ca_pem(&contents));
        config.tls = Some(receiver);
        config.client_ca = Some(ca_receiver);
        config.front_proxies.clone_from(&proxies);
        tokio::spawn(self.reload_loop(contents, (sender, ca_sender), proxies));
        Ok(tls)
    }

    fn read_files(&self) -> TlsFileContents {
        let proxies = self.proxies_ca.as_deref().map_or_else(|| Ok(String::new()), read);
        [read(&self.certificate), read(&self.key), read(&self.client_ca), proxies]
    }

    fn load(&self, contents: &TlsFileContents) -> Result<LoadedTls, String> {
        let [cert_pem, key_pem, client_ca, proxies_ca] = contents.clone();
        let identity = Identity { cert_pem: cert_pem?, key_pem: key_pem? };
        let client_ca = client_ca?;
        let proxies_ca = proxies_ca?;
        let build = || -> Result<LoadedTls, TlsError> {
            if self.proxies_ca.is_none() {
                return Ok((self.limits.config(&identity, &client_ca)?, None));
            }
            let proxies = FrontProxies::new(&proxies_ca, &client_ca)?;
            Ok((self.limits.config(&identity, &proxies.combined_ca_pem())?, Some(proxies)))
        };
        build().map_err(|error| {
            let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}"));
            format!("{error}{}", cause.unwrap_or_default())
        })
    }

    /// Polls the files and publishes changes, for as long as a server uses the configuration.
    async fn reload_loop(
        self,
        mut previous: TlsFileContents,
        (sender, ca_sender): TlsReloadSenders,
        proxies: Option<FrontProxies>,
    ) {
        while !sender.is_closed() {
            tokio::time::sleep_until(next_poll(POLL_INTERVAL)).await;
            let contents = self.read_files();
            if contents == previous {
                continue;
            }
            match self.load(&contents) {
                Ok((tls, newer)) => {
                    proxies.iter().zip(&newer).for_each(|(proxies, newer)| proxies.update_from(newer));
                    sender.send_replace(tls);
                    ca_sender.send_replace(client_ca_pem(&contents));
                    tracing::info!(certificate = %self.certificate.display(), "reloaded serving certificate and client CAs");
                }
                Err(error) => {
                    tracing::error!(%error, "certificate reload failed, keeping the previous certificates")
                }
            }
            previous = contents;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube_api_pki::pki::Pki;

    #[tokio::test(start_paused = true)]
    async fn tls_reload_applies_valid_files_and_ignores_invalid_ones() {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::open(dir.path().join("pki"), jiff::Timestamp::now()).unwrap();
        let path = |name: &str| dir.path().join(name);
        let write = |name: &str, text: &str| std::fs::write(path(name), text).unwrap();
        let [one, two] = ["one", "two"].map(|name| pki.server(name, name, &["localhost"], &[]).unwrap());
        write("crt", &one.cert_pem);
        write("key", &one.key_pem);
        write("ca", pki.ca_pem());
        let mut config = ServeConfig::default();
        let files = TlsFiles::new(path("crt"), path("key"), path("ca"));
        let first = files.follow(&mut config).unwrap();
        let now = async || {
            tokio::time::sleep(3 * POLL_INTERVAL).await;
            Arc::clone(&config.tls.as_ref().unwrap().borrow())
        };
        assert!(Arc::ptr_eq(&now().await, &first), "nothing has changed");
        write("crt", &two.cert_pem);
        assert!(Arc::ptr_eq(&now().await, &first), "the key is another one's");
        write("key", &two.key_pem);
        let second = now().await;
        assert!(!Arc::ptr_eq(&second, &first));
        write("ca", "");
        assert!(Arc::ptr_eq(&now().await, &second), "there is no authority in it");
    }

    #[tokio::test]
    async fn front_proxy_ca_must_differ_from_client_ca() {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::open(dir.path(), jiff::Timestamp::now()).unwrap();
        let path = |name: &str| dir.path().join(name);
        let identity = pki.server("one", "one", &["localhost"], &[]).unwrap();
        for (name, text) in [("c", identity.cert_pem.as_str()), ("k", &identity.key_pem), ("a", pki.ca_pem())]
        {
            std::fs::write(path(name), text).unwrap();
        }
        let mut files = TlsFiles::new(path("c"), path("k"), path("a"));
        files.proxies_ca = Some(path("a"));
        let error = files.follow(&mut ServeConfig::default()).unwrap_err();
        assert!(error.contains("must differ from the client CA"), "{error}");
    }
}
