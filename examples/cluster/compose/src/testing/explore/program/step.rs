//! The steps of a scenario.

use std::path::Path;
use std::time::Duration;

use http::StatusCode;
use kube::api::{ApiResource, DeleteParams, GroupVersionKind, Patch, PatchParams};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::error::InvalidScenario;
use super::pattern::{matches_fields, mismatches, qualified_kind};
use crate::testing::TestCluster;
use crate::testing::apply::read_manifests;
use crate::testing::explore::aliases::denotes;
use crate::testing::explore::step_gate;
use crate::testing::readiness::{is_ready, unready_field};
use crate::testing::report::failure_report;
use crate::testing::wait::split_object_name;
use crate::{Error, Failure, Result, explained};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A step as the file spells it. A value is a path or a manifest, and a string is `KIND/[NAMESPACE/]NAME`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum StepEntry {
    Apply(Value),
    Patch(Value),
    WaitFor(Value),
    Delete(String),
    WaitReady(String),
    WaitDeleted(String),
    Sleep(String),
}

#[derive(Debug)]
pub(super) enum Step {
    Object(ObjectStep),
    Sleep { number: usize, duration: Duration },
}

impl Step {
    /// Returns the position in the file, which the objects of one entry share.
    pub(super) fn number(&self) -> usize {
        match self {
            Self::Object(ObjectStep { number, .. }) | Self::Sleep { number, .. } => *number,
        }
    }

    /// Describes the step for the gate, unless it only waits.
    pub(super) fn as_change(&self, previous: Option<&Self>) -> Option<step_gate::Step> {
        let Self::Object(step) = self else { return None };
        let verb = match step.action {
            Action::Apply => "apply",
            Action::Patch => "patch",
            Action::Delete => "delete",
            Action::WaitFor | Action::WaitReady | Action::WaitDeleted => return None,
        };

        Some(step_gate::Step {
            number: step.number,
            operation: format!("{verb} {}", qualified_kind(&step.manifest)),
            name: step.name().to_owned(),
            is_deletion: matches!(step.action, Action::Delete),
            can_pause: previous.is_some_and(|previous| previous.as_change(None).is_none()),
        })
    }
}

#[derive(Debug)]
pub(super) struct ObjectStep {
    number: usize,
    action: Action,
    /// The object, of which some actions need only the kind, namespace and name.
    manifest: Value,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Apply,
    Patch,
    WaitFor,
    Delete,
    WaitReady,
    WaitDeleted,
}

impl StepEntry {
    /// Returns one step for each object.
    pub(super) fn load(&self, dir: &Path, number: usize) -> Result<Vec<Step>, Failure> {
        let (action, objects) = match self {
            Self::Apply(source) => (Action::Apply, manifests(dir, source)?),
            Self::Patch(source) => (Action::Patch, manifests(dir, source)?),
            Self::WaitFor(source) => (Action::WaitFor, manifests(dir, source)?),
            Self::Delete(name) => (Action::Delete, vec![reference(name)?]),
            Self::WaitReady(name) => (Action::WaitReady, vec![reference(name)?]),
            Self::WaitDeleted(name) => (Action::WaitDeleted, vec![reference(name)?]),
            Self::Sleep(text) => {
                let duration = kube_api_values::duration::parse_unsigned(text)?;
                return Ok(vec![Step::Sleep { number, duration }]);
            }
        };

        if objects.iter().any(|object| object["metadata"]["name"].as_str().is_none_or(str::is_empty)) {
            return Err(InvalidScenario::MissingName.into());
        }
        Ok(objects
            .into_iter()
            .map(|manifest| Step::Object(ObjectStep { number, action, manifest }))
            .collect())
    }
}

impl ObjectStep {
    /// Repeats the step until it is done. The operator's webhooks and CRDs may be unavailable for a while.
    pub(super) async fn run(&self, cluster: &TestCluster, timeout: Duration) -> Result<(), Failure> {
        let start = Instant::now();
        let cause = loop {
            let is_late = start.elapsed() >= timeout;
            match self.attempt(cluster).await {
                Ok(true) => return Ok(()),
                Ok(false) if is_late => break format!("timed out{}", self.diagnose(cluster).await?),
                Err(error) if is_late || !is_transient(&error) => {
                    break format!("failed\n{}", explained(&error));
                }
                Ok(false) | Err(_) => sleep(POLL_INTERVAL).await,
            }
        };

        let kind = qualified_kind(&self.manifest);
        Err(format!("step {} ({kind}/{}) {cause}", self.number, self.name()).into())
    }

    /// Tries the step once, and returns whether it is done.
    async fn attempt(&self, cluster: &TestCluster) -> Result<bool> {
        let Some(resource) = self.resource(cluster) else { return Ok(false) };
        let api = cluster.dynamic_api(&resource, self.namespace());
        let name = self.name();
        // A missing object is `null`, which the patterns treat as an object without fields.
        let get = async || api.get_opt(name).await.map(|object| json!(object));

        match self.action {
            Action::Apply => cluster.apply_json(&self.manifest).await?,
            Action::Patch => {
                api.patch(name, &PatchParams::default().validation_strict(), &Patch::Merge(&self.manifest))
                    .await?;
            }
            Action::Delete => {
                api.delete(name, &DeleteParams::background()).await?;
            }
            Action::WaitFor => return Ok(matches_fields(&self.manifest, &get().await?)),
            Action::WaitReady => return Ok(is_ready(&get().await?)),
            Action::WaitDeleted => {
                if api.get_opt(name).await?.is_some() {
                    return Ok(false);
                }
                self.ensure_existed(cluster, &resource).await?;
            }
        }
        Ok(true)
    }

    /// Fails if the history is complete and lacks the object, so that a wrong name does not count as deleted.
    async fn ensure_existed(&self, cluster: &TestCluster, resource: &ApiResource) -> Result<()> {
        let Ok(history) = cluster.history().await else { return Ok(()) };

        let has_existed = history
            .iter()
            .any(|change| change.kind == resource.kind && change.is_named(self.namespace(), self.name()));
        if !has_existed {
            return Err(Error::Invalid("the object never existed: check its name and namespace".to_owned()));
        }
        Ok(())
    }

    /// Returns the text that follows "timed out" in the step's error.
    async fn diagnose(&self, cluster: &TestCluster) -> Result<String> {
        let Some(resource) = self.resource(cluster) else {
            return Ok(": the cluster does not serve this kind".to_owned());
        };
        let stored = cluster.dynamic_api(&resource, self.namespace()).get_opt(self.name()).await?;
        let object = json!(stored);
        let mut lines = if stored.is_some() { self.unmet_conditions(&object) } else { Vec::new() };

        let report = failure_report(cluster, &resource, &object, self.namespace()).await;
        lines.push(report.trim_start_matches([':', ' ', '\n']).to_owned());
        Ok(format!("\n{}", lines.join("\n")))
    }

    /// Describes the fields of an existing object that the step is still waiting for.
    fn unmet_conditions(&self, object: &Value) -> Vec<String> {
        match self.action {
            Action::WaitFor => mismatches(&self.manifest, object),
            Action::WaitReady => unready_field(object).into_iter().collect(),
            Action::Apply | Action::Patch | Action::Delete | Action::WaitDeleted => Vec::new(),
        }
    }

    fn resource(&self, cluster: &TestCluster) -> Option<ApiResource> {
        let name = qualified_kind(&self.manifest);
        let version = self.manifest["apiVersion"].as_str();
        let kinds = cluster.api().kinds();
        let kind = kinds.iter().find(|kind| {
            denotes(&name, kind) && version.is_none_or(|version| kind.api_version() == version)
        })?;

        let gvk = GroupVersionKind::gvk(&kind.group, &kind.version, &kind.kind);
        Some(ApiResource::from_gvk_with_plural(&gvk, &kind.plural))
    }

    fn name(&self) -> &str {
        self.manifest["metadata"]["name"].as_str().unwrap_or_default()
    }

    fn namespace(&self) -> &str {
        self.manifest["metadata"]["namespace"].as_str().unwrap_or("default")
    }
}

/// Returns an inline manifest, or those of a path relative to `dir`.
pub(super) fn manifests(dir: &Path, source: &Value) -> Result<Vec<Value>, Failure> {
    let objects = match source {
        Value::String(path) => {
            read_manifests(&dir.join(path))?.into_iter().map(|(_, object)| object).collect()
        }
        inline => vec![inline.clone()],
    };

    if objects.iter().any(|object| !object["kind"].is_string()) {
        return Err(InvalidScenario::MissingKind(source.to_string()).into());
    }
    Ok(objects)
}

/// Converts `KIND/[NAMESPACE/]NAME` into a manifest that has only those fields.
fn reference(text: &str) -> Result<Value, InvalidScenario> {
    let Some((kind, name)) = text.split_once('/') else {
        return Err(InvalidScenario::ObjectReference(text.to_owned()));
    };
    let (namespace, name) = split_object_name(name);
    Ok(json!({"kind": kind, "metadata": {"namespace": namespace, "name": name}}))
}

/// Whether the API server may accept the same request later.
fn is_transient(error: &Error) -> bool {
    let Error::Api(error) = error else { return false };
    let kube::Error::Api(status) = &**error else { return false };
    let Ok(code) = StatusCode::from_u16(status.code) else { return false };
    code == StatusCode::CONFLICT || code == StatusCode::TOO_MANY_REQUESTS || code.is_server_error()
}
