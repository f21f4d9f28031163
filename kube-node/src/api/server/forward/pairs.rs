//! Pairs the data and error streams that a SPDY client opens for each forwarded connection. Does no I/O.

use std::collections::VecDeque;

use cri_client::internal::spdy::Headers;
use tokio::time::Instant;

/// The type of a port-forward stream. A client opens one data stream and one error stream per connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamType {
    Data,
    Error,
}

/// The parsed headers of a port-forward stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StreamHeaders {
    pub(super) kind: StreamType,
    pub(super) port: u16,
    /// The request ID, which both streams of a connection share.
    id: String,
}

impl StreamHeaders {
    /// Parses the headers of the stream `stream_id`. Returns `None` if they are not valid port-forward headers.
    pub(super) fn parse(headers: &Headers, stream_id: u32) -> Option<Self> {
        let kind = match headers.get("streamtype")? {
            "data" => StreamType::Data,
            "error" => StreamType::Error,
            _ => return None,
        };
        let port = headers.get("port")?.parse().ok().filter(|port| *port > 0)?;

        // Old clients send no request ID, and open the error stream immediately before the data stream. A SPDY
        // client's streams have odd IDs, so two consecutive ones differ by 2.
        let error_stream_id = if kind == StreamType::Data { stream_id.saturating_sub(2) } else { stream_id };
        let id = headers.get("requestid").map_or_else(|| error_stream_id.to_string(), str::to_owned);
        Some(Self { kind, port, id })
    }
}

/// Port-forward data or error streams that are waiting for the other stream of their connection, oldest first.
#[derive(Debug)]
pub(super) struct UnpairedStreams<S>(VecDeque<WaitingStream<S>>);

#[derive(Debug)]
struct WaitingStream<S> {
    since: Instant,
    headers: StreamHeaders,
    stream: S,
}

/// The data and error streams of one forwarded connection.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PortForwardStreamPair<S> {
    pub(super) port: u16,
    pub(super) data: S,
    pub(super) errors: S,
}

impl<S> UnpairedStreams<S> {
    pub(super) fn new() -> Self {
        Self(VecDeque::new())
    }

    /// Adds a stream that arrived at `now`. If that completes a pair, removes and returns the pair.
    pub(super) fn add(
        &mut self,
        headers: StreamHeaders,
        stream: S,
        now: Instant,
    ) -> Option<PortForwardStreamPair<S>> {
        let counterpart = self
            .0
            .iter()
            .position(|other| other.headers.id == headers.id && other.headers.kind != headers.kind);
        let Some(other) = counterpart.and_then(|index| self.0.remove(index)) else {
            self.0.push_back(WaitingStream { since: now, headers, stream });
            return None;
        };

        // The port is that of the data stream, whichever arrived first.
        Some(match headers.kind {
            StreamType::Data => {
                PortForwardStreamPair { port: headers.port, data: stream, errors: other.stream }
            }
            StreamType::Error => {
                PortForwardStreamPair { port: other.headers.port, data: other.stream, errors: stream }
            }
        })
    }

    /// Returns the arrival time of the oldest unpaired stream.
    pub(super) fn oldest(&self) -> Option<Instant> {
        self.0.front().map(|waiting| waiting.since)
    }

    /// Removes the oldest unpaired stream.
    pub(super) fn pop_oldest(&mut self) -> Option<(StreamHeaders, S)> {
        self.0.pop_front().map(|waiting| (waiting.headers, waiting.stream))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(headers: [(&str, &str); 3], number: u32) -> Option<StreamHeaders> {
        StreamHeaders::parse(&headers.into(), number)
    }

    #[test]
    fn port_forward_headers_carry_port_and_request_id() {
        let data = request([("streamtype", "data"), ("port", "80"), ("requestid", "7")], 1).unwrap();
        assert_eq!((data.kind, data.port, data.id.as_str()), (StreamType::Data, 80, "7"));
        for (kind, port) in [("data", "0"), ("data", "65536"), ("data", "x"), ("", "80"), ("resize", "80")] {
            assert_eq!(
                request([("streamtype", kind), ("port", port), ("requestid", "7")], 1),
                None,
                "{kind} {port}"
            );
        }
        assert_eq!(StreamHeaders::parse(&[("port", "80")].into(), 1), None);
    }

    #[test]
    fn port_forward_streams_pair_in_any_order() {
        let now = Instant::now();
        let stream =
            |kind, port, id| request([("streamtype", kind), ("port", port), ("requestid", id)], 1).unwrap();
        let mut pairs = UnpairedStreams::new();
        assert_eq!(pairs.add(stream("error", "80", "1"), "e1", now), None);
        assert_eq!(pairs.add(stream("data", "81", "2"), "d2", now), None);
        assert_eq!(pairs.add(stream("error", "80", "1"), "again", now), None);
        assert_eq!(
            pairs.add(stream("data", "80", "1"), "d1", now),
            Some(PortForwardStreamPair { port: 80, data: "d1", errors: "e1" })
        );
        assert_eq!(
            pairs.add(stream("error", "81", "2"), "e2", now),
            Some(PortForwardStreamPair { port: 81, data: "d2", errors: "e2" })
        );
        assert_eq!(pairs.oldest(), Some(now));
        assert_eq!(pairs.pop_oldest().map(|(_, stream)| stream), Some("again"));
        assert_eq!(pairs.oldest(), None);
    }

    #[test]
    fn port_forward_streams_without_request_id_pair_by_stream_id() {
        let stream = |kind, number| {
            StreamHeaders::parse(&[("streamtype", kind), ("port", "80")].into(), number).unwrap()
        };
        assert_eq!(stream("error", 5).id, stream("data", 7).id);
        assert_ne!(stream("error", 5).id, stream("data", 9).id);
    }
}
