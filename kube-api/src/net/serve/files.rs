//! TLS from files that may change while it is used.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kube_api_pki::pki::Identity;
use kube_api_storage::reload::EVERY;
use tokio::sync::watch;

use super::{FrontProxies, ServeConfig, TlsError, TlsLimits};

/// Where a server's certificate and the CAs of its clients are, PEM. New connections get what the files say at the moment, a few seconds
/// later; files that do not fit together leave everything as it was.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TlsFiles {
    /// The serving certificate.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The client CA.
    pub client_ca: PathBuf,
    /// The front proxy CA. Default: there are none.
    pub proxies_ca: Option<PathBuf>,
    /// What clients may use. Default: all that is safe.
    pub limits: TlsLimits,
}

/// What the files said last, with those that are there.
type Texts = [Result<String, String>; 4];

/// Those who want to know what has changed: how to serve, and the authority of clients.
type Listeners = (watch::Sender<Arc<rustls::ServerConfig>>, watch::Sender<Arc<str>>);

/// What the files come to.
type Served = (Arc<rustls::ServerConfig>, Option<FrontProxies>);

pub(super) fn read(path: &Path) -> Result<String, String> {
    kube_api_compat::text::read(path).map_err(|error| format!("{}: {error}", path.display()))
}

fn authority([_, _, client_ca, _]: &Texts) -> Arc<str> {
    client_ca.as_deref().unwrap_or_default().into()
}

impl TlsFiles {
    /// A server with this identity, for clients of this CA.
    pub fn new(
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
        client_ca: impl Into<PathBuf>,
    ) -> Self {
        let (certificate, key, client_ca) = (certificate.into(), key.into(), client_ca.into());
        Self { certificate, key, client_ca, proxies_ca: None, limits: TlsLimits::default() }
    }

    /// Reads the files, and from now on again whenever they change: `config` gets the front proxies and the TLS of each moment, the caller
    /// that of this one, for [`super::serve`]. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// What is wrong with the files, for people.
    pub fn follow(self, config: &mut ServeConfig) -> Result<Arc<rustls::ServerConfig>, String> {
        let texts = self.texts();
        let (tls, proxies) = self.served(&texts)?;
        let (sender, receiver) = watch::channel(Arc::clone(&tls));
        let (authorities, authority) = watch::channel(authority(&texts));
        (config.tls, config.client_ca) = (Some(receiver), Some(authority));
        config.front_proxies.clone_from(&proxies);
        tokio::spawn(self.keep(texts, (sender, authorities), proxies));
        Ok(tls)
    }

    fn texts(&self) -> Texts {
        let proxies = self.proxies_ca.as_deref().map_or_else(|| Ok(String::new()), read);
        [read(&self.certificate), read(&self.key), read(&self.client_ca), proxies]
    }

    fn served(&self, texts: &Texts) -> Result<Served, String> {
        let [cert_pem, key_pem, client_ca, proxies_ca] = texts.clone();
        let (identity, client_ca) = (Identity { cert_pem: cert_pem?, key_pem: key_pem? }, client_ca?);
        let proxies_ca = proxies_ca?;
        let made = || -> Result<Served, TlsError> {
            if self.proxies_ca.is_none() {
                return Ok((self.limits.config(&identity, &client_ca)?, None));
            }
            let proxies = FrontProxies::new(&proxies_ca, &client_ca)?;
            Ok((self.limits.config(&identity, &proxies.authorities())?, Some(proxies)))
        };
        made().map_err(|error| {
            let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}"));
            format!("{error}{}", cause.unwrap_or_default())
        })
    }

    /// Takes over what the files say for as long as somebody serves with them.
    async fn keep(self, mut known: Texts, (sender, authorities): Listeners, proxies: Option<FrontProxies>) {
        let mut ticks = tokio::time::interval(EVERY);
        while !sender.is_closed() {
            ticks.tick().await;
            let texts = self.texts();
            if texts == known {
                continue;
            }
            match self.served(&texts) {
                Ok((tls, newer)) => {
                    proxies.iter().zip(&newer).for_each(|(proxies, newer)| proxies.become_like(newer));
                    sender.send_replace(tls);
                    authorities.send_replace(authority(&texts));
                    tracing::info!(certificate = %self.certificate.display(), "reloaded serving certificate and client CAs");
                }
                Err(error) => {
                    tracing::error!(%error, "certificate reload failed, keeping the previous certificates")
                }
            }
            known = texts;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube_api_pki::pki::Pki;

    #[tokio::test(start_paused = true)]
    async fn files_that_fit_take_effect_and_others_do_not() {
        let folder = tempfile::tempdir().unwrap();
        let pki = Pki::open(folder.path().join("pki"), jiff::Timestamp::now()).unwrap();
        let path = |name: &str| folder.path().join(name);
        let write = |name: &str, text: &str| std::fs::write(path(name), text).unwrap();
        let [one, two] = ["one", "two"].map(|name| pki.server(name, name, &["localhost"], &[]).unwrap());
        write("crt", &one.cert_pem);
        write("key", &one.key_pem);
        write("ca", pki.ca_pem());
        let (mut config, files) =
            (ServeConfig::default(), TlsFiles::new(path("crt"), path("key"), path("ca")));
        let first = files.follow(&mut config).unwrap();
        let now = async || {
            tokio::time::sleep(3 * EVERY).await;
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
    async fn front_proxies_need_an_authority_of_their_own() {
        let folder = tempfile::tempdir().unwrap();
        let pki = Pki::open(folder.path(), jiff::Timestamp::now()).unwrap();
        let path = |name: &str| folder.path().join(name);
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
