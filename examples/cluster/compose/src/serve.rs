//! A cluster's API over TLS, for kubectl and other programs.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use kube_api::pki::{Pki, Subject, kubeconfig};
use kube_api::serve::{ServeConfig, serve, tls_config};
use tokio::net::TcpListener;

use crate::{Cluster, Error, Result};

impl Cluster {
    /// Serves the API on a free port of 127.0.0.1 until the cluster stops, and returns the path of an administrator's kubeconfig. That
    /// file and a CA are kept in `dir`. With paused time, tokio's clock races ahead whenever a client is slow.
    ///
    /// # Errors
    /// If `dir` can't be written, or no port is free.
    pub async fn kubeconfig(&self, dir: impl AsRef<Path>) -> Result<PathBuf> {
        self.listen(dir.as_ref()).await.map_err(Error::of("kube-apiserver"))
    }

    async fn listen(&self, dir: &Path) -> Result<PathBuf, Box<dyn std::error::Error + Send + Sync>> {
        // Clients check certificates by the system's clock, whatever the cluster's shows.
        let pki = Pki::open(dir.join("pki"), jiff::Timestamp::now())?;
        let server =
            pki.server("apiserver", "kube-apiserver", &["localhost"], &[Ipv4Addr::LOCALHOST.into()])?;
        let admin = pki.client("admin", &Subject::new("kubernetes-admin").organization("system:masters"))?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let url = format!("https://{}", listener.local_addr()?);
        // In the PKI's folder, which only its owner can enter: the file holds the administrator's key.
        let path = pki.dir().join("admin.kubeconfig");
        std::fs::write(&path, kubeconfig(&url, pki.ca_pem(), &admin, "kubernetes-admin"))?;
        let supervisor = self.assembly.supervisor();
        let tls = tls_config(&server, pki.ca_pem())?;
        let serving = serve(listener, tls, self.api().clone(), ServeConfig::default(), supervisor.shutdown());
        supervisor.spawn_infallible("kube-apiserver", serving);
        Ok(path)
    }
}
