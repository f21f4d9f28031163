//! Asks other servers.

use std::collections::HashMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::Name;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::cache::Cache;
use super::reply::UDP_LIMIT;
use super::{Config, Shortcuts};
use crate::Result as Settled;

/// How often the list of servers is gone through.
const ROUNDS: usize = 2;

/// How long a server that did not answer is asked after the others.
const SUSPICION: Duration = Duration::from_secs(10);

/// The most that is read of a datagram, in bytes.
const MAX_DATAGRAM: usize = 4096;

/// Asks other servers, within bounds.
#[derive(Debug)]
pub(super) struct Forwarder {
    pub(super) shortcuts: Shortcuts,
    /// What pods append to a name after the cluster's domains; the root is last.
    pub(super) search: Vec<Name>,
    upstreams: Vec<SocketAddr>,
    /// The longest names first.
    stubs: Vec<(Name, Vec<SocketAddr>)>,
    /// Servers that did not answer, and when that was.
    silent: Mutex<HashMap<SocketAddr, Instant>>,
    patience: Duration,
    slots: Semaphore,
    cache: Mutex<Cache>,
    random: Mutex<fastrand::Rng>,
}

impl Forwarder {
    /// # Errors
    /// [`crate::Error::Invalid`] for the stub domains.
    pub(super) fn new(config: &Config, random: fastrand::Rng) -> Settled<Self> {
        Ok(Self {
            shortcuts: config.shortcuts,
            search: config.search()?,
            upstreams: config.upstreams.clone(),
            stubs: config.stubs()?,
            silent: Mutex::default(),
            patience: config.upstream_timeout,
            slots: Semaphore::new(config.in_flight.min(Semaphore::MAX_PERMITS)),
            cache: Mutex::new(Cache::new(config.cache_entries, config.cache_ttl)),
            random: Mutex::new(random),
        })
    }

    /// Whom to ask for a name, those last that were silent lately.
    fn servers(&self, name: &Name) -> Vec<SocketAddr> {
        let stub = self.stubs.iter().find(|(domain, _)| domain.zone_of(name));
        let mut servers = stub.map_or(&self.upstreams, |(_, servers)| servers).clone();
        let mut silent = self.silent.lock();
        silent.retain(|_, since| since.elapsed() < SUSPICION);
        servers.sort_by_key(|server| silent.contains_key(server));
        servers
    }

    /// An answer that is at hand.
    pub(super) fn cached(&self, query: &Query, signed: bool) -> Option<Message> {
        self.cache.lock().get(query, signed, Instant::now())
    }

    /// The answer of the first server that gives one.
    ///
    /// # Errors
    /// What to tell the client instead.
    pub(super) async fn ask(&self, query: &Query, signed: bool) -> Result<Message, ResponseCode> {
        let servers = self.servers(&query.name);
        if servers.is_empty() {
            return Err(ResponseCode::Refused);
        }
        if let Some(response) = self.cached(query, signed) {
            return Ok(response);
        }
        let _slot = self.slots.try_acquire().map_err(|_| ResponseCode::ServFail)?;
        let mut best = None;
        for upstream in servers.iter().cycle().take(servers.len() * ROUNDS) {
            let answer = self.ask_one(*upstream, query, signed).await;
            self.note(*upstream, answer.is_some());
            match answer {
                Some(response) if usable(&response) => {
                    self.cache.lock().put(query.clone(), signed, &response, Instant::now());
                    return Ok(response);
                }
                // Another one may do better, but if none does, this is the answer.
                Some(response) => best = best.or(Some(response)),
                None => tracing::debug!(%upstream, name = %query.name, "no response from DNS upstream"),
            }
        }
        best.ok_or(ResponseCode::ServFail)
    }

    fn note(&self, server: SocketAddr, answers: bool) {
        let mut silent = self.silent.lock();
        match answers {
            true => _ = silent.remove(&server),
            false => _ = silent.insert(server, Instant::now()),
        }
    }

    async fn ask_one(&self, upstream: SocketAddr, query: &Query, signed: bool) -> Option<Message> {
        let mut request = Message::new(self.random.lock().u16(..), MessageType::Query, OpCode::Query);
        request.metadata.recursion_desired = true;
        request.add_query(query.clone());
        let mut edns = Edns::new();
        edns.set_max_payload(UDP_LIMIT);
        edns.set_dnssec_ok(signed);
        request.set_edns(edns);
        let bytes = request.to_vec().ok()?;
        match timeout(self.patience, over_udp(upstream, &bytes, &request)).await.ok()?? {
            Datagram::Whole(response) => Some(response),
            Datagram::Truncated(part) => {
                timeout(self.patience, over_tcp(upstream, &bytes, &request)).await.ok().flatten().or(part)
            }
        }
    }
}

fn usable(response: &Message) -> bool {
    matches!(response.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain)
}

/// Whether a message answers the request: anybody can send anything to a port.
fn answers(response: &Message, request: &Message) -> bool {
    response.metadata.id == request.metadata.id
        && response.metadata.message_type == MessageType::Response
        && response.queries == request.queries
}

/// A response over UDP.
enum Datagram {
    Whole(Message),
    /// With what there is of it, if that can be read: some servers cut in the middle of a record, or leave out the question.
    Truncated(Option<Message>),
}

impl Datagram {
    /// `None` if it is no response to the request.
    fn read(bytes: &[u8], request: &Message) -> Option<Self> {
        const RESPONSE: u8 = 0x80;
        const TRUNCATED: u8 = 0x02;
        let flags = bytes.strip_prefix(&request.metadata.id.to_be_bytes())?.first()?;
        let response = Message::from_vec(bytes).ok().filter(|response| answers(response, request));
        // Others ignore the size that the request allows, and the kernel cuts their response.
        let is_cut = flags & TRUNCATED != 0 || bytes.len() == MAX_DATAGRAM;
        if flags & RESPONSE != 0 && is_cut {
            Some(Self::Truncated(response))
        } else {
            response.map(Self::Whole)
        }
    }
}

async fn over_udp(upstream: SocketAddr, bytes: &[u8], request: &Message) -> Option<Datagram> {
    let any: SocketAddr = match upstream {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    // A socket per question gives each a port of its own, which strangers have to guess.
    let socket = UdpSocket::bind(any).await.ok()?;
    socket.connect(upstream).await.ok()?;
    socket.send(bytes).await.ok()?;
    let mut buffer = [0; MAX_DATAGRAM];
    loop {
        let length = socket.recv(&mut buffer).await.ok()?;
        if let Some(response) = Datagram::read(buffer.get(..length)?, request) {
            return Some(response);
        }
    }
}

async fn over_tcp(upstream: SocketAddr, bytes: &[u8], request: &Message) -> Option<Message> {
    let mut stream = TcpStream::connect(upstream).await.ok()?;
    let mut framed = u16::try_from(bytes.len()).ok()?.to_be_bytes().to_vec();
    framed.extend_from_slice(bytes);
    stream.write_all(&framed).await.ok()?;
    let length = stream.read_u16().await.ok()?;
    let mut answer = vec![0; length.into()];
    stream.read_exact(&mut answer).await.ok()?;
    Message::from_vec(&answer).ok().filter(|response| answers(response, request))
}

#[cfg(test)]
mod tests {
    use hickory_proto::rr::RecordType;

    use super::*;

    #[test]
    fn a_truncated_response_need_not_be_readable() {
        let mut request = Message::new(7, MessageType::Query, OpCode::Query);
        request.add_query(Query::query(Name::from_ascii("a.example.").unwrap(), RecordType::A));
        let read = |id: u8, flags: u8, length: usize| {
            let mut bytes = request.to_vec().unwrap();
            (bytes[1], bytes[2]) = (id, flags);
            // It announces an answer, which is not there or is nothing but ones.
            bytes[7] = 1;
            bytes.resize(length, 0xff);
            Datagram::read(&bytes, &request).map(|found| matches!(found, Datagram::Truncated(None)))
        };
        assert_eq!([read(7, 0x82, 12), read(7, 0x82, 30), read(7, 0x80, MAX_DATAGRAM)], [Some(true); 3]);
        assert_eq!([read(8, 0x82, 30), read(7, 0x02, 30), read(7, 0x80, 30)], [None; 3]);
    }
}
