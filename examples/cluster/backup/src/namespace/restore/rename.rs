//! Adapts objects to another namespace name, and finds what cannot be adapted.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::rbac::v1::ClusterRoleBinding;
use kube::ResourceExt;
use kube::api::DynamicObject;
use serde::Deserialize;
use serde_json::Value;

use super::kind::Kind;
use super::source::{items, items_mut, set_field};

const HELM_NAMESPACE: &str = "meta.helm.sh/release-namespace";

/// The old and the new name of a namespace.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rename<'a> {
    pub(super) from: &'a str,
    pub(super) to: &'a str,
}

impl Rename<'_> {
    /// Rewrites the references whose meaning is certain.
    pub(super) fn apply(self, kind: Kind, object: &mut DynamicObject) {
        if object.annotations().get(HELM_NAMESPACE).is_some_and(|name| name == self.from) {
            object.annotations_mut().insert(HELM_NAMESPACE.to_owned(), self.to.to_owned());
        }
        if kind == Kind::RoleBinding {
            for subject in items_mut(&mut object.data, "/subjects") {
                self.move_subject(subject);
            }
        }
    }

    /// Returns what an object still shares with the original namespace.
    pub(super) fn caveats(self, kind: Kind, object: &DynamicObject) -> Vec<String> {
        let Self { from, .. } = self;
        let spec = &object.data["spec"];
        let mut caveats = Vec::new();

        // The second list is that of a Gateway API route.
        let rules = items(&spec["rules"]).iter().map(|rule| &rule["host"]);
        let mut hosts: Vec<_> = rules.chain(items(&spec["hostnames"])).filter_map(Value::as_str).collect();
        hosts.dedup();
        if !hosts.is_empty() {
            caveats.push(format!("has the same hosts as in {from}: {}", hosts.join(", ")));
        }

        if kind == Kind::Secret && object.data["type"] == "helm.sh/release.v1" {
            caveats.push(format!(
                "is a Helm release that names {from}, where `helm upgrade` and `helm uninstall` may act"
            ));
        } else if self.is_mentioned(&object.data) || (kind == Kind::Secret && self.is_in_secret(&object.data))
        {
            caveats.push(format!("still refers to the namespace {from}"));
        }
        caveats
    }

    /// Whether a ClusterRoleBinding grants its role to ServiceAccounts of the original namespace.
    pub(super) fn is_subject_of(self, binding: &ClusterRoleBinding) -> bool {
        binding.subjects.iter().flatten().any(|subject| {
            subject.namespace.as_deref() == Some(self.from) || self.moved_name(&subject.name).is_some()
        })
    }

    fn move_subject(self, subject: &mut Value) {
        if subject["namespace"] == self.from {
            set_field(subject, "", "namespace", self.to.into());
        }
        if let Some(name) = subject["name"].as_str().and_then(|name| self.moved_name(name)) {
            set_field(subject, "", "name", name.into());
        }
    }

    /// Returns the new name of a ServiceAccount's user, or of the group of the namespace's ServiceAccounts.
    fn moved_name(self, name: &str) -> Option<String> {
        let Self { from, to } = self;
        if name.strip_prefix("system:serviceaccounts:") == Some(from) {
            return Some(format!("system:serviceaccounts:{to}"));
        }

        let account = name.strip_prefix(&format!("system:serviceaccount:{from}:"))?;
        Some(format!("system:serviceaccount:{to}:{account}"))
    }

    /// Whether a value has a DNS name in the original namespace, or a field that selects it.
    fn is_mentioned(self, value: &Value) -> bool {
        match value {
            Value::String(text) => self.has_dns_name(text),
            Value::Array(values) => values.iter().any(|value| self.is_mentioned(value)),
            Value::Object(fields) => fields.iter().any(|(key, value)| match key.as_str() {
                "namespace" | "kubernetes.io/metadata.name" if value == self.from => true,
                "status" => false,
                _ => self.is_mentioned(value),
            }),
            _ => false,
        }
    }

    fn is_in_secret(self, secret: &Value) -> bool {
        let data = BTreeMap::<String, ByteString>::deserialize(&secret["data"]).unwrap_or_default();
        data.values().any(|value| self.has_dns_name(&String::from_utf8_lossy(&value.0)))
    }

    /// Whether a text has `NAME.NAMESPACE.svc` or `NAME.NAMESPACE:PORT`.
    fn has_dns_name(self, text: &str) -> bool {
        text.contains(&format!(".{}.svc", self.from)) || text.contains(&format!(".{}:", self.from))
    }
}
