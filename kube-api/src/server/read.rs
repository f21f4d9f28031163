//! The `get`, `list` and `watch` handlers.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode};
use kube_api_http::body::Body;
use kube_api_http::request::{ListOptions, ObjectRepresentation};
use kube_api_kinds::table::IncludeObject;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_schema::nesting;

use super::call::ApiRequest;
use super::request_memory::pass_on;
use super::{ApiServerState, respond};
use crate::catalog::validate_field_selector;
use crate::net::tenant_memory::{MIN_RESERVED_READ_BYTES, Reservation, read_reserved};
use crate::registry::{ListPage, ResourceRequestContext, ResponseRenderer};

/// The media types that a watch supports.
const WATCH_MEDIA_TYPES: &str =
    "application/json;stream=watch, application/vnd.kubernetes.protobuf;stream=watch";

impl ApiServerState {
    /// Validates the options of a `get`, and waits for the resourceVersion that they name.
    pub(super) async fn apply_get_options(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
    ) -> Result<()> {
        if let Some(revision) = call.query().revision()?.filter(|revision| *revision > 0) {
            Box::pin(self.registry.cache(&subject.kind)?.wait_for(revision)).await?;
        }
        Ok(())
    }

    pub(super) async fn get(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
    ) -> Result<Response<Body>> {
        self.apply_get_options(call, subject).await?;

        let bytes = match self.registry.get_cached_consistent(subject).await? {
            Some(object) if object.is_large() && call.accept.form == ObjectRepresentation::Object => {
                let reservation = self.reserve_object(call, object.stored.len()).await?;
                let body = Body::chunks(object.into_chunks().into_iter().chain([respond::NEWLINE]));
                return Ok(pass_on(respond::json(StatusCode::OK, body), reservation));
            }
            Some(object) => object.line(),
            None => Box::pin(self.registry.get(subject)).await?.served(&subject.kind)?,
        };
        let reservation = self.reserve_object(call, bytes.len()).await?;
        Ok(pass_on(self.object_response(call, subject, StatusCode::OK, bytes)?, reservation))
    }

    async fn reserve_object(&self, call: &ApiRequest, bytes: usize) -> Result<Option<Reservation>> {
        if bytes >= MIN_RESERVED_READ_BYTES
            && let Some(memory) = self.memory.for_reads(call)
        {
            return Box::pin(memory.reserve(bytes)).await.map(Some);
        }
        Ok(None)
    }

    /// Lists one page, and reserves the memory that it keeps alive.
    pub(super) async fn list_reserved(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
        options: &ListOptions,
    ) -> Result<(ListPage, Option<Reservation>)> {
        let memory = self.memory.for_reads(call);
        read_reserved(memory.as_ref(), || self.registry.list(subject, options), ListPage::size).await
    }

    pub(super) async fn list(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
    ) -> Result<Response<Body>> {
        let options = ListOptions::parse(&call.query(), false)?;
        let (page, reservation) = match self.list_reserved(call, subject, &options).await {
            Err(expired @ Error::Expired(_)) if !options.continue_token.is_empty() => {
                let mut status = expired.status();
                status["metadata"]["continue"] =
                    self.registry.inconsistent_continue_token(subject, &options)?.into();
                return Ok(respond::value(expired.code(), &status));
            }
            page => page?,
        };
        Ok(pass_on(self.list_response(call, subject, &page).await?, reservation))
    }

    pub(super) async fn list_response(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
        page: &ListPage,
    ) -> Result<Response<Body>> {
        let body = self.presenter(call)?.render_page(&subject.kind, page).await;
        let ty = HeaderValue::from_static(call.accept.format.media_type());
        Ok(respond::with_content_type(StatusCode::OK, ty, body))
    }

    pub(super) async fn watch(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
    ) -> Result<Response<Body>> {
        let options = ListOptions::parse(&call.query(), true)?;
        let is_named = !subject.name.is_empty() && !options.fields.is_empty();
        if is_named && options.fields.exact("metadata.name") != Some(&subject.name) {
            validate_field_selector(&subject.kind, &options)?;
            return Err(Error::bad_request("fieldSelector metadata.name doesn't match requested name"));
        }

        let content_type = call
            .accept
            .format
            .stream_type()
            .ok_or_else(|| Error::NotAcceptable(WATCH_MEDIA_TYPES.to_owned()))?;
        let stream = self
            .registry
            .watch(subject, &options, self.presenter(call)?, self.memory.for_reads(call))
            .await?;
        Ok(respond::with_content_type(
            StatusCode::OK,
            HeaderValue::from_static(content_type),
            Body::stream(stream),
        ))
    }

    /// Responds with one object in the negotiated representation. A `Status` is sent unchanged.
    pub(super) fn object_response(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
        code: StatusCode,
        bytes: Bytes,
    ) -> Result<Response<Body>> {
        if call.accept.form == ObjectRepresentation::Object {
            let newline = (!bytes.ends_with(b"\n")).then_some(respond::NEWLINE);
            return Ok(respond::json(code, Body::chunks([bytes].into_iter().chain(newline))));
        }
        let object = nesting::parse(&bytes).map_err(Error::internal)?;
        let is_status = object["kind"] == "Status" && object["apiVersion"] == "v1";
        Ok(respond::value(
            code,
            &if is_status { object } else { self.presenter(call)?.render_object(&subject.kind, object) },
        ))
    }

    pub(super) fn presenter(&self, call: &ApiRequest) -> Result<ResponseRenderer> {
        let is_table = call.accept.form == ObjectRepresentation::Table;
        let text = if is_table { call.query().text("includeObject").to_owned() } else { String::new() };
        let include = IncludeObject::from_parameter(&text).ok_or_else(|| {
            let cause =
                FieldError::invalid("includeObject", text, "must be 'Metadata', 'Object', 'None', or empty");
            Error::bad_request(format!("Unable to convert to Table as requested: {cause}"))
        })?;
        Ok(ResponseRenderer::new(&call.accept, include, &self.registry.config))
    }
}
