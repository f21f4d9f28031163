//! One request, from its head to its answer. [`Inner::steps`] lists what happens before it is routed: each step is a file, looks at the
//! [`Arrival`], adds to it, and may refuse it.

mod arrival;
mod audit;
mod authenticate;
mod authorize;
mod dispatch;
mod finish;
mod impersonate;
mod queue;
mod route;
mod unread;

use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use kube_api_schema::error::{Error, Result};
use kube_api_storage::body::Body;
use kube_api_storage::request::{Accept, Offer, Query, RequestInfo};
use kube_api_storage::user::User;

use super::{Inner, ResponseFuture};
use arrival::{Arrival, Record};
use unread::Unread;

/// A request's body, whatever its type was; of an error only the text is kept.
pub(super) type Incoming = UnsyncBoxBody<Bytes, String>;

/// A request whose sender is known and may send it.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) info: RequestInfo,
    pub(super) user: User,
    pub(super) accept: Accept,
    pub(super) offer: Offer,
    pub(super) parts: Parts,
}

impl Call {
    pub(super) fn query(&self) -> Query<'_> {
        Query::parse(self.parts.uri.query().unwrap_or_default())
    }

    pub(super) fn content_type(&self) -> &str {
        let header = self.parts.headers.get(http::header::CONTENT_TYPE);
        header.and_then(|h| h.to_str().ok()).unwrap_or_default()
    }
}

impl Inner {
    /// The code of an async function belongs to whoever polls it: boxed in a function without parameters it is compiled here, once.
    pub(super) fn answered(self: Arc<Self>, request: Request<Incoming>) -> ResponseFuture {
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let (body, unread) = Unread::watch(&parts, body);
            let mut record = Record::new(&self, &parts);
            let result = self.steps(Arrival::new(parts, &mut record), body).await;
            let mut response = self.finish(record, result).await;
            if let Some(unread) = unread {
                unread.settle(&mut response).await;
            }
            Ok(response)
        })
    }

    async fn steps(self: &Arc<Self>, mut arrival: Arrival<'_>, body: Incoming) -> Result<Response<Body>> {
        authenticate::step(self, &mut arrival).await?;
        audit::step(self, &mut arrival).await?;
        impersonate::step(self, &mut arrival).await?;
        queue::step(self, &mut arrival).await?;
        authorize::step(self, &mut arrival).await?;
        self.route(arrival, body).await
    }
}

pub(super) fn timed_out() -> Error {
    Error::Timeout {
        message: "request did not complete within the allotted timeout".to_owned(),
        retry_after: 0,
        too_large_version: false,
    }
}
