//! Encodes watch responses in the gRPC wire format.

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{WireType, encode_varint, encoded_len_varint, message};

use super::super::convert;
use super::super::group::ResponseHeaderFields;
use super::super::rpc::GRPC_PREFIX_LEN;
use super::subscription::SubscribedWatch;
use crate::etcd::r#gen::etcdserverpb as pb;
use crate::{Revision, WatchResponse};

// The protobuf field numbers of `WatchResponse`. Its fields are written one by one, so that events that are
// encoded once can follow the ID of each watch.
const HEADER: u32 = 1;
const WATCH_ID: u32 = 2;
const FRAGMENT: u32 = 7;
const EVENTS: u32 = 11;

/// The encoded key of the field `watch_id`.
const WATCH_ID_KEY: u8 = varint_key(WATCH_ID);
/// The encoded field `fragment`, set to true.
const FRAGMENT_TRUE: [u8; 2] = [varint_key(FRAGMENT), 1];

/// Returns the one-byte protobuf key of a varint field whose number is below 16.
const fn varint_key(field: u32) -> u8 {
    const WIRE_TYPE_BITS: u32 = 3;
    (field << WIRE_TYPE_BITS) as u8 | WireType::Varint as u8
}

/// Events that are sent together: one revision's, or several revisions' for a watch that is catching up.
#[derive(Debug)]
pub(super) struct WatchEventBatch {
    /// The revision of the newest event.
    pub(super) revision: Revision,
    events: MaybeEncodedEvents,
    /// The end offset of each event in the encoded form.
    ends: Box<[usize]>,
}

#[derive(Debug)]
enum MaybeEncodedEvents {
    /// One revision's events, encoded once for all clients that share a store watch.
    Encoded(Bytes),
    /// Events for a single reader, whose keys and values are shared with the store until they are sent.
    Unencoded(Box<[pb::Event]>),
}

impl WatchEventBatch {
    /// Encodes one watch response, once for all clients that share a store watch.
    pub(super) fn encoded(response: WatchResponse) -> Self {
        let WatchResponse { revision, events } = response;
        let events: Vec<_> = events.into_iter().map(convert::event).collect();
        let ends = event_end_offsets(&events);
        let mut encoded = BytesMut::with_capacity(ends.last().copied().unwrap_or(0));
        for event in &events {
            message::encode(EVENTS, event, &mut encoded);
        }
        Self { revision, events: MaybeEncodedEvents::Encoded(encoded.freeze()), ends }
    }

    /// Merges consecutive watch responses for a single client, without encoding them yet.
    pub(super) fn merged(responses: Vec<WatchResponse>) -> Self {
        let revision = responses.last().map_or(0, |response| response.revision);
        let events: Box<[_]> =
            responses.into_iter().flat_map(|response| response.events).map(convert::event).collect();
        let ends = event_end_offsets(&events);
        Self { revision, events: MaybeEncodedEvents::Unencoded(events), ends }
    }

    /// Returns the approximate memory use, in bytes.
    pub(super) fn size_bytes(&self) -> usize {
        let in_place = match &self.events {
            MaybeEncodedEvents::Encoded(_) => 0,
            MaybeEncodedEvents::Unencoded(events) => size_of_val(&**events),
        };
        size_of::<Self>() + in_place + self.encoded_len(self.ends.len()) + size_of_val(&*self.ends)
    }

    /// Returns the index of the first event at or after revision `from`.
    fn first_from(&self, from: Revision) -> usize {
        match &self.events {
            MaybeEncodedEvents::Encoded(_) if self.revision >= from => 0,
            MaybeEncodedEvents::Encoded(_) => self.ends.len(),
            MaybeEncodedEvents::Unencoded(events) => {
                events.partition_point(|event| event.kv.as_ref().is_some_and(|kv| kv.mod_revision < from))
            }
        }
    }

    /// Returns the encoded size of the first `count` events.
    fn encoded_len(&self, count: usize) -> usize {
        count.checked_sub(1).and_then(|last| self.ends.get(last)).copied().unwrap_or(0)
    }

    /// Returns the end index of the fragment that starts at event `at`. A fragment stays below the size
    /// limit, or has a single event.
    fn fragment_end(&self, at: usize, max_bytes: usize) -> usize {
        let begin = self.encoded_len(at);
        let fits = self.ends.partition_point(|end| end.saturating_sub(begin) < max_bytes);
        fits.clamp((at + 1).min(self.ends.len()), self.ends.len())
    }

    /// Encodes events into `buffer` until it reaches the size limit. Returns the index of the next event.
    fn encode_events(&self, events: Range<usize>, buffer: &mut BytesMut, buffer_limit: usize) -> usize {
        match &self.events {
            MaybeEncodedEvents::Encoded(encoded) => {
                let bytes = encoded.get(self.encoded_len(events.start)..self.encoded_len(events.end));
                buffer.put_slice(bytes.unwrap_or_default());
                events.end
            }
            MaybeEncodedEvents::Unencoded(all) => {
                let mut next = events.start;
                for event in all.get(events).unwrap_or_default() {
                    if buffer.len() >= buffer_limit {
                        break;
                    }
                    message::encode(EVENTS, event, buffer);
                    next += 1;
                }
                next
            }
        }
    }
}

/// Returns the end offset of each event in the encoded form.
fn event_end_offsets(events: &[pb::Event]) -> Box<[usize]> {
    let mut offsets = Vec::with_capacity(events.len());
    let mut end = 0;
    for event in events {
        end += message::encoded_len(EVENTS, event);
        offsets.push(end);
    }
    offsets.into_boxed_slice()
}

/// The progress of sending one batch of events to one watch.
#[derive(Debug)]
pub(super) struct EventSendCursor {
    /// The index of the next event to send.
    next: usize,
    /// The index after the last event of the response being written.
    end: usize,
}

impl EventSendCursor {
    /// Starts at the first event at or after revision `from`.
    pub(super) fn new(entry: &WatchEventBatch, from: Revision) -> Self {
        let next = entry.first_from(from);
        Self { next, end: next }
    }

    /// Returns the number of events still to be sent.
    pub(super) fn remaining(&self, entry: &WatchEventBatch) -> u64 {
        (entry.ends.len() - self.next) as u64
    }

    /// Whether a response is partly written, so that only its remainder may follow.
    pub(super) fn is_mid_response(&self) -> bool {
        self.next < self.end
    }

    /// Encodes responses into `buffer` until it reaches the size limit, fragmenting those too large for the
    /// watch. Calls `on_response` for each, and returns whether all events of `entry` are encoded.
    pub(super) fn encode(
        &mut self,
        entry: &WatchEventBatch,
        header: &[u8],
        to: &SubscribedWatch,
        buffer: &mut BytesMut,
        buffer_limit: usize,
        mut on_response: impl FnMut(),
    ) -> bool {
        while self.next < entry.ends.len() {
            if buffer.len() >= buffer_limit {
                return false;
            }
            if !self.is_mid_response() {
                self.end = entry.fragment_end(self.next, to.max_bytes);
                let length = entry.encoded_len(self.end) - entry.encoded_len(self.next);
                put_response_head(buffer, header, to.id, self.end < entry.ends.len(), length);
                on_response();
            }
            self.next = entry.encode_events(self.next..self.end, buffer, buffer_limit);
        }
        true
    }
}

/// Encodes a response header as the `header` field of a `WatchResponse`.
pub(super) fn header(header_fields: ResponseHeaderFields, revision: Revision) -> Bytes {
    let header = header_fields.header(revision).unwrap_or_default();
    let mut field = BytesMut::new();
    message::encode(HEADER, &header, &mut field);
    field.freeze()
}

/// Writes the gRPC prefix and all fields of a response except its events, which take `events_len` bytes.
fn put_response_head(buffer: &mut BytesMut, header: &[u8], id: i64, is_fragment: bool, events_len: usize) {
    // Protobuf leaves out a field that has its default value, which here is 0 or false.
    let id = id.cast_unsigned();
    let id_len = if id == 0 { 0 } else { size_of_val(&WATCH_ID_KEY) + encoded_len_varint(id) };
    let fragment = if is_fragment { &FRAGMENT_TRUE[..] } else { &[] };

    put_prefix(buffer, header.len() + id_len + fragment.len() + events_len);
    buffer.put_slice(header);
    if id != 0 {
        buffer.put_u8(WATCH_ID_KEY);
        encode_varint(id, buffer);
    }
    buffer.put_slice(fragment);
}

/// Encodes a complete response with its gRPC prefix.
pub(super) fn put(buffer: &mut BytesMut, response: &pb::WatchResponse) {
    put_prefix(buffer, response.encoded_len());
    // Encoding the response cannot run out of space, because the buffer grows as needed.
    response.encode_raw(buffer);
}

fn put_prefix(buffer: &mut BytesMut, length: usize) {
    /// The maximum buffer capacity reserved before encoding a response, in bytes. A larger response is
    /// written in chunks.
    const MAX_RESERVE: usize = 128 << 10;
    buffer.reserve(GRPC_PREFIX_LEN + length.min(MAX_RESERVE));
    buffer.put_u8(0);
    buffer.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Event, EventKind, KeyValue};

    fn response(values: &[usize]) -> WatchResponse {
        let event = |bytes: &usize| Event {
            kind: EventKind::Put,
            kv: KeyValue {
                key: "a".into(),
                value: vec![7; *bytes].into(),
                mod_revision: 9,
                ..Default::default()
            },
            prev: None,
        };
        WatchResponse { revision: 9, events: values.iter().map(event).collect() }
    }

    /// Encodes `entry` for a watch with the given buffer limit, and decodes the resulting responses.
    fn encode_and_decode(
        entry: &WatchEventBatch,
        to: &SubscribedWatch,
        buffer_limit: usize,
    ) -> Vec<pb::WatchResponse> {
        let header = pb::ResponseHeader { revision: 9, ..Default::default() };
        let mut field = BytesMut::new();
        message::encode(HEADER, &header, &mut field);
        let mut cursor = EventSendCursor::new(entry, to.from);
        let mut stream = BytesMut::new();
        let mut begun = 0;
        loop {
            let mut buffer = BytesMut::new();
            let done = cursor.encode(entry, &field, to, &mut buffer, buffer_limit, || begun += 1);
            stream.extend_from_slice(&buffer);
            if done {
                break;
            }
        }
        let mut all = Vec::new();
        while let Some(length) = stream.get(1..5) {
            let length = u32::from_be_bytes(length.try_into().unwrap()) as usize;
            let message = stream.split_to(5 + length);
            all.push(pb::WatchResponse::decode(&message[5..]).unwrap());
        }
        assert!(!cursor.is_mid_response() && begun == all.len());
        all
    }

    /// Returns the decoded responses, after asserting that they are the same for pre-encoded and unencoded
    /// events and for several buffer limits.
    fn responses_for(values: &[usize], to: &SubscribedWatch) -> Vec<pb::WatchResponse> {
        let first = encode_and_decode(&WatchEventBatch::encoded(response(values)), to, usize::MAX);
        for buffer_limit in [1, 1000, usize::MAX] {
            assert_eq!(
                encode_and_decode(&WatchEventBatch::merged(vec![response(values)]), to, buffer_limit),
                first
            );
        }
        first
    }

    #[test]
    fn encoded_watch_response_matches_protobuf_message() {
        for id in [0, 1, 300, -1] {
            let events = response(&[1, 2]).events.into_iter().map(convert::event).collect();
            let header = Some(pb::ResponseHeader { revision: 9, ..Default::default() });
            let expected = pb::WatchResponse { header, watch_id: id, events, ..Default::default() };
            assert_eq!(responses_for(&[1, 2], &SubscribedWatch { id, from: 9, max_bytes: 1000 }), [expected]);
        }
    }

    #[test]
    fn watch_fragments_stay_below_limit_and_set_fragment_flag() {
        const LARGEST: usize = 10_000;
        let large = LARGEST / 2 - 100;
        let shape = |values: &[usize], max_bytes| -> Vec<_> {
            let parts = responses_for(values, &SubscribedWatch { id: 1, from: 1, max_bytes });
            parts.iter().map(|part| (part.events.len(), part.fragment)).collect()
        };
        assert_eq!(shape(&[large; 5], LARGEST), [(2, true), (2, true), (1, false)]);
        assert_eq!(shape(&[large; 5], usize::MAX), [(5, false)]);
        assert_eq!(shape(&[2 * LARGEST, 1], LARGEST), [(1, true), (1, false)]);
    }

    #[test]
    fn watch_gets_no_events_before_start_revision() {
        let several: Vec<_> = (7..12)
            .map(|revision| {
                let mut response = response(&[1, 2]);
                response.revision = revision;
                for event in &mut response.events {
                    event.kv.mod_revision = revision;
                }
                response
            })
            .collect();
        let entry = WatchEventBatch::merged(several);
        assert_eq!(entry.revision, 11);
        for (from, events) in [(1, 10), (7, 10), (8, 8), (11, 2), (12, 0)] {
            let to = SubscribedWatch { id: 1, from, max_bytes: usize::MAX };
            let found = encode_and_decode(&entry, &to, usize::MAX);
            assert_eq!(found.iter().map(|part| part.events.len()).sum::<usize>(), events, "{from}");
            assert_eq!(EventSendCursor::new(&entry, from).remaining(&entry), events as u64);
        }
        assert!(
            encode_and_decode(
                &WatchEventBatch::encoded(response(&[1])),
                &SubscribedWatch { id: 1, from: 10, max_bytes: 1 },
                1
            )
            .is_empty()
        );
    }
}
