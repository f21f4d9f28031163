//! The `Database` custom resource. With kube's `derive` feature, `#[derive(CustomResource)]` generates this.

use std::borrow::Cow;

use jiff::Timestamp;
use k8s_openapi::NamespaceResourceScope;
use kube::Resource;
use kube::api::{ObjectMeta, TypeMeta};
use serde::{Deserialize, Serialize};

pub(crate) const CRD: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: databases.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Database, plural: databases}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec: {type: object, required: [replicas], properties: {replicas: {type: integer, minimum: 1}}}
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
";

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Database {
    #[serde(flatten)]
    types: TypeMeta,
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: DatabaseSpec,
    pub(crate) status: Option<DatabaseStatus>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct DatabaseStatus {
    pub(crate) observed_generation: Option<i64>,
    pub(crate) conditions: Vec<DatabaseCondition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_reconciled: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct DatabaseCondition {
    #[serde(rename = "type")]
    type_: String,
    status: String,
}

impl DatabaseCondition {
    pub(crate) fn ready(is_ready: bool) -> Self {
        let status = if is_ready { "True" } else { "False" };
        Self { type_: "Ready".into(), status: status.into() }
    }
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct DatabaseSpec {
    pub(crate) replicas: usize,
}

impl Resource for Database {
    type DynamicType = ();
    type Scope = NamespaceResourceScope;

    fn kind((): &()) -> Cow<'_, str> {
        "Database".into()
    }

    fn group((): &()) -> Cow<'_, str> {
        "example.com".into()
    }

    fn version((): &()) -> Cow<'_, str> {
        "v1".into()
    }

    fn plural((): &()) -> Cow<'_, str> {
        "databases".into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
