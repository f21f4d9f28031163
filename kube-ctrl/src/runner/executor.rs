//! Carries out actions through the API, and shows the answers to the informers at once.

use super::{
    Action, Announce, Delete, Informers, Key, Note, Object, Patch, Recorder, Severity, Target, lean,
};
use crate::{Error, Result};
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, StreamExt};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::Resource;
use kube::api::{
    DeleteParams, DynamicObject, GetParams, ListParams, PartialObjectMeta, Patch as Content, PatchParams,
    PostParams, Preconditions, Request,
};
use kube::core::Status;
use kube_ctrl_informer::Head;
use serde_json::Value;
use std::sync::Arc;

/// The subresource that is not like its object.
const SCALE: &str = "scale";
/// How many of the actions that go together are under way at once. Over HTTP/1.1 each has a connection of its own, which costs more than a call.
const CALLS: usize = 32;

/// How an object is written.
#[derive(Clone, Copy, Debug)]
enum Write {
    Create,
    Replace,
    Subresource(&'static str),
}

/// Runs actions for one controller. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Executor {
    informers: Arc<Informers>,
    recorder: Recorder,
    controller: &'static str,
}

impl Executor {
    /// An executor that acts in the name of a controller.
    pub fn new(informers: Arc<Informers>, recorder: Recorder, controller: &'static str) -> Self {
        Self { informers, recorder, controller }
    }

    /// Runs the actions in order up to the first failure.
    pub async fn run(&self, actions: Vec<Action>) -> Result<()> {
        for action in actions {
            self.act(action).await?;
        }
        Ok(())
    }

    fn act(&self, action: Action) -> BoxFuture<'_, Result<()>> {
        async move {
            match action {
                Action::Create(object, announce) => {
                    self.create(object, announce.map(|announce| *announce)).await
                }
                Action::Ensure(object) => match self.create(object, None).await {
                    Err(Error::AlreadyExists(_)) => Ok(()),
                    outcome => outcome,
                },
                Action::Update(object) => self.write(&object, Write::Replace).await.map(|_| ()),
                Action::UpdateStatus(object) => {
                    self.write(&object, Write::Subresource("status")).await.map(|_| ())
                }
                Action::Patch(patch) => self.patch(&patch, Content::Merge(&patch.body)).await,
                Action::StrategicPatch(patch) => self.patch(&patch, Content::Strategic(&patch.body)).await,
                Action::Amend(patch) => self.amend(*patch).await,
                Action::Delete(delete) => self.delete(*delete).await,
                Action::DeleteCollection(target) => self.delete_collection(&target).await,
                Action::Finalize(object) => self.finalize(&object).await,
                Action::Event(note) => {
                    self.recorder.record(self.controller, *note);
                    Ok(())
                }
                Action::InOrder(actions) => self.run(actions).await,
                Action::SlowStart(actions) => self.slow_start(actions).await,
                Action::Together(actions) => self.together(actions).await,
                Action::Announced(step, announce) => self.act(*step).await.inspect_err(|error| {
                    if !matches!(error, Error::Conflict(_) | Error::Terminating(_)) {
                        self.announce(Some(*announce), Err(error));
                    }
                }),
            }
        }
        .boxed()
    }

    async fn together(&self, actions: Vec<Action>) -> Result<()> {
        let calls = stream::iter(actions).map(|action| self.act(action)).buffered(CALLS);
        calls.fold(Ok(()), |first, next| std::future::ready(first.and(next))).await
    }

    async fn slow_start(&self, mut actions: Vec<Action>) -> Result<()> {
        let mut batch = 1;
        while !actions.is_empty() {
            let rest = actions.split_off(batch.min(actions.len()));
            self.together(actions).await?;
            (actions, batch) = (rest, batch * 2);
        }
        Ok(())
    }

    async fn create(&self, object: Object, announce: Option<Announce>) -> Result<()> {
        let outcome = self.write(&object, Write::Create).await;
        match &outcome {
            // Nothing can be created in a namespace that goes away; telling so would only be noise.
            Err(Error::Terminating(_)) => {}
            Err(error) => self.announce(announce, Err(error)),
            Ok(created) => self.announce(announce, Ok(Head::of(created).name.into())),
        }
        outcome.map(|_| ())
    }

    /// Sends an object and shows the server's answer to those who watch the kind.
    async fn write(&self, object: &Object, how: Write) -> Result<String> {
        let (target, body, params) = (object.target(), object.json()?, PostParams::default());
        let (path, name) = (path(&target), &target.key.name);
        let request = match how {
            Write::Create => path.create(&params, body),
            Write::Replace => path.replace(name, &params, body),
            Write::Subresource(part) => path.replace_subresource(part, name, &params, body),
        };
        let request = request.map_err(kube::Error::BuildRequest)?;
        let answer = self.informers.client().request_text(request).await?;
        self.informers.absorb(&target, &answer);
        Ok(answer)
    }

    async fn finalize(&self, object: &Object) -> Result<()> {
        match self.write(object, Write::Subresource("finalize")).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    async fn patch(&self, patch: &Patch, body: Content<&Value>) -> Result<()> {
        let (path, name, params) = (path(&patch.target), &patch.target.key.name, PatchParams::default());
        let request = match patch.subresource {
            None => path.patch(name, &params, &body),
            Some(subresource) => path.patch_subresource(subresource, name, &params, &body),
        };
        self.change(patch, request.map_err(kube::Error::BuildRequest)?).await
    }

    async fn amend(&self, patch: Patch) -> Result<()> {
        let Some(mut object) = self.current(&patch).await? else { return Ok(()) };
        json_patch::merge(&mut object, &patch.body);
        let (path, name, params) = (path(&patch.target), &patch.target.key.name, PostParams::default());
        let body = object.to_string().into_bytes();
        let request = match patch.subresource {
            None => path.replace(name, &params, body),
            Some(subresource) => path.replace_subresource(subresource, name, &params, body),
        };
        self.change(&patch, request.map_err(kube::Error::BuildRequest)?).await
    }

    /// What a patch is about, as it is now: from the cache, or from the server where that does not have it.
    async fn current(&self, Patch { target, subresource, .. }: &Patch) -> Result<Option<Value>> {
        let request = match subresource {
            Some(SCALE) => path(target).get_subresource(SCALE, &target.key.name),
            _ => match self.informers.known(target) {
                Some(known) => return Ok(Some(known)),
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

    async fn change(&self, patch: &Patch, request: http::Request<Vec<u8>>) -> Result<()> {
        match self.informers.client().request_text(request).await.map_err(Error::from) {
            // What comes back of a size is the size alone.
            Ok(_) if patch.subresource == Some(SCALE) => {}
            Ok(changed) => self.informers.absorb(&patch.target, &changed),
            // There is nothing left to change, and the informer will say so.
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn delete(&self, delete: Delete) -> Result<()> {
        let outcome = self.delete_one(&delete).await;
        self.announce(delete.announce, outcome.as_ref().map(|()| delete.target.key.name));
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
        match self.informers.client().request_text(request).await.map_err(Error::from) {
            Ok(answer) => self.informers.absorb_delete(target, lingers(&answer).then_some(&answer)),
            Err(error) if error.is_not_found() => self.informers.absorb_delete(target, None),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn delete_collection(&self, target: &Target) -> Result<()> {
        let request = path(target).delete_collection(&DeleteParams::background(), &ListParams::default());
        let request = request.map_err(kube::Error::BuildRequest)?;
        let answer = self.informers.client().send(request.map(Into::into)).await?;
        // What follows then is a list of all that was deleted.
        if answer.status().is_success() {
            return Ok(());
        }
        let (code, text) = (answer.status().as_u16(), answer.into_body().collect_bytes().await?);
        let plain = |_| Status::failure(String::from_utf8_lossy(&text).trim(), "").with_code(code);
        Err(kube::Error::Api(serde_json::from_slice(&text).unwrap_or_else(plain).boxed()).into())
    }

    fn announce(&self, announce: Option<Announce>, outcome: Result<String, &Error>) {
        let Some(Announce { about, done, failed }) = announce else { return };
        let note = |about: ObjectReference, severity, (reason, text): (&'static str, &str), rest: String| {
            Note { about, severity, reason, message: format!("{text}{rest}") }
        };
        let note = match outcome {
            Ok(name) => match done {
                Some(done) => note(about, Severity::Normal, done, name),
                None => return,
            },
            Err(error) => note(about, Severity::Warning, (failed.0, &failed.1), error.to_string()),
        };
        self.recorder.record(self.controller, note);
    }
}

/// Where a target's resource is in the API.
fn path(target: &Target) -> Request {
    let Target { resource, key: Key { namespace, .. }, .. } = target;
    let namespace = Some(namespace.as_str()).filter(|namespace| !namespace.is_empty());
    Request::new(DynamicObject::url_path(resource, namespace))
}

/// Whether a deleted object stays for a while: for its grace period or until its finalizers are done.
fn lingers(answer: &str) -> bool {
    let marked = answer.contains("deletionTimestamp").then(|| lean::ownership(answer));
    let Some(Ok(PartialObjectMeta { metadata: meta, .. })) = marked else { return false };
    let graceful = meta.deletion_grace_period_seconds.is_some_and(|seconds| seconds > 0);
    let finalizers = meta.finalizers.as_ref().is_some_and(|finalizers| !finalizers.is_empty());
    meta.deletion_timestamp.is_some() && (graceful || finalizers)
}
