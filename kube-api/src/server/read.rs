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
    /// Serves one object.
    pub(super) async fn get(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
    ) -> Result<Response<Body>> {
        self.apply_get_options(call, subject).await?;

        let bytes = match self.registry.get_cached_consistent(subject).await? {
            // A large object shares its bytes with the watch cache, so that a slow client holds no copy.
            Some(object) if object.is_large() && call.accept.form == ObjectRepresentation::Object => {
                let reservation = self.reserve_object(call, object.stored.len()).await?;
                let [head, tail] = object.into_chunks();
                let body = Body::chunks([head, tail, respond::NEWLINE]);
                return Ok(pass_on(respond::json(StatusCode::OK, body), reservation));
            }
            Some(object) => object.line(),
            None => Box::pin(self.registry.get(subject)).await?.served(&subject.kind)?,
        };

        let reservation = self.reserve_object(call, bytes.len()).await?;
        let response = self.object_response(call, subject, StatusCode::OK, bytes)?;
        Ok(pass_on(response, reservation))
    }

    /// Validates the options of a `get`, and waits for the resourceVersion that they name.
    pub(super) async fn apply_get_options(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
    ) -> Result<()> {
        let revision = call.query().revision()?.unwrap_or(0);
        if revision > 0 {
            let cache = self.registry.cache(&subject.kind)?;
            Box::pin(cache.wait_for(revision)).await?;
        }
        Ok(())
    }

    /// Reserves the memory for a response with one object, if that is large.
    async fn reserve_object(&self, call: &ApiRequest, bytes: usize) -> Result<Option<Reservation>> {
        if bytes >= MIN_RESERVED_READ_BYTES
            && let Some(memory) = self.memory.for_reads(call)
        {
            return Box::pin(memory.reserve(bytes)).await.map(Some);
        }
        Ok(None)
    }

    /// Serves one page of a list.
    pub(super) async fn list(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
    ) -> Result<Response<Body>> {
        let options = ListOptions::parse(&call.query(), false)?;
        let (page, reservation) = match self.list_reserved(call, subject, &options).await {
            Ok(listed) => listed,
            Err(expired @ Error::Expired(_)) if !options.continue_token.is_empty() => {
                // The error carries a new token, for a client that can do without a consistent list.
                let token = self.registry.inconsistent_continue_token(subject, &options)?;
                let mut status = expired.status();
                status["metadata"]["continue"] = token.into();
                return Ok(respond::value(expired.code(), &status));
            }
            Err(error) => return Err(error),
        };

        let response = self.list_response(call, subject, &page).await?;
        Ok(pass_on(response, reservation))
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

    /// Responds with a page in the negotiated representation and format.
    pub(super) async fn list_response(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
        page: &ListPage,
    ) -> Result<Response<Body>> {
        let body = self.renderer(call)?.render_page(&subject.kind, page).await;
        let content_type = HeaderValue::from_static(call.accept.format.media_type());
        Ok(respond::with_content_type(StatusCode::OK, content_type, body))
    }

    /// Starts a watch, whose response streams the events.
    pub(super) async fn watch(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
    ) -> Result<Response<Body>> {
        let options = ListOptions::parse(&call.query(), true)?;

        // If a watch of one object has a field selector, that must select the same object.
        let has_name_and_selector = !subject.name.is_empty() && !options.fields.is_empty();
        if has_name_and_selector && options.fields.exact("metadata.name") != Some(&subject.name) {
            validate_field_selector(&subject.kind, &options)?;
            return Err(Error::bad_request("fieldSelector metadata.name doesn't match requested name"));
        }

        let Some(content_type) = call.accept.format.stream_type() else {
            return Err(Error::NotAcceptable(WATCH_MEDIA_TYPES.to_owned()));
        };

        let renderer = self.renderer(call)?;
        let events = self.registry.watch(subject, &options, renderer, self.memory.for_reads(call)).await?;
        let content_type = HeaderValue::from_static(content_type);
        Ok(respond::with_content_type(StatusCode::OK, content_type, Body::stream(events)))
    }

    /// Responds with one object in the negotiated representation. A `Status` is sent unchanged.
    pub(super) fn object_response(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
        code: StatusCode,
        bytes: Bytes,
    ) -> Result<Response<Body>> {
        // A full object is sent without decoding it.
        if call.accept.form == ObjectRepresentation::Object {
            let body = if bytes.ends_with(b"\n") {
                Body::chunks([bytes])
            } else {
                Body::chunks([bytes, respond::NEWLINE])
            };
            return Ok(respond::json(code, body));
        }

        let object = nesting::parse(&bytes).map_err(Error::internal)?;
        if object["kind"] == "Status" && object["apiVersion"] == "v1" {
            return Ok(respond::value(code, &object));
        }
        let rendered = self.renderer(call)?.render_object(&subject.kind, object);
        Ok(respond::value(code, &rendered))
    }

    /// Creates the renderer for a request's responses. Fails if a Table's `includeObject` parameter is invalid.
    pub(super) fn renderer(&self, call: &ApiRequest) -> Result<ResponseRenderer> {
        let is_table = call.accept.form == ObjectRepresentation::Table;
        let parameter = if is_table { call.query().text("includeObject").to_owned() } else { String::new() };

        let Some(include) = IncludeObject::from_parameter(&parameter) else {
            let detail = "must be 'Metadata', 'Object', 'None', or empty";
            let cause = FieldError::invalid("includeObject", parameter, detail);
            return Err(Error::bad_request(format!("Unable to convert to Table as requested: {cause}")));
        };
        Ok(ResponseRenderer::new(&call.accept, include, &self.registry.config))
    }
}
