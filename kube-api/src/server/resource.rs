//! Dispatches resource requests to the registry by path and verb.
//!
//! Large futures are boxed, so that a small request does not carry the state of the largest handler.

use bytes::Bytes;
use http::{Response, StatusCode};
use kube_api_http::body::Body;
use kube_api_http::request::{DeleteOptions, ListOptions, RequestInfo, Verb};
use kube_api_kinds::kinds::{Kind, ResourceOrSubresource};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::meta;

use super::call::ApiRequest;
use super::input::{delete_options, parse};
use super::request_memory::pass_on;
use super::{ApiServerState, respond, unsafe_delete, write};
use crate::catalog::validate_field_selector;
use crate::policy::admission::Recorder;
use crate::registry::subresource::{self, SubresourceBody};
use crate::registry::{PatchType, ResourceRequestContext};

impl ApiServerState {
    /// Handles a resource request.
    pub(super) async fn handle_resource(
        &self,
        call: &ApiRequest,
        recorder: &Recorder,
        body: Bytes,
    ) -> Result<Response<Body>> {
        let info = &call.info;
        let kind = &self.registry.kind(&info.group, &info.version, &info.resource)?;
        check_path_and_verb(info, kind)?;

        let mut subject =
            ResourceRequestContext::new(kind, info.object_namespace(), &info.name, call.user.clone());
        subject.subresource.clone_from(&info.subresource);
        subject.recorder = recorder.clone();

        if let Some(warning) = kind.deprecation.as_deref() {
            recorder.warn(warning.to_owned());
        }

        // Of the kinds that are not stored, only ComponentStatus can be listed, and Binding is the only other one
        // in the core group.
        if kind.is_virtual {
            return if kind.has_verb("list") {
                Box::pin(self.component_statuses(call, &subject)).await
            } else if kind.group.is_empty() {
                Box::pin(self.handle_legacy_binding(call, subject, body)).await
            } else {
                Box::pin(self.handle_review(call, &subject, body)).await
            };
        }

        // The body of a subresource such as `status` is the object itself. Others, such as `scale`, have a kind of
        // their own.
        match ResourceOrSubresource::from_subresource(&info.subresource) {
            Some(part) => self.handle_verb(call, &subject, part, body).await,
            None => Box::pin(self.handle_subresource(call, &subject, body)).await,
        }
    }

    /// Handles a verb on a stored object or its collection.
    async fn handle_verb(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
        part: ResourceOrSubresource,
        body: Bytes,
    ) -> Result<Response<Body>> {
        let verb = &call.info.verb;
        let supported_verbs = match subject.subresource.as_str() {
            "" => &subject.kind.verbs,
            name => &subject.kind.subresource(name).ok_or(Error::UnknownResource)?.verbs,
        };
        if !supported_verbs.iter().any(|supported| supported == verb.as_str()) {
            return Err(Error::MethodNotAllowed);
        }

        let written = match verb {
            Verb::Get => return self.get(call, subject).await,
            Verb::List => return Box::pin(self.list(call, subject)).await,
            Verb::Watch => return Box::pin(self.watch(call, subject)).await,
            Verb::Delete => return Box::pin(self.delete(call, subject, body)).await,
            Verb::DeleteCollection => return Box::pin(self.delete_collection(call, subject, body)).await,
            Verb::Create => Box::pin(self.handle_create(call, subject, &body)).await?,
            Verb::Update => Box::pin(self.handle_update(call, subject, part, &body)).await?,
            Verb::Patch => Box::pin(self.handle_patch(call, subject, part, body)).await?,
            _ => return Err(Error::MethodNotAllowed),
        };

        // A client that has written a CRD can use its resource as soon as it has the response.
        if let Some(revision) = written.revision {
            self.registry.wait_for_crd(&subject.kind, revision).await;
        }

        let code = if written.created { StatusCode::CREATED } else { StatusCode::OK };
        let mut response = self.object_response(call, subject, code, written.bytes)?;
        respond::add_warnings(&mut response, &written.warnings);
        Ok(response)
    }

    async fn delete(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
        body: Bytes,
    ) -> Result<Response<Body>> {
        let options = delete_options(call, &body)?;
        warn_of_orphans(subject, &options);

        let deleted = if self.is_unsafe_delete(&options) {
            Box::pin(self.unsafe_delete(call, subject, &options)).await?
        } else {
            self.registry.delete(subject, &options).await?
        };

        // 202 Accepted is only returned to clients that set the legacy `orphanDependents=false`.
        let code = if deleted.is_terminating && options.orphan == Some(false) {
            StatusCode::ACCEPTED
        } else {
            StatusCode::OK
        };
        self.object_response(call, subject, code, deleted.bytes)
    }

    /// Deletes the objects that a list with the same parameters returns, and responds with that list.
    async fn delete_collection(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
        body: Bytes,
    ) -> Result<Response<Body>> {
        let list_options = ListOptions::parse(&call.query(), false)?;
        validate_field_selector(&subject.kind, &list_options)?;

        let options = delete_options(call, &body)?;
        if self.is_unsafe_delete(&options) {
            let detail = "is not allowed with DELETECOLLECTION, try again after removing the option";
            return Err(unsafe_delete::invalid_option(detail));
        }
        warn_of_orphans(subject, &options);

        let (page, reservation) = self.list_reserved(call, subject, &list_options).await?;
        self.registry.delete_collection(subject, &page, &options, self.flow.as_ref()).await?;

        let response = self.list_response(call, subject, &page).await?;
        Ok(pass_on(response, reservation))
    }

    /// Handles a subresource whose body has a kind of its own, such as `scale` or `eviction`.
    async fn handle_subresource(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
        body: Bytes,
    ) -> Result<Response<Body>> {
        let verb = &call.info.verb;
        let declared = subject.kind.subresource(&subject.subresource).ok_or(Error::UnknownResource)?;
        if !declared.verbs.iter().any(|supported| supported == verb.as_str()) {
            return Err(Error::MethodNotAllowed);
        }

        let options = write::write_options(call)?;
        let body = match verb {
            Verb::Patch => SubresourceBody::Patch(PatchType::from_content_type(call.content_type())?, body),
            Verb::Create | Verb::Update => SubresourceBody::Object(parse(call, &declared.kind, &body)?),
            _ => {
                self.apply_get_options(call, subject).await?;
                SubresourceBody::Empty
            }
        };
        let output =
            subresource::handle(&self.registry, &self.authenticator, subject, verb, body, &options).await?;

        // Only a Scale is rendered as a Table or as metadata.
        let value = if subject.subresource == "scale" {
            self.renderer(call)?.render_scale(&subject.kind, output.value)
        } else {
            output.value
        };

        let code = if output.created { StatusCode::CREATED } else { StatusCode::OK };
        let mut response = respond::value(code, &value);
        respond::add_warnings(&mut response, &output.warnings);
        Ok(response)
    }

    /// Handles `bindings`, the legacy form of `pods/binding` with the pod's name in the body.
    async fn handle_legacy_binding(
        &self,
        call: &ApiRequest,
        subject: ResourceRequestContext,
        body: Bytes,
    ) -> Result<Response<Body>> {
        if call.info.verb != Verb::Create || subject.namespace.is_empty() || !subject.name.is_empty() {
            return Err(Error::MethodNotAllowed);
        }

        let kind = self.registry.kind("", "v1", "pods")?;
        let name = meta(&parse(call, "Binding", &body)?.value, "name").to_owned();
        let pod = ResourceRequestContext { kind, name, subresource: "binding".to_owned(), ..subject };
        self.handle_subresource(call, &pod, body).await
    }
}

/// Rejects a path that the kind does not have, or a verb that is not allowed on it.
fn check_path_and_verb(info: &RequestInfo, kind: &Kind) -> Result<()> {
    let has_namespace = !info.object_namespace().is_empty();
    if !info.rest.is_empty() || (has_namespace && !kind.is_namespaced()) {
        return Err(Error::UnknownResource);
    }
    if matches!(info.verb, Verb::List | Verb::Watch) {
        return Ok(());
    }

    // Across all namespaces, a collection can only be read, and a name identifies no object.
    let has_name = !info.name.is_empty();
    if kind.is_namespaced() && !has_namespace && !kind.is_virtual {
        return Err(if has_name { Error::UnknownResource } else { Error::MethodNotAllowed });
    }

    match info.verb {
        Verb::Create if has_name && info.subresource.is_empty() => Err(Error::MethodNotAllowed),
        Verb::Update | Verb::Patch if !has_name => Err(Error::MethodNotAllowed),
        _ => Ok(()),
    }
}

/// Warns a client whose deletion leaves pods behind only because it names no propagation policy.
fn warn_of_orphans(subject: &ResourceRequestContext, options: &DeleteOptions) {
    let has_policy = options.propagation.is_some() || options.orphan.is_some();
    if subject.kind.rules.lifecycle().orphans_by_default && !has_policy {
        let plural = &subject.kind.plural;
        subject.recorder.warn(format!(
            "child pods are preserved by default when {plural} are deleted; set propagationPolicy=Background to \
             remove them or set propagationPolicy=Orphan to suppress this warning"
        ));
    }
}
