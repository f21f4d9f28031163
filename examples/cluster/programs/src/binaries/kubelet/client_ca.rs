//! Reloads the client CA of a kubelet whose serving certificate comes from rotation instead of a file.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kube_api::serve::{ServeConfig, TlsLimits};
use kube_cluster_compose::Failure;
use kube_shared_base::text;
use rustls::ServerConfig;
use rustls::server::ResolvesServerCert;
use tokio::sync::watch;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Returns the initial TLS configuration, and makes `config` follow the CA file. An invalid file changes nothing.
pub(super) fn follow(
    path: &Path,
    resolver: Arc<dyn ResolvesServerCert>,
    limits: TlsLimits,
    config: &mut ServeConfig,
) -> Result<Arc<ServerConfig>, Failure> {
    let mut ca = ClientCa { path: path.to_owned(), resolver, limits, last_pem: None };
    let pem = ca.read()?;
    let tls = ca.load(pem)?;

    let (sender, receiver) = watch::channel(Arc::clone(&tls));
    config.tls = Some(receiver);
    tokio::spawn(async move {
        // The task ends when the server drops its receiver.
        while tokio::time::timeout(POLL_INTERVAL, sender.closed()).await.is_err() {
            match ca.reload() {
                Ok(Some(tls)) => {
                    sender.send_replace(tls);
                }
                Ok(None) => {}
                Err(error) => tracing::error!(%error, "client CA reload failed, keeping the previous one"),
            }
        }
    });
    Ok(tls)
}

/// The client CA file, with the other parts of the TLS configuration.
struct ClientCa {
    path: PathBuf,
    resolver: Arc<dyn ResolvesServerCert>,
    limits: TlsLimits,
    /// The contents at the last poll, valid or not, or `None` if the file was unreadable.
    last_pem: Option<String>,
}

impl ClientCa {
    fn read(&self) -> Result<String, Failure> {
        text::read(&self.path).map_err(|error| format!("open {}: {error}", self.path.display()).into())
    }

    fn load(&mut self, pem: String) -> Result<Arc<ServerConfig>, Failure> {
        let pem = self.last_pem.insert(pem);
        Ok(self.limits.config_with(Arc::clone(&self.resolver), pem)?)
    }

    /// Returns a new configuration if the file has changed. An error is returned once, and not at every poll.
    fn reload(&mut self) -> Result<Option<Arc<ServerConfig>>, Failure> {
        match self.read() {
            Ok(pem) if self.last_pem.as_ref() == Some(&pem) => Ok(None),
            Ok(pem) => self.load(pem).map(Some),
            Err(_) if self.last_pem.is_none() => Ok(None),
            Err(error) => {
                self.last_pem = None;
                Err(error)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use kube_api::pki::Pki;
    use rustls::server::ResolvesServerCertUsingSni;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn client_ca_is_reloaded_unless_invalid_and_tls_curves_stay() {
        let dir = tempfile::tempdir().unwrap();
        let ca = |name: &str| {
            Pki::open(dir.path().join(name), jiff::Timestamp::now()).unwrap().ca_pem().to_owned()
        };
        let path = dir.path().join("ca.crt");
        let mut config = ServeConfig::default();
        std::fs::write(&path, ca("old")).unwrap();
        let document = "{apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration, tlsCurvePreferences: [24]}";
        let limits =
            crate::flags::tls_flags::kubelet_limits(&kube_node::Settings::from_yaml(document).unwrap().agent);
        let first = follow(&path, Arc::new(ResolvesServerCertUsingSni::new()), limits, &mut config).unwrap();
        for (pem, is_kept) in [(String::new(), true), (ca("new"), false)] {
            std::fs::write(&path, pem).unwrap();
            tokio::time::sleep(3 * POLL_INTERVAL).await;
            assert_eq!(Arc::ptr_eq(&config.tls.as_ref().unwrap().borrow(), &first), is_kept);
        }
        let reloaded = Arc::clone(&config.tls.unwrap().borrow());
        let groups = reloaded.crypto_provider().kx_groups.iter().map(|group| u16::from(group.name()));
        assert_eq!(Vec::from_iter(groups), [24]);
    }
}
