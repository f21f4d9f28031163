//! Executes actions against the API server and writes the responses through to the informer caches.

use super::{
    Action, Delete, EventToRecord, Informers, Key, Object, Patch, Recorder, Severity, SuccessFailureEvents,
    Target, lean, request_body,
};
use crate::error::combine_outcomes;
use crate::error::{Error, Result};
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, StreamExt};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::Resource;
use kube::api::{
    DeleteParams, DynamicObject, GetParams, ListParams, PartialObjectMeta, Patch as Content, PatchParams,
    PostParams, Preconditions, Request,
};
use kube::core::Status;
use kube_ctrl_informer::ObjectIdentity;
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The `scale` subresource, the only one whose body has a different kind than its parent object.
const SCALE: &str = "scale";
/// The maximum number of concurrent actions in a batch. Over HTTP/1.1 each needs its own connection, which
/// costs more than the request.
const MAX_CONCURRENT_ACTIONS: usize = 32;

/// The kind of request that writes a whole object.
#[derive(Clone, Copy, Debug)]
enum WriteVerb {
    Create,
    Replace,
    Subresource(&'static str),
    Apply,
    ApplyStatus,
}

/// Runs actions for one controller. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Executor {
    informers: Arc<Informers>,
    recorder: Recorder,
    controller: &'static str,
    has_warned: Arc<AtomicBool>,
}

impl Executor {
    /// Creates an executor that records events as `controller`.
    pub(crate) fn new(informers: Arc<Informers>, recorder: Recorder, controller: &'static str) -> Self {
        Self { informers, recorder, controller, has_warned: Arc::default() }
    }

    /// Returns an executor for one reconcile, which has recorded no warning yet.
    pub(super) fn for_reconcile(&self) -> Self {
        Self { has_warned: Arc::default(), ..self.clone() }
    }

    /// Records a `ReconcileFailed` event on a cached object, unless this reconcile has its own warning.
    pub(super) fn record_failure(&self, target: Target, message: String) {
        if self.has_warned.load(Ordering::Relaxed) {
            return;
        }
        let Some(object) = self.informers.cached_json(&target) else { return };

        let about = ObjectReference {
            api_version: Some(target.resource.api_version),
            kind: Some(target.resource.kind),
            namespace: Some(target.key.namespace).filter(|namespace| !namespace.is_empty()),
            name: Some(target.key.name),
            uid: object["metadata"]["uid"].as_str().map(str::to_owned),
            ..ObjectReference::default()
        };
        self.record(EventToRecord { about, severity: Severity::Warning, reason: "ReconcileFailed", message });
    }

    fn record(&self, event: EventToRecord) {
        self.has_warned.fetch_or(event.severity == Severity::Warning, Ordering::Relaxed);
        self.recorder.record(self.controller, event);
    }

    /// Runs the actions in order and stops at the first failure.
    pub(crate) async fn run(&self, actions: Vec<Action>) -> Result<()> {
        for action in actions {
            self.execute(action).await?;
        }
        Ok(())
    }

    fn execute(&self, action: Action) -> BoxFuture<'_, Result<()>> {
        async move {
            match action {
                Action::Create(object, announce) => {
                    self.create(object, announce.map(|announce| *announce)).await
                }
                Action::Ensure(object) => match self.create(object, None).await {
                    Err(Error::AlreadyExists(_)) => Ok(()),
                    outcome => outcome,
                },
                Action::Update(object) => self.write(&object, WriteVerb::Replace).await.map(|_| ()),
                Action::UpdateStatus(object) => {
                    self.write(&object, WriteVerb::Subresource("status")).await.map(|_| ())
                }
                Action::Apply(object) => self.write(&object, WriteVerb::Apply).await.map(|_| ()),
                Action::ApplyStatus(object) => self.write(&object, WriteVerb::ApplyStatus).await.map(|_| ()),
                Action::Patch(patch) => self.patch(&patch, Content::Merge(&patch.body)).await,
                Action::StrategicPatch(patch) => self.patch(&patch, Content::Strategic(&patch.body)).await,
                Action::Amend(patch) => self.amend(*patch).await,
                Action::Delete(delete) => self.delete(*delete).await,
                Action::DeleteCollection(target) => self.delete_collection(&target).await,
                Action::Finalize(object) => self.finalize(&object).await,
                Action::Event(note) => {
                    self.record(*note);
                    Ok(())
                }
                Action::InOrder(actions) => self.run(actions).await,
                Action::SlowStart(actions) => self.slow_start(actions).await,
                Action::Together(actions) => self.run_concurrently(actions).await,
                Action::Announced(action, announce) => {
                    let outcome = self.execute(*action).await;
                    if let Err(error) = &outcome
                        && !matches!(error, Error::Conflict(_) | Error::Terminating(_))
                    {
                        self.record_outcome(Some(*announce), Err(error));
                    }
                    outcome
                }
            }
        }
        .boxed()
    }

    async fn run_concurrently(&self, actions: Vec<Action>) -> Result<()> {
        let calls = stream::iter(actions).map(|action| self.execute(action)).buffered(MAX_CONCURRENT_ACTIONS);
        calls.fold(Ok(()), |first, next| std::future::ready(combine_outcomes(first, next))).await
    }

    async fn slow_start(&self, mut actions: Vec<Action>) -> Result<()> {
        let mut batch = 1;
        while !actions.is_empty() {
            let rest = actions.split_off(batch.min(actions.len()));
            self.run_concurrently(actions).await?;
            actions = rest;
            batch *= 2;
        }
        Ok(())
    }

    async fn create(&self, object: Object, announce: Option<SuccessFailureEvents>) -> Result<()> {
        let outcome = self.write(&object, WriteVerb::Create).await;
        match &outcome {
            // Creation always fails in a terminating namespace, so an event would only be noise.
            Err(Error::Terminating(_)) => {}
            Err(error) => self.record_outcome(announce, Err(error)),
            Ok(created) => self.record_outcome(announce, Ok(ObjectIdentity::of(created).name.into())),
        }
        outcome.map(|_| ())
    }

    /// Writes an object and stores the response in the informers of its kind.
    async fn write(&self, object: &Object, verb: WriteVerb) -> Result<String> {
        let target = object.target();
        let params = PostParams::default();
        let apply_params = || PatchParams::apply(self.controller).force();
        let path = path(&target);
        let name = &target.key.name;
        let request = match verb {
            WriteVerb::Create => path.create(&params, object.json()?),
            WriteVerb::Replace => path.replace(name, &params, object.json()?),
            WriteVerb::Subresource(subresource) => {
                path.replace_subresource(subresource, name, &params, object.json()?)
            }
            WriteVerb::Apply => {
                let body = request_body::for_apply(object)?;
                path.patch(name, &apply_params(), &Content::Apply(&body))
            }
            WriteVerb::ApplyStatus => {
                let body = request_body::for_status_apply(object)?;
                path.patch_subresource("status", name, &apply_params(), &Content::Apply(&body))
            }
        };
        let request = request.map_err(kube::Error::BuildRequest)?;
        let response = self.informers.client().request_text(request).await?;
        self.informers.absorb(&target, &response);
        Ok(response)
    }

    async fn finalize(&self, object: &Object) -> Result<()> {
        match self.write(object, WriteVerb::Subresource("finalize")).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    async fn patch(&self, patch: &Patch, body: Content<&Value>) -> Result<()> {
        let path = path(&patch.target);
        let name = &patch.target.key.name;
        let params = PatchParams::default();
        let request = match patch.subresource {
            None => path.patch(name, &params, &body),
            Some(subresource) => path.patch_subresource(subresource, name, &params, &body),
        };
        self.send_patch(patch, request.map_err(kube::Error::BuildRequest)?).await
    }

    async fn amend(&self, patch: Patch) -> Result<()> {
        let Some(mut object) = self.current(&patch).await? else { return Ok(()) };
        json_patch::merge(&mut object, &patch.body);
        let path = path(&patch.target);
        let name = &patch.target.key.name;
        let params = PostParams::default();
        let body = object.to_string().into_bytes();
        let request = match patch.subresource {
            None => path.replace(name, &params, body),
            Some(subresource) => path.replace_subresource(subresource, name, &params, body),
        };
        self.send_patch(&patch, request.map_err(kube::Error::BuildRequest)?).await
    }

    /// Returns the current state of a patch's target from the cache, falling back to a GET request.
    async fn current(&self, Patch { target, subresource, .. }: &Patch) -> Result<Option<Value>> {
        let request = match subresource {
            Some(SCALE) => path(target).get_subresource(SCALE, &target.key.name),
            _ => match self.informers.cached_json(target) {
                Some(cached) => return Ok(Some(cached)),
                None => path(target).get(&target.key.name, &GetParams::default()),
            },
        };
        let request = request.map_err(kube::Error::BuildRequest)?;
        match self.informers.client().request(request).await.map_err(Error::from) {
            Ok(object) => Ok(Some(object)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn send_patch(&self, patch: &Patch, request: http::Request<Vec<u8>>) -> Result<()> {
        match self.informers.client().request_text(request).await.map_err(Error::from) {
            // The response is a `Scale` object, which cannot be cached as its parent.
            Ok(_) if patch.subresource == Some(SCALE) => {}
            Ok(changed) => self.informers.absorb(&patch.target, &changed),
            // The object was deleted, and the informer will observe that.
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn delete(&self, delete: Delete) -> Result<()> {
        let outcome = self.delete_one(&delete).await;
        match &outcome {
            Err(Error::NotFound(_)) => {
                self.informers.absorb_delete(&delete.target, None);
                return Ok(());
            }
            // The object was replaced or changed, which the next reconcile sees.
            Err(Error::Conflict(_)) => {}
            _ => self.record_outcome(delete.announce, outcome.as_ref().map(|()| delete.target.key.name)),
        }
        outcome
    }

    async fn delete_one(&self, delete: &Delete) -> Result<()> {
        let target = &delete.target;
        let uid = Some(target.uid.clone()).filter(|uid| !uid.is_empty());
        let preconditions = Preconditions { resource_version: delete.resource_version.clone(), uid };
        let params = DeleteParams {
            grace_period_seconds: delete.grace,
            propagation_policy: delete.propagation.clone(),
            preconditions: Some(preconditions),
            ..DeleteParams::default()
        };
        let request = path(target).delete(&target.key.name, &params).map_err(kube::Error::BuildRequest)?;
        let response = self.informers.client().request_text(request).await?;
        self.informers.absorb_delete(target, is_still_terminating(&response).then_some(&response));
        Ok(())
    }

    async fn delete_collection(&self, target: &Target) -> Result<()> {
        let request = path(target).delete_collection(&DeleteParams::background(), &ListParams::default());
        let request = request.map_err(kube::Error::BuildRequest)?;
        let response = self.informers.client().send(request.map(Into::into)).await?;
        // On success the body only lists the deleted objects, so it is not read.
        if response.status().is_success() {
            return Ok(());
        }
        let code = response.status().as_u16();
        let text = response.into_body().collect_bytes().await?;
        // A body that is not a `Status` becomes the message of one.
        let status = serde_json::from_slice::<Status>(&text)
            .unwrap_or_else(|_| Status::failure(String::from_utf8_lossy(&text).trim(), "").with_code(code));
        Err(kube::Error::Api(status.boxed()).into())
    }

    /// Records the event for an action's outcome, which on success is the name of the object.
    fn record_outcome(&self, announce: Option<SuccessFailureEvents>, outcome: Result<String, &Error>) {
        let Some(SuccessFailureEvents { about, done, failed }) = announce else { return };
        let event = match outcome {
            Ok(name) => {
                let Some((reason, prefix)) = done else { return };
                EventToRecord {
                    about,
                    severity: Severity::Normal,
                    reason,
                    message: format!("{prefix}{name}"),
                }
            }
            Err(error) => {
                let (reason, prefix) = failed;
                EventToRecord {
                    about,
                    severity: Severity::Warning,
                    reason,
                    message: format!("{prefix}{error}"),
                }
            }
        };
        self.record(event);
    }
}

/// Returns the request builder for an object's resource and namespace.
fn path(target: &Target) -> Request {
    let Target { resource, key: Key { namespace, .. }, .. } = target;
    let namespace = Some(namespace.as_str()).filter(|namespace| !namespace.is_empty());
    Request::new(DynamicObject::url_path(resource, namespace))
}

/// Whether a delete response shows that the object is still terminating, because of a grace period or finalizers.
fn is_still_terminating(response: &str) -> bool {
    // The search saves decoding the response for an object that was removed at once.
    if !response.contains("deletionTimestamp") {
        return false;
    }

    let Ok(PartialObjectMeta { metadata: meta, .. }) = lean::ownership(response) else { return false };
    let graceful = meta.deletion_grace_period_seconds.is_some_and(|seconds| seconds > 0);
    let finalizers = meta.finalizers.as_ref().is_some_and(|finalizers| !finalizers.is_empty());
    meta.deletion_timestamp.is_some() && (graceful || finalizers)
}
