//! The `DefaultBinder` plugin, which binds pods through the API server.

#[cfg(feature = "client")]
use async_trait::async_trait;
#[cfg(feature = "client")]
use kube::Client;
use serde_json::json;

use crate::Error;
use crate::framework::{Bind, Binding, Plugin};
#[cfg(feature = "client")]
use crate::request::UntypedApi;

/// Posts a `Binding` to the pod's `binding` subresource.
#[derive(Debug, Clone, Copy)]
pub struct DefaultBinder;

impl DefaultBinder {
    /// The plugin's name.
    pub const NAME: &str = "DefaultBinder";
}

impl Plugin for DefaultBinder {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    crate::takes_part!(Bind);
}

#[cfg(feature = "client")]
#[async_trait]
impl Bind for DefaultBinder {
    async fn bind(&self, client: &Client, binding: &Binding<'_>) -> Result<bool, Error> {
        let pod = binding.pod;
        // With the UID, the server refuses to bind another pod that has taken this one's name.
        let uid = Some(&*pod.uid).filter(|uid| !uid.is_empty());
        let object = json!({
            "apiVersion": "v1",
            "kind": "Binding",
            "metadata": {"name": pod.name(), "namespace": pod.namespace(), "uid": uid},
            "target": {"kind": "Node", "name": binding.node},
        });
        let pods = UntypedApi::pods(client, pod.namespace());
        pods.create_binding(pod.name(), &object).await.map_err(|error| Error::from_api(&pod.key, error))?;
        Ok(true)
    }
}
