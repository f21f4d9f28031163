//! Changes that a route makes to the headers of a request or response.

use http::header::{CONTENT_LENGTH, HeaderMap, HeaderName, HeaderValue, TRANSFER_ENCODING};

use super::headers::remove_spellings;

/// The headers to set, add and remove, from a header modifier filter or an annotation.
#[derive(Debug, Clone, Default)]
pub(crate) struct HeaderEdits {
    pub(crate) set: Vec<(HeaderName, HeaderValue)>,
    pub(crate) add: Vec<(HeaderName, HeaderValue)>,
    pub(crate) remove: Vec<HeaderName>,
}

impl HeaderEdits {
    pub(crate) fn setting(name: HeaderName, value: HeaderValue) -> Self {
        Self { set: vec![(name, value)], ..Self::default() }
    }

    /// Applies the edits, after removing the client's other spellings of the headers to set or remove.
    pub(crate) fn apply_to_request(&self, headers: &mut HeaderMap) {
        for name in self.set.iter().map(|(name, _)| name).chain(&self.remove) {
            remove_spellings(headers, name.as_str());
        }
        self.apply(headers);
    }

    /// Applies the edits, but writes no framing header: the peer would take part of the body for the next message.
    pub(crate) fn apply(&self, headers: &mut HeaderMap) {
        for (name, value) in &self.set {
            if !is_framing(name) {
                headers.insert(name.clone(), value.clone());
            }
        }
        for (name, value) in &self.add {
            if !is_framing(name) {
                headers.append(name.clone(), value.clone());
            }
        }
        for name in &self.remove {
            headers.remove(name);
        }
    }
}

fn is_framing(name: &HeaderName) -> bool {
    name == CONTENT_LENGTH || name == TRANSFER_ENCODING
}
