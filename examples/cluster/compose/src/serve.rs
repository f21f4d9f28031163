//! Serves an in-process cluster's API over TLS, for kubectl and other external clients.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use kube_api::pki::{Pki, Subject, kubeconfig};
use kube_api::serve::{ServeConfig, serve, tls_config};
use tokio::net::TcpListener;

use crate::{Cluster, Error, Result};

impl Cluster {
    /// Serves the API on a free port of 127.0.0.1 until the cluster stops, and returns the path of an admin
    /// kubeconfig. The kubeconfig and a CA are stored in `dir`. With paused time, tokio's clock auto-advances
    /// whenever a client is slow.
    ///
    /// # Errors
    /// Returns an error if `dir` is not writable or no port is free.
    pub async fn kubeconfig(&self, dir: impl AsRef<Path>) -> Result<PathBuf> {
        self.listen(dir.as_ref()).await.map_err(Error::for_component("kube-apiserver"))
    }

    async fn listen(&self, dir: &Path) -> Result<PathBuf, Box<dyn std::error::Error + Send + Sync>> {
        // Uses the system clock instead of the cluster's, because clients validate certificates against the
        // system clock.
        let pki = Pki::open(dir.join("pki"), jiff::Timestamp::now())?;
        let server =
            pki.server("apiserver", "kube-apiserver", &["localhost"], &[Ipv4Addr::LOCALHOST.into()])?;
        let admin = pki.client("admin", &Subject::new("kubernetes-admin").organization("system:masters"))?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let url = format!("https://{}", listener.local_addr()?);
        // The kubeconfig contains the admin key, so it goes in the PKI directory, which only its owner can access.
        let path = pki.dir().join("admin.kubeconfig");
        std::fs::write(&path, kubeconfig(&url, pki.ca_pem(), &admin, "kubernetes-admin"))?;
        let supervisor = self.assembly.supervisor();
        let tls = tls_config(&server, pki.ca_pem())?;
        let serving = serve(listener, tls, self.api().clone(), ServeConfig::default(), supervisor.shutdown());
        supervisor.spawn_infallible("kube-apiserver", serving);
        Ok(path)
    }
}
