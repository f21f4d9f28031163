//! Indents JSON responses while the client reads them.

use bytes::Bytes;
use http::Response;
use http::header::CONTENT_TYPE;
use kube_api_http::body::{Body, BodyChunkIter};
use kube_api_schema::chunked::CHUNK_SIZE;

use super::ResponseFormat;

/// Indents a JSON response by two spaces per level, without a final newline. Watches and other formats stay as
/// they are.
pub fn indent_response(response: Response<Body>) -> Response<Body> {
    let json = ResponseFormat::Json.media_type().as_bytes();
    if !response.headers().get(CONTENT_TYPE).is_some_and(|ty| ty.as_bytes().starts_with(json)) {
        return response;
    }

    response.map(|body| body.map_contents(indent_body))
}

fn indent_body(body: Body) -> Body {
    match body.into_chunks() {
        Ok(chunks) => {
            Body::lazy(IndentedChunks { input: chunks.flatten(), depth: 0, state: State::Between }, None)
        }
        Err(stream) => stream,
    }
}

struct IndentedChunks {
    input: std::iter::Flatten<BodyChunkIter>,
    depth: usize,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Between,
    /// After an opening bracket, which stays on one line with its closing bracket if that comes next.
    Opened,
    InString,
    AfterBackslash,
}

impl Iterator for IndentedChunks {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let mut out = Vec::new();
        while out.len() < CHUNK_SIZE
            && let Some(byte) = self.input.next()
        {
            self.write(byte, &mut out);
        }
        if out.is_empty() { None } else { Some(out.into()) }
    }
}

impl IndentedChunks {
    fn write(&mut self, byte: u8, out: &mut Vec<u8>) {
        self.state = match (self.state, byte) {
            (State::InString, b'\\') => State::AfterBackslash,
            (State::InString, b'"') => State::Between,
            (State::InString | State::AfterBackslash, _) => State::InString,
            _ if byte.is_ascii_whitespace() => return,
            _ => return self.write_outside_string(byte, out),
        };
        out.push(byte);
    }

    fn write_outside_string(&mut self, byte: u8, out: &mut Vec<u8>) {
        let closes = matches!(byte, b'}' | b']');
        if closes {
            self.depth = self.depth.saturating_sub(1);
        }
        // The first member and the closing bracket each start a line, unless there is no member.
        if closes != (self.state == State::Opened) {
            self.new_line(out);
        }

        out.push(byte);
        self.state = State::Between;
        match byte {
            b'{' | b'[' => {
                self.depth += 1;
                self.state = State::Opened;
            }
            b'"' => self.state = State::InString,
            b',' => self.new_line(out),
            b':' => out.push(b' '),
            _ => {}
        }
    }

    fn new_line(&self, out: &mut Vec<u8>) {
        out.push(b'\n');
        out.resize(out.len() + 2 * self.depth, b' ');
    }
}
