//! Pure functions that parse DNS requests and build and encode responses.

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, RData, Record};
use parking_lot::Mutex;

/// The largest UDP payload that avoids IP fragmentation on common paths, in bytes.
pub(super) const UDP_LIMIT: u16 = 1232;
/// The largest UDP payload for clients without EDNS, in bytes.
const UDP_LIMIT_WITHOUT_EDNS: u16 = 512;

/// The size of a record without data, whose name is the root.
const MIN_RECORD_BYTES: usize = 11;
/// The size of a message's header.
const HEADER_BYTES: usize = 12;
/// The QR bit of the header's third byte, which is set in responses.
pub(super) const RESPONSE_FLAG: u8 = 0x80;
/// The TC bit of the header's third byte.
pub(super) const TRUNCATED_FLAG: u8 = 0x02;

/// The result of parsing a received DNS message.
#[derive(Debug)]
pub(super) enum ParsedRequest {
    /// A valid query to resolve.
    Valid(Message, Query),
    /// An invalid or unsupported request, with the error response to send.
    Rejected(Message),
    /// A message to drop without a response.
    Ignore,
}

/// Parses and validates a DNS request.
pub(super) fn parse_request(bytes: &[u8]) -> ParsedRequest {
    let Ok(message) = Message::from_vec(bytes) else {
        // Respond with `FORMERR` if the header is readable and belongs to a query.
        return match bytes {
            [high, low, flags, ..] if bytes.len() >= HEADER_BYTES && flags & RESPONSE_FLAG == 0 => {
                let id = u16::from_be_bytes([*high, *low]);
                ParsedRequest::Rejected(Message::error_msg(id, OpCode::Query, ResponseCode::FormErr))
            }
            _ => ParsedRequest::Ignore,
        };
    };
    if message.metadata.message_type == MessageType::Response {
        return ParsedRequest::Ignore;
    }
    if message.metadata.op_code != OpCode::Query {
        return ParsedRequest::Rejected(empty_response(&message, ResponseCode::NotImp));
    }
    if message.edns.as_ref().is_some_and(|edns| edns.version() > 0) {
        return ParsedRequest::Rejected(empty_response(&message, ResponseCode::BADVERS));
    }

    match message.queries.as_slice() {
        [query] if query.query_class != DNSClass::IN => {
            ParsedRequest::Rejected(empty_response(&message, ResponseCode::Refused))
        }
        [query] => {
            let query = query.clone();
            ParsedRequest::Valid(message, query)
        }
        _ => ParsedRequest::Rejected(empty_response(&message, ResponseCode::FormErr)),
    }
}

/// Builds an empty response to `request` with the given response code.
pub(super) fn empty_response(request: &Message, code: ResponseCode) -> Message {
    let mut response = Message::response(request.metadata.id, request.metadata.op_code);
    response.metadata.recursion_desired = request.metadata.recursion_desired;
    response.metadata.checking_disabled = request.metadata.checking_disabled;
    response.metadata.response_code = code;
    response.add_queries(request.queries.iter().cloned());
    if let Some(edns) = &request.edns {
        let mut response_edns = Edns::new();
        response_edns.set_max_payload(UDP_LIMIT);
        response_edns.set_dnssec_ok(edns.flags().dnssec_ok);
        // The header holds the low four bits of the response code; EDNS carries the rest.
        response_edns.set_rcode_high(u8::try_from(u16::from(code) >> 4).unwrap_or(u8::MAX));
        response.set_edns(response_edns);
    }
    response
}

/// Builds an authoritative response for the cluster domain. The SOA record is added only if there are no answers.
pub(super) fn authoritative_response(
    request: &Message,
    code: ResponseCode,
    answers: Vec<Record>,
    soa: impl FnOnce() -> Record,
) -> Message {
    let mut response = empty_response(request, code);
    response.metadata.authoritative = true;
    if answers.is_empty() {
        response.add_authority(soa());
    }
    response.insert_answers(answers);
    response
}

/// Turns an upstream's response into a response to `request`.
pub(super) fn relay(request: &Message, response: Message) -> Message {
    let mut relayed = empty_response(request, response.metadata.response_code);
    relayed.metadata.recursion_available = true;
    relayed.metadata.truncation = response.metadata.truncation;
    relayed.insert_answers(response.answers);
    relayed.insert_authorities(response.authorities);
    relayed.insert_additionals(response.additionals);
    relayed
}

/// Shuffles the address records that follow any aliases. This spreads the load, since clients use the first address.
pub(super) fn shuffle_addresses(answers: &mut [Record], random: &Mutex<fastrand::Rng>) {
    let addresses = answers.rsplit_mut(|record| !record.record_type().is_ip_addr()).next();
    if let Some(addresses) = addresses
        && addresses.len() > 1
    {
        random.lock().shuffle(addresses);
    }
}

/// Whether a response says something about the name, as opposed to reporting a failure.
pub(super) fn is_usable(response: &Message) -> bool {
    matches!(response.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain)
}

/// Returns the largest UDP response that the client accepts, in bytes.
pub(super) fn udp_limit(request: &Message) -> u16 {
    match &request.edns {
        Some(edns) => edns.max_payload().clamp(UDP_LIMIT_WITHOUT_EDNS, UDP_LIMIT),
        None => UDP_LIMIT_WITHOUT_EDNS,
    }
}

/// Encodes a response within `limit` bytes. Additional records are dropped silently; dropping other records
/// sets the TC flag. Keeps as many answers as fit, because musl before 1.2.4 never retries over TCP and
/// treats an empty answer as no records.
pub(super) fn encode_response(mut response: Message, limit: u16) -> Option<Vec<u8>> {
    let limit = usize::from(limit);

    // Encoding records that cannot fit would only take time from other clients. What remains is still too large.
    let too_many = limit / MIN_RECORD_BYTES + 1;
    response.answers.truncate(too_many);
    response.additionals.truncate(too_many);
    let bytes = response.to_vec().ok()?;
    if bytes.len() <= limit {
        return Some(bytes);
    }

    response.additionals.clear();
    let bytes = response.to_vec().ok()?;
    if bytes.len() <= limit {
        return Some(bytes);
    }

    let mut truncated = response.truncate();
    let mut best = truncated.to_vec().ok()?;
    // Binary search for the number of answer records that fit the size limit: `low` records are known to fit,
    // and `high` records are known not to.
    let mut low = 0;
    let mut high = response.answers.len() + 1;
    while low + 1 < high {
        let middle = usize::midpoint(low, high);
        truncated.answers = response.answers.iter().take(middle).cloned().collect();
        match truncated.to_vec() {
            Ok(bytes) if bytes.len() <= limit => {
                low = middle;
                best = bytes;
            }
            _ => high = middle,
        }
    }
    Some(best)
}

/// Returns how long a response may be cached (its lowest TTL), in seconds, or `None` if it must not be cached.
pub(super) fn cacheable_ttl(response: &Message) -> Option<u32> {
    if !is_usable(response) {
        return None;
    }
    // A negative response carries its TTL in the zone's SOA record (RFC 2308).
    let negative_ttls = response.authorities.iter().filter_map(|record| match &record.data {
        RData::SOA(soa) => Some(record.ttl.min(soa.minimum)),
        _ => None,
    });
    response.answers.iter().map(|record| record.ttl).chain(negative_ttls).min().filter(|seconds| *seconds > 0)
}
