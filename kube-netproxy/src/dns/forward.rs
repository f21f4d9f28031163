//! Forwards DNS queries to upstream nameservers.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use kube_shared_transport::host_network;
use parking_lot::Mutex;
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Instant, timeout};

use super::Config;
use super::cache::{CacheKey, ResponseCache};
use super::config_map::ConfigMapData;
use super::custom::{CustomRules, ForwardRule};
use super::fairness::ClientLimiter;
use super::framing::{read_frame, write_frame};
use super::message::{RESPONSE_FLAG, TRUNCATED_FLAG, UDP_LIMIT, is_usable, shuffle_addresses};

/// Number of passes over the list of upstream servers before a query fails.
const ATTEMPTS_PER_UPSTREAM: usize = 2;

/// How long an upstream server that did not respond is tried last.
const UNRESPONSIVE_PENALTY: Duration = Duration::from_secs(10);

/// Size of the UDP receive buffer, in bytes.
const MAX_DATAGRAM: usize = 4096;

/// A query to forward.
pub(super) struct UpstreamQuery {
    pub(super) client: IpAddr,
    pub(super) query: Query,
    pub(super) dnssec_ok: bool,
    /// The custom rule that chooses the nameservers instead of the configuration.
    pub(super) rule: Option<Arc<ForwardRule>>,
}

impl UpstreamQuery {
    fn cache_key(&self) -> CacheKey {
        let rule = self.rule.as_ref().map(|rule| rule.id);
        CacheKey { query: self.query.clone(), dnssec_ok: self.dnssec_ok, rule }
    }
}

/// Forwards queries to upstream servers, with a response cache, a timeout and a concurrency limit.
#[derive(Debug)]
pub(super) struct DnsForwarder {
    /// The configuration, with the overrides of the ConfigMap applied.
    pub(super) config: Config,
    pub(super) custom: CustomRules,
    /// The source of `custom`.
    pub(super) custom_data: ConfigMapData,
    /// Search domains that pods try after the cluster's domains, ending with the root.
    pub(super) search_domains: Vec<Name>,
    /// Stub domains and their nameservers, longest domain first.
    stubs: Vec<(Name, Vec<SocketAddr>)>,
    /// Upstream servers that did not respond, with the time of the failure.
    unresponsive: Mutex<HashMap<SocketAddr, Instant>>,
    in_flight: ClientLimiter,
    cache: Mutex<ResponseCache>,
    random: Mutex<fastrand::Rng>,
}

impl DnsForwarder {
    /// Returns the forwarder and the problems of `custom_data`.
    ///
    /// # Errors
    /// Returns [`crate::Error::Invalid`] if a stub domain is invalid.
    pub(super) fn new(
        config: Config,
        custom_data: ConfigMapData,
        random: fastrand::Rng,
    ) -> crate::Result<(Self, Vec<String>)> {
        let (custom, problems) = CustomRules::parse(&custom_data, &config.domain()?);
        let forwarder = Self {
            custom,
            custom_data,
            search_domains: config.parse_search_domains()?,
            stubs: config.parse_stub_domains()?,
            unresponsive: Mutex::default(),
            in_flight: ClientLimiter::new(config.in_flight),
            cache: Mutex::new(ResponseCache::new(config.cache_entries, config.cache_ttl)),
            random: Mutex::new(random),
            config,
        };
        Ok((forwarder, problems))
    }

    /// Whether a custom rule may change the response for a name, which autopath then leaves to the pod.
    pub(super) fn is_customized(&self, name: &Name, kind: RecordType) -> bool {
        self.custom.block(name).affects(&Query::query(name.clone(), kind))
    }

    /// Returns the upstream servers for a query, with recently unresponsive servers last.
    fn servers(&self, query: &UpstreamQuery) -> Vec<SocketAddr> {
        let mut servers = self.configured_servers(&query.query.name, query.rule.as_deref());

        let mut unresponsive = self.unresponsive.lock();
        unresponsive.retain(|_, since| since.elapsed() < UNRESPONSIVE_PENALTY);
        servers.sort_by_key(|server| unresponsive.contains_key(server));
        servers
    }

    /// Returns the servers of the stub domain or of the custom rule, whichever has the longer domain.
    fn configured_servers(&self, name: &Name, rule: Option<&ForwardRule>) -> Vec<SocketAddr> {
        if let Some((domain, servers)) = self.stubs.iter().find(|(domain, _)| domain.zone_of(name))
            && rule.is_none_or(|rule| domain.num_labels() > rule.zone_labels)
        {
            return servers.clone();
        }
        match rule {
            Some(rule) if rule.uses_default_upstreams => [&rule.servers[..], &self.config.upstreams].concat(),
            Some(rule) => rule.servers.clone(),
            None => self.config.upstreams.clone(),
        }
    }

    /// Returns the cached response to `query`, if any.
    pub(super) fn cached(&self, query: &UpstreamQuery) -> Option<Message> {
        let mut response = self.cache.lock().get(&query.cache_key(), Instant::now())?;
        shuffle_addresses(&mut response.answers, &self.random);
        Some(response)
    }

    /// Returns the cached response, or the first usable response from an upstream server.
    ///
    /// # Errors
    /// Returns the response code to send to the client if no upstream responded.
    pub(super) async fn resolve(&self, query: &UpstreamQuery) -> Result<Message, ResponseCode> {
        let servers = self.servers(query);
        if servers.is_empty() {
            return Err(ResponseCode::Refused);
        }
        if let Some(response) = self.cached(query) {
            return Ok(response);
        }

        let _permit = self.in_flight.try_acquire(query.client).ok_or(ResponseCode::ServFail)?;
        let mut fallback = None;
        for upstream in servers.iter().cycle().take(servers.len() * ATTEMPTS_PER_UPSTREAM) {
            let answer = self.query_upstream(*upstream, query).await;
            self.record_health(*upstream, answer.is_ok());
            match answer {
                Ok(mut response) if is_usable(&response) => {
                    self.cache.lock().put(query.cache_key(), &mut response, Instant::now());
                    return Ok(response);
                }
                // Try the next server, but keep this error response as the fallback.
                Ok(response) => fallback = fallback.or(Some(response)),
                Err(error) => {
                    let name = &query.query.name;
                    tracing::debug!(%error, %upstream, %name, "no response from DNS upstream");
                }
            }
        }
        fallback.ok_or(ResponseCode::ServFail)
    }

    fn record_health(&self, server: SocketAddr, responded: bool) {
        let mut unresponsive = self.unresponsive.lock();
        if responded {
            unresponsive.remove(&server);
        } else {
            unresponsive.insert(server, Instant::now());
        }
    }

    /// Asks one server over UDP, and again over TCP if its response is truncated.
    async fn query_upstream(&self, upstream: SocketAddr, query: &UpstreamQuery) -> io::Result<Message> {
        let mut request = Message::new(self.random.lock().u16(..), MessageType::Query, OpCode::Query);
        request.metadata.recursion_desired = true;
        request.add_query(query.query.clone());
        let mut edns = Edns::new();
        edns.set_max_payload(UDP_LIMIT);
        edns.set_dnssec_ok(query.dnssec_ok);
        request.set_edns(edns);
        let bytes = request.to_vec().map_err(io::Error::other)?;

        let limit = self.config.upstream_timeout;
        let mut partial = None;
        if !query.rule.as_ref().is_some_and(|rule| rule.force_tcp) {
            match timeout(limit, exchange_udp(upstream, &bytes, &request)).await?? {
                UdpResponse::Complete(response) => return Ok(response),
                UdpResponse::Truncated(part) => partial = part,
            }
        }

        // A truncated response is better than none, if the server does not serve TCP.
        match timeout(limit, exchange_tcp(upstream, &bytes, &request)).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) => partial.ok_or(error),
            Err(elapsed) => partial.ok_or_else(|| elapsed.into()),
        }
    }
}

/// Whether `response` matches the ID and question of `request`. Any host can send datagrams to the port.
fn is_response_to(response: &Message, request: &Message) -> bool {
    response.metadata.id == request.metadata.id
        && response.metadata.message_type == MessageType::Response
        && response.queries == request.queries
}

/// A DNS response received over UDP.
enum UdpResponse {
    Complete(Message),
    /// A truncated response, with the partial message if it parses: some servers cut in the middle of a
    /// record, or omit the question.
    Truncated(Option<Message>),
}

impl UdpResponse {
    /// Parses a datagram. Returns `None` if it is not a response to `request`.
    fn parse(bytes: &[u8], request: &Message) -> Option<Self> {
        // The flags follow the ID. They are read from the bytes, since a truncated message may not parse.
        let flags = bytes.strip_prefix(&request.metadata.id.to_be_bytes())?.first()?;
        let response = Message::from_vec(bytes).ok().filter(|response| is_response_to(response, request));
        // Some servers ignore the advertised EDNS payload size, and the kernel then truncates the datagram.
        let is_truncated = flags & TRUNCATED_FLAG != 0 || bytes.len() == MAX_DATAGRAM;
        if flags & RESPONSE_FLAG != 0 && is_truncated {
            Some(Self::Truncated(response))
        } else {
            response.map(Self::Complete)
        }
    }
}

async fn exchange_udp(upstream: SocketAddr, bytes: &[u8], request: &Message) -> io::Result<UdpResponse> {
    let any: SocketAddr = match upstream {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    // A new socket per query gives each a different source port, which a spoofer has to guess.
    let socket = host_network::run_for(upstream.ip(), UdpSocket::bind(any)).await?;
    socket.connect(upstream).await?;
    socket.send(bytes).await?;

    let mut buffer = [0; MAX_DATAGRAM];
    loop {
        let length = socket.recv(&mut buffer).await?;
        if let Some(response) = UdpResponse::parse(&buffer[..length], request) {
            return Ok(response);
        }
    }
}

async fn exchange_tcp(upstream: SocketAddr, bytes: &[u8], request: &Message) -> io::Result<Message> {
    let mut stream = host_network::run_for(upstream.ip(), TcpStream::connect(upstream)).await?;
    write_frame(&mut stream, bytes).await?;

    let answer = read_frame(&mut stream).await?;
    let response = Message::from_vec(&answer).map_err(io::Error::other)?;
    if !is_response_to(&response, request) {
        return Err(io::Error::other("response does not match the query"));
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_dns_response_is_detected_even_if_unparsable() {
        let mut request = Message::new(7, MessageType::Query, OpCode::Query);
        request.add_query(Query::query(Name::from_ascii("a.example.").unwrap(), RecordType::A));
        let read = |id: u8, flags: u8, length: usize| {
            let mut bytes = request.to_vec().unwrap();
            bytes[1] = id;
            bytes[2] = flags;
            // Make the DNS header announce one answer record, although the record is missing or consists of
            // `0xff` bytes.
            bytes[7] = 1;
            bytes.resize(length, 0xff);
            UdpResponse::parse(&bytes, &request).map(|found| matches!(found, UdpResponse::Truncated(None)))
        };
        assert_eq!([read(7, 0x82, 12), read(7, 0x82, 30), read(7, 0x80, MAX_DATAGRAM)], [Some(true); 3]);
        assert_eq!([read(8, 0x82, 30), read(7, 0x02, 30), read(7, 0x80, 30)], [None; 3]);
    }
}
