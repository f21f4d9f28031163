//! The administrator as a client of this machine's API server, which is a pod that may be replaced at any time.

use std::sync::Arc;
use std::time::SystemTime;

use http::Request;
use kube::Client;
use kube::client::Body;
use kube_cluster_compose::Failure;
use tokio::sync::Mutex;

use crate::{MachineConfig, pki};

/// A client that presents the administrator's certificate as it is renewed. It does not read the kubeconfig, whose current context is
/// the user's to change.
pub(super) fn client(machine: &MachineConfig) -> Client {
    let (machine, made) = (Arc::new(machine.clone()), Arc::new(Mutex::new(None)));
    let send = move |request: Request<Body>| {
        let (machine, made) = (Arc::clone(&machine), Arc::clone(&made));
        async move { Ok::<_, Failure>(current(&machine, &made).await?.send(request).await?) }
    };
    Client::new(tower::service_fn(send), "default")
}

async fn current(
    machine: &MachineConfig,
    made: &Mutex<Option<(Option<SystemTime>, Client)>>,
) -> Result<Client, Failure> {
    let mut made = made.lock().await;
    let modified = machine.data_dir.join("pki/admin.crt").metadata().and_then(|file| file.modified()).ok();
    if let Some((_, client)) = made.as_ref().filter(|(known, _)| *known == modified) {
        return Ok(client.clone());
    }
    Ok(made.insert((modified, pki::admin_of(machine, &machine.kubeconfigs_server()).await?)).1.clone())
}
