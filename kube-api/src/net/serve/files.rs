//! A serving TLS configuration that is reloaded when its files change.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kube_api_pki::pki::Identity;
use kube_api_storage::reload::POLL_INTERVAL;
use kube_shared_base::next_poll;
use tokio::sync::watch;

use super::{BoxError, FrontProxies, ServeConfig, TlsError, TlsLimits};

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

/// The PEM text of the files at one time.
#[derive(PartialEq)]
struct TlsFileContents {
    certificate: String,
    key: String,
    client_ca: String,
    proxies_ca: Option<String>,
}

/// The TLS configuration and the front proxies built from the files.
struct LoadedTls {
    config: Arc<rustls::ServerConfig>,
    proxies: Option<FrontProxies>,
}

/// The handles through which a running server receives reloaded files.
struct TlsPublisher {
    config: watch::Sender<Arc<rustls::ServerConfig>>,
    client_ca: watch::Sender<Arc<str>>,
    proxies: Option<FrontProxies>,
}

/// An error from loading certificates and keys from their files. The message includes the cause.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsFileError {
    /// A file is unreadable or has invalid contents.
    #[error("{}: {source}", path.display())]
    File {
        /// The file's path.
        path: PathBuf,
        /// The error from reading or parsing it.
        source: BoxError,
    },
    /// The files do not form a valid TLS configuration.
    #[error("{}", message_with_cause(.0))]
    Config(#[from] TlsError),
}

impl TlsFileError {
    pub(super) fn file(path: &Path, source: impl Into<BoxError>) -> Self {
        Self::File { path: path.to_owned(), source: source.into() }
    }
}

pub(super) fn read(path: &Path) -> Result<String, TlsFileError> {
    kube_shared_base::text::read(path).map_err(|error| TlsFileError::file(path, error))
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
    /// Fails if the files are unreadable or invalid.
    pub fn follow(self, config: &mut ServeConfig) -> Result<Arc<rustls::ServerConfig>, TlsFileError> {
        let contents = self.read_files()?;
        let loaded = self.load(&contents)?;

        let publisher = TlsPublisher {
            config: watch::Sender::new(Arc::clone(&loaded.config)),
            client_ca: watch::Sender::new(contents.client_ca.as_str().into()),
            proxies: loaded.proxies,
        };
        config.tls = Some(publisher.config.subscribe());
        config.client_ca = Some(publisher.client_ca.subscribe());
        config.front_proxies.clone_from(&publisher.proxies);

        tokio::spawn(self.reload_loop(contents, publisher));
        Ok(loaded.config)
    }

    fn read_files(&self) -> Result<TlsFileContents, TlsFileError> {
        Ok(TlsFileContents {
            certificate: read(&self.certificate)?,
            key: read(&self.key)?,
            client_ca: read(&self.client_ca)?,
            proxies_ca: self.proxies_ca.as_deref().map(read).transpose()?,
        })
    }

    fn load(&self, contents: &TlsFileContents) -> Result<LoadedTls, TlsError> {
        let identity = Identity { cert_pem: contents.certificate.clone(), key_pem: contents.key.clone() };
        let Some(proxies_ca) = &contents.proxies_ca else {
            let config = self.limits.config(&identity, &contents.client_ca)?;
            return Ok(LoadedTls { config, proxies: None });
        };

        // The handshake accepts both CAs. Which of them signed a certificate is checked afterwards.
        let proxies = FrontProxies::new(proxies_ca, &contents.client_ca)?;
        let config = self.limits.config(&identity, &proxies.combined_ca_pem())?;
        Ok(LoadedTls { config, proxies: Some(proxies) })
    }

    /// Polls the files and publishes changes, for as long as a server uses the configuration.
    async fn reload_loop(self, initial: TlsFileContents, publisher: TlsPublisher) {
        // A read error is compared by its message, so that it is logged once and not at every poll.
        let mut previous = Ok(initial);
        while !publisher.config.is_closed() {
            tokio::time::sleep_until(next_poll(POLL_INTERVAL)).await;
            let current = self.read_files().map_err(|error| error.to_string());
            if current == previous {
                continue;
            }

            match &current {
                Ok(contents) => self.reload(contents, &publisher),
                Err(error) => log_reload_failure(error),
            }
            previous = current;
        }
    }

    fn reload(&self, contents: &TlsFileContents, publisher: &TlsPublisher) {
        let loaded = match self.load(contents) {
            Ok(loaded) => loaded,
            Err(error) => return log_reload_failure(&message_with_cause(&error)),
        };

        if let (Some(proxies), Some(newer)) = (&publisher.proxies, &loaded.proxies) {
            proxies.update_from(newer);
        }
        publisher.config.send_replace(loaded.config);
        publisher.client_ca.send_replace(contents.client_ca.as_str().into());
        tracing::info!(certificate = %self.certificate.display(), "reloaded serving certificate and client CAs");
    }
}

fn log_reload_failure(error: &str) {
    tracing::error!(%error, "certificate reload failed, keeping the previous certificates");
}

fn message_with_cause(error: &TlsError) -> String {
    match std::error::Error::source(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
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
        assert!(error.to_string().contains("must differ from the client CA"), "{error}");
    }
}
