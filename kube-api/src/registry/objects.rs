//! The registry as authentication sees it.

use async_trait::async_trait;
use kube_api_kinds::kinds::Part;
use kube_api_schema::error::Result;
use kube_api_storage::request::{Query, WriteOptions};
use kube_api_storage::user::User;
use serde_json::Value;

use super::{PatchType, Registry, Subject};
use crate::policy::auth::Objects;

/// The options of the server's own writes, which name it as their field manager.
pub(crate) fn own_options() -> Result<WriteOptions> {
    WriteOptions::parse(&Query::parse("fieldManager=kube-apiserver"))
}

#[async_trait]
impl Objects for Registry {
    async fn patch_secret(&self, namespace: &str, name: &str, patch: Value) -> Result<()> {
        let subject = Subject::new(&self.kind("", "v1", "secrets")?, namespace, name, User::server());
        let patch = (PatchType::Merge, patch.to_string().into());
        self.patch(&subject, Part::Whole, patch, &own_options()?).await.map(drop)
    }
}
