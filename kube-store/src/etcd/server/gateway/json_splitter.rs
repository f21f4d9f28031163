//! Splits an HTTP body into JSON values, regardless of chunk boundaries.

use bytes::{Bytes, BytesMut};
use tonic::Status;

/// Incrementally splits concatenated JSON values, with or without whitespace between them.
#[derive(Debug)]
pub(super) struct JsonSplitter {
    buffer: BytesMut,
    /// The number of bytes of the current value that have been scanned.
    scanned: usize,
    state: JsonLexerState,
    /// The nesting depth of open objects and arrays.
    depth: usize,
    /// The maximum size of one value, in bytes.
    max_bytes: usize,
}

/// The splitter's lexical state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum JsonLexerState {
    /// In whitespace between values.
    Whitespace,
    /// In a top-level value other than an object or array, which ends at the next whitespace.
    Scalar,
    /// In an object or array, outside its strings.
    Object,
    /// In a string inside an object or array.
    Quoted,
    /// After a backslash in a string.
    Escape,
}

impl JsonSplitter {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self { buffer: BytesMut::new(), scanned: 0, state: JsonLexerState::Whitespace, depth: 0, max_bytes }
    }

    /// Appends the next chunk of the body.
    pub(super) fn push(&mut self, data: &[u8]) {
        self.buffer.extend_from_slice(data);
    }

    /// Returns the next complete JSON value, if any.
    pub(super) fn next_value(&mut self) -> Result<Option<Bytes>, Status> {
        while let Some(byte) = self.buffer.get(self.scanned) {
            self.scanned += 1;
            let ended = self.step(*byte);
            if self.state == JsonLexerState::Whitespace {
                // Whitespace is discarded, except that a scalar keeps the byte that ends it.
                let value = self.take();
                if ended {
                    return Ok(Some(value));
                }
            }
            if self.scanned > self.max_bytes {
                return Err(Status::resource_exhausted(format!(
                    "request is larger than {} bytes",
                    self.max_bytes
                )));
            }
        }
        Ok(None)
    }

    /// Returns the final scalar at the end of the body, or an error if a value is incomplete.
    pub(super) fn finish(&mut self) -> Result<Option<Bytes>, Status> {
        match self.state {
            JsonLexerState::Whitespace => Ok(None),
            JsonLexerState::Scalar => Ok(Some(self.take())),
            _ => Err(Status::invalid_argument("unexpected EOF")),
        }
    }

    fn take(&mut self) -> Bytes {
        self.state = JsonLexerState::Whitespace;
        self.depth = 0;
        self.buffer.split_to(std::mem::take(&mut self.scanned)).freeze()
    }

    /// Consumes one byte and returns whether it ends a value.
    fn step(&mut self, byte: u8) -> bool {
        let was_in_value = self.state != JsonLexerState::Whitespace;
        let is_whitespace = matches!(byte, b' ' | b'\t' | b'\n' | b'\r');

        self.state = match self.state {
            JsonLexerState::Whitespace if matches!(byte, b'{' | b'[') => self.step_in_object(byte),
            JsonLexerState::Whitespace | JsonLexerState::Scalar => {
                if is_whitespace {
                    JsonLexerState::Whitespace
                } else {
                    JsonLexerState::Scalar
                }
            }
            JsonLexerState::Object => self.step_in_object(byte),
            JsonLexerState::Quoted => match byte {
                b'"' => JsonLexerState::Object,
                b'\\' => JsonLexerState::Escape,
                _ => JsonLexerState::Quoted,
            },
            JsonLexerState::Escape => JsonLexerState::Quoted,
        };
        was_in_value && self.state == JsonLexerState::Whitespace
    }

    /// Consumes a byte of an object or array, outside its strings. Brackets are only counted, because the parser
    /// rejects those that do not match.
    fn step_in_object(&mut self, byte: u8) -> JsonLexerState {
        match byte {
            b'"' => return JsonLexerState::Quoted,
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        if self.depth == 0 { JsonLexerState::Whitespace } else { JsonLexerState::Object }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split_all(text: &str, cut: usize) -> Result<Vec<String>, Status> {
        let mut splitter = JsonSplitter::new(24);
        let mut found = Vec::new();
        for piece in text.as_bytes().chunks(cut) {
            splitter.push(piece);
            while let Some(value) = splitter.next_value()? {
                found.push(value);
            }
        }
        found.extend(splitter.finish()?);
        Ok(found.iter().map(|value| String::from_utf8_lossy(value).trim().to_owned()).collect())
    }

    #[test]
    fn json_splitter_is_independent_of_chunk_boundaries() {
        for (text, expected) in [
            ("", &[][..]),
            (" \n\t", &[]),
            ("{}", &["{}"]),
            (" {} \n{\"a\":[1,{}]}[]", &["{}", "{\"a\":[1,{}]}", "[]"]),
            (r#"{"}\"{":"\\"}{"\\":1}"#, &[r#"{"}\"{":"\\"}"#, r#"{"\\":1}"#]),
            ("null 7", &["null", "7"]),
            ("} {}", &["}", "{}"]),
            ("no{}", &["no{}"]),
            (
                "{\"k\":\"123456789\"}{\"k\":\"1234567890\"}",
                &["{\"k\":\"123456789\"}", "{\"k\":\"1234567890\"}"],
            ),
        ] {
            for cut in 1..=text.len().max(1) {
                assert_eq!(split_all(text, cut).unwrap(), expected, "{text} in pieces of {cut}");
            }
        }
    }

    #[test]
    fn json_splitter_rejects_incomplete_or_oversized_values() {
        for (text, code) in [
            ("{\"a\":1", tonic::Code::InvalidArgument),
            ("{} {\"a", tonic::Code::InvalidArgument),
            ("[[]", tonic::Code::InvalidArgument),
            ("{\"k\":\"1234567890123456789\"}", tonic::Code::ResourceExhausted),
            ("1234567890123456789012345", tonic::Code::ResourceExhausted),
        ] {
            for cut in 1..text.len() {
                assert_eq!(split_all(text, cut).unwrap_err().code(), code, "{text} in pieces of {cut}");
            }
        }
    }
}
