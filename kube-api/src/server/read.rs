//! Get, list and watch.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode};
use kube_api_kinds::table::IncludeObject;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::nesting;
use kube_api_storage::body::Body;
use kube_api_storage::encode::Format;
use kube_api_storage::request::{Form, ListOptions};

use super::call::Call;
use super::{Inner, answer};
use crate::registry::{Page, Subject};
use crate::server::present::Presenter;

/// What a watch can be had in.
const STREAMS: &str = "application/json;stream=watch, application/vnd.kubernetes.protobuf;stream=watch";

impl Inner {
    pub(super) async fn get(&self, call: &Call, subject: &Subject) -> Result<Response<Body>> {
        if let Some(revision) = call.query().revision()?.filter(|revision| *revision > 0) {
            Box::pin(self.registry.cache(&subject.kind)?.wait_for(revision)).await?;
        }
        let bytes = match self.registry.confirmed(subject).await? {
            Some(object) if object.is_large() && call.accept.form == Form::Object => {
                let ty = HeaderValue::from_static(Format::Json.media_type());
                return Ok(answer::typed(StatusCode::OK, ty, Body::chunks(object.pieces())));
            }
            Some(object) => object.bytes(),
            None => Box::pin(self.registry.get(subject)).await?.served(&subject.kind)?,
        };
        self.single(call, subject, StatusCode::OK, bytes)
    }

    pub(super) async fn list(&self, call: &Call, subject: &Subject) -> Result<Response<Body>> {
        let options = ListOptions::parse(&call.query(), false)?;
        let page = match self.registry.list(subject, &options).await {
            Err(expired @ Error::Expired(_)) if !options.continue_token.is_empty() => {
                let mut status = expired.status();
                status["metadata"]["continue"] = self.registry.rest_of(subject, &options)?.into();
                return Ok(answer::value(expired.code(), &status));
            }
            page => page?,
        };
        self.page(call, subject, &page).await
    }

    pub(super) async fn page(&self, call: &Call, subject: &Subject, page: &Page) -> Result<Response<Body>> {
        let body = self.presenter(call)?.page(&subject.kind, page).await;
        let ty = HeaderValue::from_static(call.accept.format.media_type());
        Ok(answer::typed(StatusCode::OK, ty, body))
    }

    pub(super) async fn watch(&self, call: &Call, subject: &Subject) -> Result<Response<Body>> {
        let options = ListOptions::parse(&call.query(), true)?;
        let content_type = match (call.accept.format, call.accept.form) {
            (Format::Json, Form::Table) if call.accept.beta => {
                "application/json;as=Table;v=v1beta1;g=meta.k8s.io"
            }
            (Format::Json, Form::Metadata) if call.accept.beta => {
                "application/json;as=PartialObjectMetadata;v=v1beta1;g=meta.k8s.io"
            }
            (Format::Json, Form::Table) => "application/json;as=Table;v=v1;g=meta.k8s.io",
            (Format::Json, Form::Metadata) => "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io",
            (format, _) => format.stream_type().ok_or_else(|| Error::NotAcceptable(STREAMS.to_owned()))?,
        };
        let stream = self.registry.watch(subject, &options, self.presenter(call)?).await?;
        Ok(answer::typed(StatusCode::OK, HeaderValue::from_static(content_type), Body::stream(stream)))
    }

    /// One object in the form that the client wants; a `Status` has only one.
    pub(super) fn single(
        &self,
        call: &Call,
        subject: &Subject,
        code: StatusCode,
        bytes: Bytes,
    ) -> Result<Response<Body>> {
        if call.accept.form == Form::Object {
            return Ok(answer::json(code, bytes));
        }
        let object = nesting::parse(&bytes).map_err(Error::internal)?;
        let is_status = object["kind"] == "Status" && object["apiVersion"] == "v1";
        Ok(answer::value(
            code,
            &if is_status { object } else { self.presenter(call)?.single(&subject.kind, object) },
        ))
    }

    pub(super) fn presenter(&self, call: &Call) -> Result<Presenter> {
        let text = call.query().text("includeObject").to_owned();
        let include = IncludeObject::from_parameter(&text)
            .ok_or_else(|| Error::bad_request(format!("unrecognized includeObject value: {text:?}")))?;
        Ok(Presenter::new(&call.accept, include, self.registry.config.clock))
    }
}
