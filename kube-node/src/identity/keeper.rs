//! Stores and rotates one certificate.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kube::Client;
use kube_node_host::files;
use kube_node_host::private::private_folder;
use tokio::sync::watch;
use tokio::time::sleep;

use super::ask::ask;
use super::request::Purpose;
use super::{IdentityConfig, NodeCertificate};
use crate::{Error, Result};

/// The least time between two certificates, whatever they say of themselves.
const LEAST: Duration = Duration::from_secs(10);
/// Between two attempts to get one.
const RETRIES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(5 * 60)];

type Make<T> = Box<dyn Fn(&NodeCertificate) -> Result<T> + Send + Sync>;

/// A certificate, and what is made of it for use.
pub(super) struct Keeper<T> {
    purpose: Purpose,
    config: IdentityConfig,
    make: Make<T>,
    certificate: Option<NodeCertificate>,
    used: watch::Sender<Option<T>>,
}

impl<T> Keeper<T> {
    /// Takes what is in the folder, unless it has ended or is somebody else's.
    pub(super) fn open(
        purpose: Purpose,
        config: &IdentityConfig,
        make: impl Fn(&NodeCertificate) -> Result<T> + Send + Sync + 'static,
    ) -> Result<Self> {
        let config = config.clone();
        let mut keeper =
            Self { purpose, config, make: Box::new(make), certificate: None, used: watch::Sender::new(None) };
        let found = keeper
            .read()?
            .filter(|found| found.ends() > keeper.config.clock.now() && purpose.fits(found, &keeper.config));
        if let Some(found) = found {
            keeper.used.send_replace(Some((keeper.make)(&found)?));
            keeper.certificate = Some(found);
        }
        Ok(keeper)
    }

    pub(super) fn has_one(&self) -> bool {
        self.certificate.is_some()
    }

    /// What is made of the newest certificate; nothing before the first.
    pub(super) fn used(&self) -> watch::Receiver<Option<T>> {
        self.used.subscribe()
    }

    fn path(&self) -> PathBuf {
        self.config.dir.join(self.purpose.file())
    }

    fn read(&self) -> Result<Option<NodeCertificate>> {
        let path = self.path();
        let text = match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            text => text.map_err(Error::io(format!("read {}", path.display())))?,
        };
        // The key comes last.
        let key = text.find("-----BEGIN PRIVATE KEY-----").unwrap_or(text.len());
        let (certificate, key) = text.split_at(key);
        let read = NodeCertificate::new(certificate, key);
        Ok(read.inspect_err(|error| tracing::warn!(%error, path = %path.display(), "asking anew")).ok())
    }

    fn write(&self, certificate: &NodeCertificate) -> Result<()> {
        let path = self.path();
        let text = format!("{}\n{}", certificate.cert_pem().trim_end(), certificate.key_pem());
        let written = private_folder(&self.config.dir).and_then(|()| files::write(&path, text.as_bytes()));
        written.map_err(Error::io(format!("write {}", path.display())))
    }

    /// Gets another certificate as `client`, and uses it from now on.
    pub(super) async fn renew(&mut self, client: &Client) -> Result<()> {
        let new = ask(client, self.purpose, &self.config).await?;
        let made = (self.make)(&new)?;
        self.write(&new)?;
        tracing::info!(node = self.config.node_name, purpose = ?self.purpose, ends = %new.ends(), "obtained a new certificate");
        self.used.send_replace(Some(made));
        self.certificate = Some(new);
        Ok(())
    }

    /// Gets the first one, if there is none, and renews each in its time, for as long as it is polled.
    pub(super) async fn run(mut self, client: Client) {
        let mut random = fastrand::Rng::with_seed(self.config.seed);
        loop {
            if let Some(certificate) = &self.certificate {
                let due = due(certificate.begins(), certificate.ends(), random.f64());
                tokio::join!(sleep(LEAST), self.config.clock.sleep_until(due));
            }
            let [mut pause, longest] = RETRIES;
            while let Err(error) = self.renew(&client).await {
                tracing::warn!(%error, node = self.config.node_name, purpose = ?self.purpose, "certificate not yet issued");
                sleep(pause).await;
                pause = (pause * 2).min(longest);
            }
        }
    }
}

/// When a certificate is renewed: after 70 to 90 % of its life, by `chance` from 0 to 1, so that nodes which came together do not all ask at once.
pub(super) fn due(begins: Timestamp, ends: Timestamp, chance: f64) -> Timestamp {
    let life = ends.duration_since(begins).as_secs_f64() * (0.7 + 0.2 * chance);
    let passed = SignedDuration::try_from_secs_f64(life).unwrap_or_default();
    begins.checked_add(passed).unwrap_or(ends)
}
