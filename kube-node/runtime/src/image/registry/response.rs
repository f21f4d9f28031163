//! Reads registry responses and converts error responses to errors.

use std::time::Duration;

use bytes::Bytes;
use http::{
    Response, StatusCode, Uri,
    header::{AsHeaderName, LOCATION, RETRY_AFTER, WWW_AUTHENTICATE},
};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::Value;

use super::{
    RegistryError,
    challenge::{self, AuthChallenge},
    redirect::{authority, is_redirect_allowed, resolve},
    transport::root_cause,
};

/// The maximum size of an error response body, in bytes. Longer bodies are not reported.
const MAX_ERROR_BODY_BYTES: u64 = 64 << 10;
/// The maximum length of an unstructured error text that is reported.
const MAX_PLAIN_TEXT_CHARS: usize = 256;

/// A registry's HTTP response, with its body still unread.
#[derive(Debug)]
pub(super) struct RegistryResponse {
    pub(super) response: Response<Incoming>,
    /// A description of the request, for error messages.
    pub(super) request_label: String,
    /// The URL that responded, after any redirects.
    pub(super) uri: Uri,
    /// Whether the request was redirected to another origin, which must not receive credentials.
    pub(super) is_cross_origin: bool,
    /// The timeout for each chunk of the body.
    pub(super) idle_timeout: Duration,
}

impl RegistryResponse {
    pub(super) fn status(&self) -> StatusCode {
        self.response.status()
    }

    /// Returns the first value of a header, or `None` if it is missing or not ASCII.
    pub(super) fn header(&self, name: impl AsHeaderName) -> Option<&str> {
        self.response.headers().get(name)?.to_str().ok()
    }

    /// Returns the `WWW-Authenticate` challenge, or `None` if no supported scheme is offered.
    pub(super) fn challenge(&self) -> Option<AuthChallenge> {
        let values = self.response.headers().get_all(WWW_AUTHENTICATE);
        challenge::parse(values.iter().filter_map(|value| value.to_str().ok()))
    }

    /// Returns the redirect target, or `None` if the response is not a redirect.
    pub(super) fn redirect(&self, from: &Uri) -> Result<Option<Uri>, RegistryError> {
        if !is_redirect(self.status()) {
            return Ok(None);
        }

        let label = &self.request_label;
        let Some(to) = self.header(LOCATION).and_then(|location| resolve(from, location)) else {
            return Err(RegistryError::Content(format!("{label}: redirect without a valid location")));
        };
        if !is_redirect_allowed(from, &to) {
            let target = authority(&to);
            return Err(RegistryError::Content(format!(
                "{label}: redirected to {target}, which is not safe"
            )));
        }
        Ok(Some(to))
    }

    /// Returns the next chunk of the body, or `None` at the end.
    pub(super) async fn next_chunk(&mut self) -> Result<Option<Bytes>, RegistryError> {
        loop {
            let next = tokio::time::timeout(self.idle_timeout, self.response.body_mut().frame()).await;
            let frame = match next {
                Ok(Some(Ok(frame))) => frame,
                Ok(Some(Err(error))) => return Err(self.broken(&root_cause(&error))),
                Ok(None) => return Ok(None),
                Err(_) => return Err(self.broken("read timed out")),
            };

            // A frame without data holds trailers, which are skipped.
            if let Ok(bytes) = frame.into_data() {
                return Ok(Some(bytes));
            }
        }
    }

    /// Reads the whole body, failing if it exceeds `max_bytes`.
    pub(super) async fn read_body(mut self, max_bytes: u64) -> Result<Vec<u8>, RegistryError> {
        let mut body = Vec::new();
        while let Some(bytes) = self.next_chunk().await? {
            if (body.len() + bytes.len()) as u64 > max_bytes {
                return Err(RegistryError::Content(format!(
                    "{}: the response is larger than {max_bytes} bytes",
                    self.request_label
                )));
            }
            body.extend_from_slice(&bytes);
        }
        Ok(body)
    }

    /// Returns the error for a failed transfer, which is worth a retry.
    pub(super) fn broken(&self, reason: &str) -> RegistryError {
        RegistryError::Broken(format!("{}: {reason}", self.request_label))
    }

    /// Converts an unsuccessful response to an error.
    pub(super) async fn into_error(self) -> RegistryError {
        let status = self.status();
        let challenge = self.challenge();
        let retry_after = self.retry_after();
        let unexpected = format!("unexpected status from {}: {status}", self.request_label);

        // The body only adds detail, so the status is reported even if the body cannot be read.
        let body = self.read_body(MAX_ERROR_BODY_BYTES).await.unwrap_or_default();
        let api_error = ApiError::first_in(&body);

        if is_temporary(status) {
            let detail = match &api_error {
                Some(error) => error.summary(),
                None => plain_text(&body),
            };
            let message = if detail.is_empty() { unexpected } else { format!("{unexpected}: {detail}") };
            return RegistryError::Busy { message, retry_after };
        }
        if status == StatusCode::NOT_FOUND || api_error.as_ref().is_some_and(ApiError::is_not_found) {
            return RegistryError::NotFound;
        }

        let detail = if let Some(AuthChallenge::Bearer { error: Some(error), .. }) = challenge {
            format!("{error}: authorization failed")
        } else if let Some(error) = &api_error {
            error.summary()
        } else {
            status.to_string()
        };
        match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => RegistryError::Denied(detail),
            _ if api_error.is_some() => RegistryError::Content(format!("{unexpected}: {detail}")),
            _ => RegistryError::Content(unexpected),
        }
    }

    /// Returns the `Retry-After` header, if it is a number of seconds.
    fn retry_after(&self) -> Option<Duration> {
        let seconds = self.header(RETRY_AFTER)?.trim().parse().ok()?;
        Some(Duration::from_secs(seconds))
    }
}

/// An entry of the `errors` list in a registry's error response.
struct ApiError {
    code: String,
    message: String,
}

impl ApiError {
    /// Returns the first error in a response body, unless the body has another format.
    fn first_in(body: &[u8]) -> Option<Self> {
        let json: Value = serde_json::from_slice(body).ok()?;
        let error = json.pointer("/errors/0")?;
        let code = error["code"].as_str()?;
        if code.is_empty() {
            return None;
        }
        let message = error["message"].as_str().unwrap_or_default();
        Some(Self { code: code.to_owned(), message: message.to_owned() })
    }

    fn is_not_found(&self) -> bool {
        matches!(self.code.as_str(), "MANIFEST_UNKNOWN" | "NAME_UNKNOWN")
    }

    fn summary(&self) -> String {
        format!("{}: {}", self.code.to_lowercase(), self.message)
    }
}

fn is_redirect(status: StatusCode) -> bool {
    matches!(
        status,
        StatusCode::MOVED_PERMANENTLY
            | StatusCode::FOUND
            | StatusCode::SEE_OTHER
            | StatusCode::TEMPORARY_REDIRECT
            | StatusCode::PERMANENT_REDIRECT
    )
}

fn is_temporary(status: StatusCode) -> bool {
    status == StatusCode::REQUEST_TIMEOUT
        || status == StatusCode::TOO_MANY_REQUESTS
        || status >= StatusCode::INTERNAL_SERVER_ERROR
}

/// Returns the start of a body's first line, unless the body is binary or an HTML page.
fn plain_text(body: &[u8]) -> String {
    let text = str::from_utf8(body).unwrap_or_default();
    let line = text.trim().lines().next().unwrap_or_default();
    if line.starts_with('<') {
        return String::new();
    }
    line.chars().take(MAX_PLAIN_TEXT_CHARS).collect()
}
