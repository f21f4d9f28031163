//! A request that this server answers itself: what the client reads, the work, and encoding as the last step.

use bytes::Bytes;
use http::{HeaderValue, Response};
use kube_api_kinds::notes;
use kube_api_schema::error::Result;
use kube_api_schema::protobuf;
use kube_api_storage::body::Body;
use kube_api_storage::encode;
use kube_api_storage::request::{Accept, Offer, RequestInfo};

use super::{Call, Inner};
use crate::policy::admission::AuditAnnotations;
use crate::server::answer;

impl Inner {
    /// In which formats an answer can be had.
    fn offer(&self, info: &RequestInfo) -> Offer {
        let cbor = self.registry.config.cbor;
        let Ok(kind) = self.registry.kind(&info.group, &info.version, &info.resource) else {
            return Offer { protobuf: true, cbor, forms: true };
        };
        let mut answers = kind.answers(&info.subresource).into_iter();
        let protobuf = answers.any(|(version, kind)| protobuf::knows(&version, kind));
        // Questions have neither columns nor metadata.
        Offer { protobuf, cbor, forms: !kind.is_virtual || kind.has_verb("list") }
    }

    /// The last step of an answer: its format, and whether it is compressed.
    fn finished(&self, accept: Accept, response: Response<Body>) -> Response<Body> {
        let response = encode::answer(accept.format, response);
        if accept.gzip { answer::compress(response, self.registry.config.gzip_from_bytes) } else { response }
    }

    pub(super) async fn dispatch(&self, call: &mut Call, body: Bytes) -> Result<Response<Body>> {
        if !call.info.is_resource {
            return Box::pin(self.document(call)).await;
        }
        call.offer = self.offer(&call.info);
        call.accept = Accept::parse(&call.parts.headers, call.offer)?;
        let known = call.parts.extensions.remove::<AuditAnnotations>();
        let call = &*call;
        let work =
            async { self.resource(call, body).await.map(|response| self.finished(call.accept, response)) };
        self.noted(call.parts.headers.get(http::header::ACCEPT), known, std::pin::pin!(work)).await
    }

    /// Does the work of a request, and adds to its answer what admission has to say, and what was `known` before.
    pub(in crate::server) async fn noted(
        &self,
        accept: Option<&HeaderValue>,
        known: Option<AuditAnnotations>,
        work: impl Future<Output = Result<Response<Body>>>,
    ) -> Result<Response<Body>> {
        let work = async {
            let known = known.unwrap_or_default().0;
            known.into_iter().for_each(|(key, value)| notes::annotate(key, value));
            work.await
        };
        let (answered, notes) = notes::gathered(work).await;
        let mut response = match answered {
            Err(error) if notes.is_empty() => return Err(error),
            Err(error) => self.refusal(&error, accept),
            Ok(response) => response,
        };
        answer::warn(&mut response, &notes.warnings);
        response.extensions_mut().insert(notes.annotations);
        Ok(response)
    }
}
