//! Requests for resources: from address and verb to the registry.

use bytes::Bytes;
use http::{Response, StatusCode};
use kube_api_kinds::kinds::{Kind, Part};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::meta;
use kube_api_storage::body::Body;
use kube_api_storage::request::{ListOptions, RequestInfo, Verb};

use super::call::Call;
use super::input::{delete_options, parse};
use super::{Inner, answer, write};
use crate::registry::subresource;
use crate::registry::subresource::Input;
use crate::registry::{PatchType, Subject};

/// Refuses an address that a kind does not have, or a verb that makes no sense there. Across all namespaces one can only read.
fn check_place(info: &RequestInfo, kind: &Kind) -> Result<()> {
    let (has_namespace, has_name) = (!info.object_namespace().is_empty(), !info.name.is_empty());
    let is_across = kind.is_namespaced() && !has_namespace && !kind.is_virtual;
    match info.verb {
        _ if !info.rest.is_empty() || (has_namespace && !kind.is_namespaced()) => Err(Error::UnknownResource),
        Verb::List | Verb::Watch => Ok(()),
        _ if is_across && has_name => Err(Error::UnknownResource),
        _ if is_across => Err(Error::MethodNotAllowed),
        Verb::Create if has_name && info.subresource.is_empty() => Err(Error::MethodNotAllowed),
        Verb::Update | Verb::Patch if !has_name => Err(Error::MethodNotAllowed),
        _ => Ok(()),
    }
}

impl Inner {
    /// What takes much room while it waits is boxed, so that a small question is not moved about with room for everything.
    pub(super) async fn resource(&self, call: &Call, body: Bytes) -> Result<Response<Body>> {
        let info = &call.info;
        let kind = &self.registry.kind(&info.group, &info.version, &info.resource)?;
        check_place(info, kind)?;
        let mut subject = Subject::new(kind, info.object_namespace(), &info.name, call.user.clone());
        subject.subresource.clone_from(&info.subresource);
        let mut response = match (kind.is_virtual, Part::of(&info.subresource)) {
            (true, _) if kind.has_verb("list") => Box::pin(self.components(call, &subject)).await,
            (true, _) if kind.group.is_empty() => Box::pin(self.binding(call, subject, body)).await,
            (true, _) => Box::pin(self.review(call, kind, body)).await,
            (false, None) => Box::pin(self.subresource(call, &subject, body)).await,
            (false, Some(part)) => self.verb(call, &subject, part, body).await,
        }?;
        if let Some(warning) = kind.strategy.deprecation() {
            answer::warn(&mut response, &[warning.to_owned()]);
        }
        Ok(response)
    }

    /// `bindings` is the older address of `pods/binding`, with the pod's name in the body.
    async fn binding(&self, call: &Call, subject: Subject, body: Bytes) -> Result<Response<Body>> {
        if call.info.verb != Verb::Create || subject.namespace.is_empty() || !subject.name.is_empty() {
            return Err(Error::MethodNotAllowed);
        }
        let (kind, name) =
            (self.registry.kind("", "v1", "pods")?, meta(&parse(call, &body)?.value, "name").to_owned());
        self.subresource(call, &Subject { kind, name, subresource: "binding".to_owned(), ..subject }, body)
            .await
    }

    async fn subresource(&self, call: &Call, subject: &Subject, body: Bytes) -> Result<Response<Body>> {
        let options = write::options(call)?;
        let input = match call.info.verb {
            Verb::Patch => Input::Patch(PatchType::from_content_type(call.content_type())?, body),
            Verb::Create | Verb::Update => Input::Object(parse(call, &body)?),
            _ => Input::Nothing,
        };
        let verb = &call.info.verb;
        let output =
            subresource::handle(&self.registry, &self.authenticator, subject, verb, input, &options).await?;
        let code = if output.created { StatusCode::CREATED } else { StatusCode::OK };
        let mut response = answer::value(code, &output.value);
        answer::warn(&mut response, &output.warnings);
        Ok(response)
    }

    async fn verb(&self, call: &Call, subject: &Subject, part: Part, body: Bytes) -> Result<Response<Body>> {
        let verbs = match subject.subresource.as_str() {
            "" => &subject.kind.verbs,
            name => &subject.kind.subresource(name).ok_or(Error::UnknownResource)?.verbs,
        };
        let written = match &call.info.verb {
            verb if !verbs.iter().any(|known| known == verb.as_str()) => Err(Error::MethodNotAllowed),
            Verb::Get => return self.get(call, subject).await,
            Verb::List => return Box::pin(self.list(call, subject)).await,
            Verb::Watch => return Box::pin(self.watch(call, subject)).await,
            Verb::Delete => return Box::pin(self.delete(call, subject, body)).await,
            Verb::DeleteCollection => return Box::pin(self.delete_all(call, subject, body)).await,
            Verb::Create => Box::pin(self.created(call, subject, &body)).await,
            Verb::Update => Box::pin(self.replaced(call, subject, part, &body)).await,
            Verb::Patch => Box::pin(self.patched(call, subject, part, body)).await,
            _ => Err(Error::MethodNotAllowed),
        }?;
        self.registry.settled(&subject.kind, written.revision).await;
        let code = if written.created { StatusCode::CREATED } else { StatusCode::OK };
        let mut response = self.single(call, subject, code, written.bytes)?;
        answer::warn(&mut response, &written.warnings);
        Ok(response)
    }

    async fn delete(&self, call: &Call, subject: &Subject, body: Bytes) -> Result<Response<Body>> {
        let options = delete_options(call, &body)?;
        let deleted = self.registry.delete(subject, &options).await?;
        // Clients that do not name the old option cannot be told.
        let code = if deleted.lingers && options.orphan == Some(false) {
            StatusCode::ACCEPTED
        } else {
            StatusCode::OK
        };
        self.single(call, subject, code, deleted.bytes)
    }

    async fn delete_all(&self, call: &Call, subject: &Subject, body: Bytes) -> Result<Response<Body>> {
        let (list, options) = (ListOptions::parse(&call.query(), false)?, delete_options(call, &body)?);
        let page = self.registry.delete_collection(subject, &list, &options).await?;
        self.page(call, subject, &page).await
    }
}
