//! Applies a CRD's schemas around the caller's own converter.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_schema::error::Result;
use kube_api_schema::object::text;
use serde_json::Value;

use crate::convert::Converter;
use crate::crd::pruning;
use crate::crd::structural_schema::VersionSchemas;
use crate::lookup::Lookup;

/// Prunes and defaults an object by the version that it is stored in, converts it, and prunes the result.
#[derive(Debug)]
pub(super) struct CustomConverter {
    pub(super) inner: Arc<dyn Converter>,
    pub(super) schemas: Arc<VersionSchemas>,
}

#[async_trait]
impl Converter for CustomConverter {
    async fn convert(
        &self,
        mut objects: Vec<Value>,
        version: &str,
        lookup: &dyn Lookup,
    ) -> Result<Vec<Value>> {
        for object in &mut objects {
            if let Some(source) = self.schemas.get(text(object, "/apiVersion")) {
                pruning::prune(source, object);
                pruning::apply_defaults(source, object);
            }
        }

        let mut objects = self.inner.convert(objects, version, lookup).await?;
        if let Some(target) = self.schemas.get(version) {
            for object in &mut objects {
                pruning::prune(target, object);
            }
        }
        Ok(objects)
    }

    async fn convert_verbatim(&self, object: Value, version: &str, lookup: &dyn Lookup) -> Result<Value> {
        self.inner.convert_verbatim(object, version, lookup).await
    }
}
