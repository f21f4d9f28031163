//! Reads registry responses and converts error responses to errors.

use std::time::Duration;

use bytes::Bytes;
use http::{
    HeaderMap, Response, StatusCode, Uri,
    header::{LOCATION, RETRY_AFTER, WWW_AUTHENTICATE},
};
use http_body_util::BodyExt;
use hyper::body::Incoming;

use super::{
    RegistryError,
    challenge::{AuthChallenge, parse},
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

    pub(super) fn headers(&self) -> &HeaderMap {
        self.response.headers()
    }

    /// Returns the `WWW-Authenticate` challenge, or `None` if no supported scheme is offered.
    pub(super) fn challenge(&self) -> Option<AuthChallenge> {
        let lines = self.headers().get_all(WWW_AUTHENTICATE).iter().filter_map(|line| line.to_str().ok());
        parse(lines)
    }

    /// Returns the redirect target, or `None` if the response is not a redirect.
    pub(super) fn redirect(&self, from: &Uri) -> Result<Option<Uri>, RegistryError> {
        if !matches!(self.status().as_u16(), 301 | 302 | 303 | 307 | 308) {
            return Ok(None);
        }
        let location = self.headers().get(LOCATION).and_then(|value| value.to_str().ok());
        let to = location.and_then(|location| resolve(from, location));
        let to = to.ok_or_else(|| {
            RegistryError::Content(format!("{}: redirect without a valid location", self.request_label))
        })?;
        match is_redirect_allowed(from, &to) {
            true => Ok(Some(to)),
            false => Err(RegistryError::Content(format!(
                "{}: redirected to {}, which is not safe",
                self.request_label,
                authority(&to)
            ))),
        }
    }

    /// Returns the next chunk of the body, or `None` at the end.
    pub(super) async fn next_chunk(&mut self) -> Result<Option<Bytes>, RegistryError> {
        let broken = |reason: &str| RegistryError::Broken(format!("{}: {reason}", self.request_label));
        loop {
            let frame = tokio::time::timeout(self.idle_timeout, self.response.body_mut().frame()).await;
            match frame.map_err(|_| broken("read timed out"))? {
                None => return Ok(None),
                Some(Err(error)) => return Err(broken(&root_cause(&error))),
                Some(Ok(frame)) => {
                    if let Ok(bytes) = frame.into_data() {
                        return Ok(Some(bytes));
                    }
                }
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

    /// Converts an unsuccessful response to an error.
    pub(super) async fn into_error(self) -> RegistryError {
        let status = self.status();
        let challenge = self.challenge();
        let after =
            self.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.trim().parse().ok());
        let unexpected = format!("unexpected status from {}: {status}", self.request_label);
        let body = self.read_body(MAX_ERROR_BODY_BYTES).await.unwrap_or_default();
        let (code, message) = first_error(&body);
        if matches!(status.as_u16(), 408 | 429 | 500..) {
            let text = if code.is_empty() {
                plain_text(&body)
            } else {
                format!("{}: {message}", code.to_lowercase())
            };
            let answer = if text.is_empty() { unexpected } else { format!("{unexpected}: {text}") };
            return RegistryError::Busy { answer, after: after.map(Duration::from_secs) };
        }
        let answer = match (challenge, code.is_empty()) {
            (Some(AuthChallenge::Bearer { error: Some(error), .. }), _) => {
                format!("{error}: authorization failed")
            }
            (_, false) => format!("{}: {message}", code.to_lowercase()),
            (_, true) => status.to_string(),
        };
        match (status.as_u16(), code.as_str()) {
            (404, _) | (_, "MANIFEST_UNKNOWN" | "NAME_UNKNOWN") => RegistryError::NotFound,
            (401 | 403, _) => RegistryError::Denied(answer),
            _ if code.is_empty() => RegistryError::Content(unexpected),
            _ => RegistryError::Content(format!("{unexpected}: {answer}")),
        }
    }
}

/// Returns the start of a body's first line, unless the body is binary or an HTML page.
fn plain_text(body: &[u8]) -> String {
    let line = std::str::from_utf8(body).unwrap_or_default().trim().lines().next().unwrap_or_default();
    if line.starts_with('<') { String::new() } else { line.chars().take(MAX_PLAIN_TEXT_CHARS).collect() }
}

/// Returns the code and message of the first error in a registry's error response.
fn first_error(body: &[u8]) -> (String, String) {
    let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let field = |key: &str| json.pointer(key).and_then(|v| v.as_str()).unwrap_or_default().to_owned();
    (field("/errors/0/code"), field("/errors/0/message"))
}
