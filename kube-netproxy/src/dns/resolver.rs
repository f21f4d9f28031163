//! Resolves DNS queries from the cluster's records or through the forwarder.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::rdata::CNAME;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use ipnet::IpNet;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use super::autopath::{self, SearchPathResult};
use super::forward::DnsForwarder;
use super::message::{authoritative_response, empty_response};
use super::{Answer, AutopathMode, Records};

/// The query resolver, shared by the UDP and TCP listeners.
#[derive(Debug)]
pub(super) struct DnsResolver {
    pub(super) records: RwLock<Records>,
    pub(super) synced: AtomicBool,
    pub(super) random: Mutex<fastrand::Rng>,
    pub(super) clients: Vec<IpNet>,
    pub(super) extra_clients: Option<watch::Receiver<Vec<IpAddr>>>,
    /// Maps a pod IP to its namespace, for pods that use the default search path.
    pub(super) pod_namespaces: RwLock<HashMap<IpAddr, String>>,
    /// The forwarder to upstream nameservers. It is replaced when the settings change, which also drops the
    /// responses cached from the previous upstreams.
    pub(super) forwarder: RwLock<Arc<DnsForwarder>>,
}

/// A DNS response that is either available immediately or still pending.
pub(super) enum QueryResolution {
    Ready(Message),
    /// The response requires an upstream query.
    Pending(BoxFuture<'static, Message>),
}

impl DnsResolver {
    /// Whether the client is allowed to query this server.
    fn is_allowed(&self, client: IpAddr) -> bool {
        let client = client.to_canonical();
        let is_extra_client =
            || self.extra_clients.as_ref().is_some_and(|more| more.borrow().contains(&client));
        self.clients.is_empty() || self.clients.iter().any(|net| net.contains(&client)) || is_extra_client()
    }

    /// Resolves a query from the cluster's records, forwarding names outside the cluster.
    pub(super) fn resolve(&self, client: IpAddr, request: Message, query: Query) -> QueryResolution {
        if !self.is_allowed(client) {
            return QueryResolution::Ready(empty_response(&request, ResponseCode::Refused));
        }
        let records = self.records.read();
        let (answers, additionals) = match records.lookup(&query.name, query.query_type) {
            Answer::Foreign => return self.forward(request, vec![], query),
            _ if !self.synced.load(Ordering::Relaxed) => {
                return QueryResolution::Ready(empty_response(&request, ResponseCode::ServFail));
            }
            Answer::NoName => return self.resolve_missing_name(&records, client, request, query),
            Answer::Records { answers, additionals } => (self.shuffled(answers), additionals),
            Answer::Alias { answers, .. } if query.query_type == RecordType::CNAME => (answers, vec![]),
            Answer::Alias { answers, target } => {
                return self.forward(request, answers, Query::query(target, query.query_type));
            }
        };
        let mut response = authoritative_response(&request, ResponseCode::NoError, answers, || records.soa());
        response.insert_additionals(additionals);
        QueryResolution::Ready(response)
    }

    /// Responds with `NXDOMAIN`, unless the name is the first step of a pod's search path and autopath finds
    /// the target.
    fn resolve_missing_name(
        &self,
        records: &Records,
        client: IpAddr,
        request: Message,
        query: Query,
    ) -> QueryResolution {
        let nxdomain = authoritative_response(&request, ResponseCode::NXDomain, vec![], || records.soa());
        let (forwarder, pod_namespaces, kind) =
            (self.forwarder.read().clone(), self.pod_namespaces.read(), query.query_type);
        let namespace = pod_namespaces
            .get(&client.to_canonical())
            .filter(|_| kind.is_ip_addr() && forwarder.shortcuts != AutopathMode::None);
        match namespace.and_then(|namespace| autopath::search_cluster(records, namespace, &query.name)) {
            Some(SearchPathResult::Cluster(name)) => {
                let Answer::Records { answers, .. } = records.lookup(&name, kind) else {
                    return QueryResolution::Ready(nxdomain);
                };
                let answers = [autopath_cname(query.name, name), self.shuffled(answers)].concat();
                QueryResolution::Ready(authoritative_response(
                    &request,
                    ResponseCode::NoError,
                    answers,
                    || records.soa(),
                ))
            }
            Some(SearchPathResult::External(relative_name)) if forwarder.shortcuts == AutopathMode::All => {
                QueryResolution::Pending(Box::pin(async move {
                    let found = autopath::search_upstream(&forwarder, &relative_name, kind).await;
                    found.map_or(nxdomain, |(name, found)| {
                        relay(&request, autopath_cname(query.name, name), found)
                    })
                }))
            }
            _ => QueryResolution::Ready(nxdomain),
        }
    }

    /// Forwards a query upstream, and puts the `prefix` records before the upstream's answers.
    fn forward(&self, request: Message, prefix: Vec<Record>, query: Query) -> QueryResolution {
        let forwarder = self.forwarder.read().clone();
        let dnssec_ok = request.edns.as_ref().is_some_and(|edns| edns.flags().dnssec_ok);
        if let Some(response) = forwarder.cached(&query, dnssec_ok) {
            return QueryResolution::Ready(relay(&request, prefix, response));
        }
        QueryResolution::Pending(Box::pin(async move {
            // If the upstream query fails, still return the local CNAME records, if there are any.
            let failed =
                |code| empty_response(&request, if prefix.is_empty() { code } else { ResponseCode::NoError });
            let response = forwarder.resolve(&query, dnssec_ok).await.unwrap_or_else(failed);
            relay(&request, prefix, response)
        }))
    }

    /// Shuffles address records to spread the load, since clients use the first address.
    fn shuffled(&self, mut answers: Vec<Record>) -> Vec<Record> {
        if answers.len() > 1 && answers.iter().all(|record| record.record_type().is_ip_addr()) {
            self.random.lock().shuffle(&mut answers);
        }
        answers
    }
}

/// Builds the autopath CNAME. Its TTL is short because a name earlier in the search path may be created.
fn autopath_cname(queried: Name, target: Name) -> Vec<Record> {
    vec![Record::from_rdata(queried, 5, RData::CNAME(CNAME(target)))]
}

/// Turns an upstream's response into a response to `request`.
fn relay(request: &Message, prefix: Vec<Record>, response: Message) -> Message {
    let mut relayed = empty_response(request, response.metadata.response_code);
    relayed.metadata.recursion_available = true;
    relayed.metadata.truncation = response.metadata.truncation;
    relayed.insert_answers(prefix.into_iter().chain(response.answers).collect());
    relayed.insert_authorities(response.authorities);
    relayed.insert_additionals(response.additionals);
    relayed
}
