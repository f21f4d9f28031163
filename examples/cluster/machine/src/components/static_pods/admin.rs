//! An admin client for this machine's API server, which runs as a static pod that may be replaced at any time.

use std::sync::Arc;
use std::time::SystemTime;

use http::Request;
use kube::Client;
use kube::client::Body;
use kube_cluster_compose::Failure;
use tokio::sync::Mutex;

use crate::resolve::specs::CertificatesSpec;
use crate::state::pki;

/// Returns a client that reloads the admin certificate on renewal. It does not read the kubeconfig, because
/// the user may change its current context.
pub(crate) fn client(spec: &CertificatesSpec) -> Client {
    let spec = Arc::new(spec.clone());
    let cached = Arc::new(Mutex::new(None));
    let send = move |request: Request<Body>| {
        let spec = Arc::clone(&spec);
        let cached = Arc::clone(&cached);
        async move { Ok::<_, Failure>(current_client(&spec, &cached).await?.send(request).await?) }
    };
    Client::new(tower::service_fn(send), "default")
}

async fn current_client(
    spec: &CertificatesSpec,
    cached: &Mutex<Option<(Option<SystemTime>, Client)>>,
) -> Result<Client, Failure> {
    let mut cached = cached.lock().await;
    let modified = spec.node.data_dir.join("pki/admin.crt").metadata().and_then(|file| file.modified()).ok();
    if let Some((_, client)) = cached.as_ref().filter(|(cached_mtime, _)| *cached_mtime == modified) {
        return Ok(client.clone());
    }

    let client = pki::admin_client(&spec.node.data_dir, &spec.kubeconfigs_server).await?;
    *cached = Some((modified, client.clone()));
    Ok(client)
}
