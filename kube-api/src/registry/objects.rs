//! Lets authenticators patch Secrets through the registry.

use async_trait::async_trait;
use kube_api_http::request::{QueryParams, WriteOptions};
use kube_api_http::user::User;
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::error::Result;
use serde_json::Value;

use super::{PatchType, Registry, ResourceRequestContext};
use crate::policy::auth::AuthnStorage;

/// Returns the options for the server's own writes, with `kube-apiserver` as the field manager.
pub(crate) fn server_write_options() -> Result<WriteOptions> {
    WriteOptions::parse(&QueryParams::parse("fieldManager=kube-apiserver"))
}

#[async_trait]
impl AuthnStorage for Registry {
    async fn patch_secret(&self, namespace: &str, name: &str, patch: Value) -> Result<()> {
        let subject =
            ResourceRequestContext::new(&self.kind("", "v1", "secrets")?, namespace, name, User::server());
        let patch = (PatchType::Merge, patch.to_string().into());
        self.patch(&subject, ResourceOrSubresource::MainResource, patch, &server_write_options()?)
            .await
            .map(drop)
    }
}
