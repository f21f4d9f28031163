//! Handles requests that this server serves itself: content negotiation, the handler, and response encoding.

use bytes::Bytes;
use http::Response;
use kube_api_http::body::Body;
use kube_api_http::request::{NegotiatedEncoding, RequestInfo, SupportedEncodings};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::protobuf;
use kube_api_storage::encode;

use super::finish::indent_after_audit;
use super::{ApiRequest, ApiServerState, ErrorEncoding};
use crate::policy::admission::Recorder;
use crate::server::respond;

impl ApiServerState {
    /// Returns the response formats available for a request.
    fn offered_formats(&self, info: &RequestInfo) -> Result<SupportedEncodings> {
        let kind = self.registry.kind(&info.group, &info.version, &info.resource)?;
        if !info.rest.is_empty() {
            return Err(Error::UnknownResource);
        }
        let (api_version, kind_name) = kind.response_type(&info.subresource).ok_or(Error::UnknownResource)?;

        Ok(SupportedEncodings {
            protobuf: protobuf::supports_kind(&api_version, kind_name),
            cbor: self.registry.config.cbor,
            // Review kinds have no Table or PartialObjectMetadata representation.
            table_and_metadata: !kind.is_virtual || kind.has_verb("list"),
        })
    }

    /// Encodes a response in the negotiated format, and compresses it if the client accepts gzip.
    pub(in crate::server) fn encode_response(
        &self,
        accept: NegotiatedEncoding,
        response: Response<Body>,
    ) -> Response<Body> {
        let response = encode::encode_response(accept.format, response);
        if !accept.gzip {
            return if accept.pretty { indent_after_audit(response) } else { response };
        }

        // The audit filter turns gzip off if it records the body.
        let response = if accept.pretty { encode::indent_response(response) } else { response };
        respond::compress(response, self.registry.config.gzip_from_bytes)
    }

    /// Runs the handler for a request whose body has been read, and encodes its response.
    pub(super) async fn dispatch(&self, call: &mut ApiRequest, body: Bytes) -> Result<Response<Body>> {
        if !call.info.is_resource {
            return Box::pin(self.serve_non_resource(call)).await;
        }

        // Negotiate first, so that no write takes effect whose response the client could not accept.
        call.offer = self.offered_formats(&call.info)?;
        call.accept = NegotiatedEncoding::parse(&call.parts.headers, call.offer)?;
        let errors = ErrorEncoding::of(&call.parts);
        call.accept.pretty = errors.pretty;

        let recorder = call.start_recording();
        let result = self.handle_resource(call, &recorder, body).await;
        let result = result.map(|response| self.encode_response(call.accept, response));
        self.attach_notes(result, &recorder, &errors)
    }

    /// Attaches the recorded warnings and audit annotations to a handler's result. An error cannot carry them, so it
    /// becomes a response here if there are any.
    pub(in crate::server) fn attach_notes(
        &self,
        result: Result<Response<Body>>,
        recorder: &Recorder,
        errors: &ErrorEncoding,
    ) -> Result<Response<Body>> {
        let notes = recorder.take();
        let mut response = match result {
            Err(error) if notes.is_empty() => return Err(error),
            Err(error) => {
                // A successful handler has added the decoding warnings itself.
                let mut response = self.error_response(&error, errors);
                respond::add_warnings(&mut response, &notes.decoding_warnings);
                response
            }
            Ok(response) => response,
        };

        respond::add_warnings(&mut response, &notes.warnings);
        response.extensions_mut().insert(notes.annotations);
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use async_trait::async_trait;
    use http::header::CONTENT_TYPE;
    use http::{Request, StatusCode};
    use kube_store::MemoryStore;
    use serde_json::{Value, json};
    use tower::ServiceExt;

    use super::*;
    use crate::policy::admission::{Admission, AuditAnnotations, Lookup, Operation, Review};
    use crate::{ApiServer, User};

    /// Adds a warning and an annotation from another task, and then rejects the ConfigMap named `rejected`.
    #[derive(Debug)]
    struct SpawningPlugin;

    #[async_trait]
    impl Admission for SpawningPlugin {
        fn handles(&self, review: &Review<'_>) -> bool {
            review.is(Operation::Create, "", "configmaps")
        }

        async fn validate(
            &self,
            review: &Review<'_>,
            _object: Option<&Value>,
            _old: Option<&Value>,
            _lookup: &dyn Lookup,
        ) -> Result<()> {
            let recorder = review.context.recorder.clone();
            let task = tokio::spawn(async move {
                recorder.warn("careful".to_owned());
                recorder.annotate("example.com/checked".to_owned(), "true".to_owned());
            });
            task.await.unwrap();

            if review.name == "rejected" {
                return Err(Error::forbidden(review.target(), "not this one"));
            }
            Ok(())
        }
    }

    #[tokio::test]
    async fn admission_warning_from_spawned_task_reaches_response() {
        let builder = ApiServer::builder(Arc::new(MemoryStore::new())).admission(Arc::new(SpawningPlugin));
        let server = builder.build().await.unwrap();

        for (name, code) in [("admitted", StatusCode::CREATED), ("rejected", StatusCode::FORBIDDEN)] {
            let body = Bytes::from(json!({"metadata": {"name": name}}).to_string());
            let request = Request::post("/api/v1/namespaces/default/configmaps")
                .header(CONTENT_TYPE, "application/json")
                .body(Body::from(body))
                .unwrap();
            let response = server.as_user(User::admin()).oneshot(request).await.unwrap();

            assert_eq!(response.status(), code);
            assert_eq!(response.headers()["warning"], "299 - \"careful\"");
            let annotations = response.extensions().get::<AuditAnnotations>().unwrap();
            assert_eq!(annotations.0["example.com/checked"], "true");
        }
    }
}
