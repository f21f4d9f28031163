//! Stores and rotates one certificate.

use std::fmt::Display;
use std::fs::DirBuilder;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kube::Client;
use kube_ctrl_informer::outage::{self, Outage};
use kube_node_host::files;
use tokio::sync::watch;
use tokio::time::sleep;

use super::csr::request_certificate;
use super::request::CertificateKind;
use super::rotation_metrics::RotationMetrics;
use super::{IdentityConfig, NodeCertificate};
use crate::{Error, Result};

/// The minimum interval between certificate rotations, regardless of the certificates' validity periods.
const MIN_ROTATION_INTERVAL: Duration = Duration::from_secs(10);
const INITIAL_RETRY_BACKOFF: Duration = Duration::from_secs(1);
const MAX_RETRY_BACKOFF: Duration = Duration::from_secs(5 * 60);

type BuildFromCertificateFn<T> = Box<dyn Fn(&NodeCertificate) -> Result<T> + Send + Sync>;

/// Stores and rotates a certificate, and publishes a value built from it, such as an API client or a TLS key.
pub(super) struct CertificateManager<T> {
    kind: CertificateKind,
    config: IdentityConfig,
    build: BuildFromCertificateFn<T>,
    certificate: Option<NodeCertificate>,
    current: watch::Sender<Option<T>>,
}

impl<T> CertificateManager<T> {
    /// Loads the stored certificate, unless it has expired or does not match the node's name and addresses.
    pub(super) fn open(
        kind: CertificateKind,
        config: &IdentityConfig,
        build: impl Fn(&NodeCertificate) -> Result<T> + Send + Sync + 'static,
    ) -> Result<Self> {
        let mut manager = Self {
            kind,
            config: config.clone(),
            build: Box::new(build),
            certificate: None,
            current: watch::Sender::new(None),
        };

        let Some(stored) = manager.read()? else { return Ok(manager) };
        if stored.not_after() <= config.clock.now() {
            tracing::debug!(?kind, "ignoring the stored certificate, which has expired");
        } else if !kind.matches_config(&stored, config) {
            tracing::debug!(?kind, "ignoring the stored certificate, which is for other names or addresses");
        } else {
            let built = (manager.build)(&stored)?;
            manager.current.send_replace(Some(built));
            manager.certificate = Some(stored);
        }
        Ok(manager)
    }

    pub(super) fn has_certificate(&self) -> bool {
        self.certificate.is_some()
    }

    /// Subscribes to the value built from the latest certificate, which is `None` until there is a certificate.
    pub(super) fn current(&self) -> watch::Receiver<Option<T>> {
        self.current.subscribe()
    }

    fn path(&self) -> PathBuf {
        self.config.dir.join(self.kind.file_name())
    }

    /// Reads the stored certificate. A damaged file counts as a missing one, so that it is replaced.
    fn read(&self) -> Result<Option<NodeCertificate>> {
        let path = self.path();
        let text = match kube_shared_base::text::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                warn_damaged(&path, &error);
                return Ok(None);
            }
            text => text.map_err(Error::io(format!("read {}", path.display())))?,
        };

        // The private key follows the certificates in the file.
        let key_offset = text.find("-----BEGIN PRIVATE KEY-----").unwrap_or(text.len());
        let (cert_pem, key_pem) = text.split_at(key_offset);
        match NodeCertificate::new(cert_pem, key_pem) {
            Ok(certificate) => Ok(Some(certificate)),
            Err(error) => {
                warn_damaged(&path, &error);
                Ok(None)
            }
        }
    }

    fn write(&self, certificate: &NodeCertificate) -> Result<()> {
        let path = self.path();
        let text = format!("{}\n{}", certificate.cert_pem().trim_end(), certificate.key_pem());

        // An existing directory keeps its mode, since it may hold certificates that others read.
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.config.dir);
        let written = created.and_then(|()| files::write(&path, text.as_bytes()));
        written.map_err(Error::io(format!("write {}", path.display())))
    }

    /// Requests a new certificate through `client`, stores it and starts using it.
    pub(super) async fn renew(&mut self, client: &Client) -> Result<()> {
        let new = request_certificate(client, self.kind, &self.config).await?;

        // Building comes first, so that an unusable certificate does not replace the stored one.
        let built = (self.build)(&new)?;
        self.write(&new)?;
        tracing::info!(
            node = self.config.node_name,
            purpose = ?self.kind,
            ends = %new.not_after(),
            "obtained a new certificate"
        );

        self.current.send_replace(Some(built));
        self.certificate = Some(new);
        Ok(())
    }

    /// Obtains a certificate if there is none, then rotates each one at its deadline. Never returns.
    pub(super) async fn run(mut self, client: Client) {
        let mut random = fastrand::Rng::with_seed(self.config.seed);
        let metrics = RotationMetrics::new(&self.config.node_name, self.kind);
        let action = format!("renew {}", self.kind.file_name());

        loop {
            if let Some(certificate) = &self.certificate {
                metrics.set_expiry(certificate.not_after());
                let deadline =
                    rotation_deadline(certificate.not_before(), certificate.not_after(), random.f64());
                tracing::debug!(kind = ?self.kind, %deadline, "scheduled the certificate's rotation");
                tokio::join!(sleep(MIN_ROTATION_INTERVAL), self.config.clock.sleep_until(deadline));
            }

            let mut backoff = INITIAL_RETRY_BACKOFF;
            let mut outage = Outage::default();
            while let Err(error) = self.renew(&client).await {
                outage::record_failure(&mut outage, &action, &error);
                metrics.count_error();
                sleep(backoff).await;
                backoff = (backoff * 2).min(MAX_RETRY_BACKOFF);
            }
        }
    }
}

fn warn_damaged(path: &Path, error: &dyn Display) {
    tracing::warn!(%error, path = %path.display(), "the stored certificate is damaged, so a new one is needed");
}

/// Returns the rotation deadline, at 70 to 90 % of the certificate's lifetime. `jitter`, from 0 to 1, keeps
/// nodes that joined together from rotating at once.
pub(super) fn rotation_deadline(not_before: Timestamp, not_after: Timestamp, jitter: f64) -> Timestamp {
    let offset_secs = not_after.duration_since(not_before).as_secs_f64() * (0.7 + 0.2 * jitter);
    let offset = SignedDuration::try_from_secs_f64(offset_secs).unwrap_or_default();
    not_before.checked_add(offset).unwrap_or(not_after)
}
