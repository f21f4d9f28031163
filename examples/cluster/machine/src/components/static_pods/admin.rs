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

    let service = tower::service_fn(move |request: Request<Body>| {
        let spec = Arc::clone(&spec);
        let cached = Arc::clone(&cached);
        async move {
            let client = current_client(&spec, &cached).await?;
            Ok::<_, Failure>(client.send(request).await?)
        }
    });
    Client::new(service, "default")
}

struct CachedClient {
    client: Client,
    /// The modification time of the client's certificate file, if it could be read.
    modified: Option<SystemTime>,
}

/// Returns the cached client, or a new one if the certificate file has changed.
async fn current_client(
    spec: &CertificatesSpec,
    cached: &Mutex<Option<CachedClient>>,
) -> Result<Client, Failure> {
    let mut cached = cached.lock().await;
    let modified = spec.node.data_dir.join("pki/admin.crt").metadata().and_then(|file| file.modified()).ok();
    if let Some(current) = cached.as_ref()
        && current.modified == modified
    {
        return Ok(current.client.clone());
    }

    let client = pki::admin_client(&spec.node.data_dir, &spec.kubeconfigs_server).await?;
    *cached = Some(CachedClient { client: client.clone(), modified });
    Ok(client)
}
