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
        let kind = self.kind("", "v1", "secrets")?;
        let subject = ResourceRequestContext::new(&kind, namespace, name, User::server());
        let body = patch.to_string().into();
        let options = server_write_options()?;

        self.patch(&subject, ResourceOrSubresource::MainResource, PatchType::Merge, body, &options).await?;
        Ok(())
    }
}
