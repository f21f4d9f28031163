//! Untyped API requests. A typed `kube::Api` would be monomorphized for each kind.

use futures::io::{copy_buf, sink};
use kube::Client;
use kube::api::{DeleteParams, GetParams, Patch, PatchParams, PostParams, Preconditions};
use kube::core::Request;
use kube::core::request::Error;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The number of attempts to update an object on conflicts, as in upstream.
pub const MAX_ATTEMPTS: usize = 5;

/// Decodes the object in a response.
pub fn decode<K: DeserializeOwned>(text: &str) -> kube::Result<K> {
    kube_ctrl_json::from_str(text).map_err(kube::Error::SerdeError)
}

/// An untyped client for one resource, in one namespace if it is namespaced.
#[expect(missing_debug_implementations, reason = "`Client` has none")]
pub struct UntypedApi<'a> {
    client: &'a Client,
    path: Request,
}

impl<'a> UntypedApi<'a> {
    pub fn pods(client: &'a Client, namespace: &str) -> Self {
        Self::with_path(client, format!("/api/v1/namespaces/{namespace}/pods"))
    }

    pub fn claims(client: &'a Client, namespace: &str) -> Self {
        Self::with_path(client, format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims"))
    }

    pub fn device_claims(client: &'a Client, namespace: &str) -> Self {
        Self::with_path(client, format!("/apis/resource.k8s.io/v1/namespaces/{namespace}/resourceclaims"))
    }

    pub fn volumes(client: &'a Client) -> Self {
        Self::with_path(client, "/api/v1/persistentvolumes".to_owned())
    }

    fn with_path(client: &'a Client, path: String) -> Self {
        Self { client, path: Request::new(path) }
    }

    /// Gets an object as raw JSON.
    pub async fn get(&self, name: &str) -> kube::Result<String> {
        self.send(self.path.get(name, &GetParams::default())).await
    }

    /// Creates an object, and returns it as raw JSON.
    pub async fn create(&self, object: &Value) -> kube::Result<String> {
        self.send(self.path.create(&PostParams::default(), object.to_string().into_bytes())).await
    }

    pub async fn create_binding(&self, name: &str, binding: &Value) -> kube::Result<()> {
        let body = binding.to_string().into_bytes();
        self.send_discarding_body(self.path.create_subresource("binding", name, &PostParams::default(), body))
            .await
    }

    /// Applies a JSON merge patch (RFC 7386) to an object.
    pub async fn merge_patch(&self, name: &str, patch: Value) -> kube::Result<()> {
        self.send_discarding_body(self.path.patch(name, &PatchParams::default(), &Patch::Merge(patch))).await
    }

    /// Like [`merge_patch`](Self::merge_patch), but returns the updated object.
    pub async fn merge_patch_returning(&self, name: &str, patch: Value) -> kube::Result<String> {
        self.send(self.path.patch(name, &PatchParams::default(), &Patch::Merge(patch))).await
    }

    /// Applies a JSON merge patch to the `status` subresource, and returns the updated object.
    pub async fn merge_patch_status(&self, name: &str, patch: Value) -> kube::Result<String> {
        let params = PatchParams::default();
        let patch = Patch::Merge(patch);
        self.send(self.path.patch_subresource("status", name, &params, &patch)).await
    }

    /// Applies a strategic merge patch to the `status` subresource.
    pub async fn patch_status(&self, name: &str, patch: Value) -> kube::Result<()> {
        let params = PatchParams::default();
        let patch = Patch::Strategic(patch);
        self.send_discarding_body(self.path.patch_subresource("status", name, &params, &patch)).await
    }

    /// Deletes an object with a UID precondition; an empty UID means no precondition.
    pub async fn delete(&self, name: &str, uid: &str) -> kube::Result<()> {
        let uid = if uid.is_empty() { None } else { Some(uid.to_owned()) };
        let preconditions = Some(Preconditions { uid, resource_version: None });
        let params = DeleteParams { preconditions, ..DeleteParams::default() };
        self.send_discarding_body(self.path.delete(name, &params)).await
    }

    /// Sends a request and discards the response body as it streams in. Buffering it as a string would add to
    /// the cost of every binding.
    async fn send_discarding_body(&self, request: Result<http::Request<Vec<u8>>, Error>) -> kube::Result<()> {
        let response = self.client.request_stream(request.map_err(kube::Error::BuildRequest)?).await?;
        copy_buf(response, &mut sink()).await.map(drop).map_err(kube::Error::ReadEvents)
    }

    async fn send(&self, request: Result<http::Request<Vec<u8>>, Error>) -> kube::Result<String> {
        self.client.request_text(request.map_err(kube::Error::BuildRequest)?).await
    }
}
