//! From a question to its answer.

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

use super::forward::Forwarder;
use super::reply::{authoritative, respond};
use super::search::{self, Search};
use super::{Answer, Records, Shortcuts};

/// Answers questions.
#[derive(Debug)]
pub(super) struct Resolver {
    pub(super) records: RwLock<Records>,
    pub(super) complete: AtomicBool,
    pub(super) random: Mutex<fastrand::Rng>,
    pub(super) clients: Vec<IpNet>,
    pub(super) more: Option<watch::Receiver<Vec<IpAddr>>>,
    /// The namespaces of pods whose search list is known.
    pub(super) searchers: RwLock<HashMap<IpAddr, String>>,
    /// Replaced with the settings, so that no answer of former servers stays.
    pub(super) forwarder: RwLock<Arc<Forwarder>>,
}

/// How far an answer got without waiting.
pub(super) enum Outcome {
    Now(Message),
    /// Others have to be asked.
    Later(BoxFuture<'static, Message>),
}

impl Resolver {
    /// Whether this client's questions are answered.
    fn serves(&self, client: IpAddr) -> bool {
        let client = client.to_canonical();
        let among_more = || self.more.as_ref().is_some_and(|more| more.borrow().contains(&client));
        self.clients.is_empty() || self.clients.iter().any(|net| net.contains(&client)) || among_more()
    }

    /// Answers from what is known.
    pub(super) fn answer(&self, client: IpAddr, request: Message, query: Query) -> Outcome {
        if !self.serves(client) {
            return Outcome::Now(respond(&request, ResponseCode::Refused));
        }
        let records = self.records.read();
        let (answers, additionals) = match records.lookup(&query.name, query.query_type) {
            Answer::Foreign => return self.forward(request, vec![], query),
            _ if !self.complete.load(Ordering::Relaxed) => {
                return Outcome::Now(respond(&request, ResponseCode::ServFail));
            }
            Answer::NoName => return self.missing(&records, client, request, query),
            Answer::Records { answers, additionals } => (self.shuffled(answers), additionals),
            Answer::Alias { answers, .. } if query.query_type == RecordType::CNAME => (answers, vec![]),
            Answer::Alias { answers, target } => {
                return self.forward(request, answers, Query::query(target, query.query_type));
            }
        };
        let mut response = authoritative(&request, ResponseCode::NoError, answers, || records.soa());
        response.insert_additionals(additionals);
        Outcome::Now(response)
    }

    /// There is no such name, unless a pod's search begins with it.
    fn missing(&self, records: &Records, client: IpAddr, request: Message, query: Query) -> Outcome {
        let denial = authoritative(&request, ResponseCode::NXDomain, vec![], || records.soa());
        let (others, searchers, kind) =
            (self.forwarder.read().clone(), self.searchers.read(), query.query_type);
        let namespace = searchers
            .get(&client.to_canonical())
            .filter(|_| kind.is_ip_addr() && others.shortcuts != Shortcuts::None);
        match namespace.and_then(|namespace| search::inside(records, namespace, &query.name)) {
            Some(Search::Inside(name)) => {
                let Answer::Records { answers, .. } = records.lookup(&name, kind) else {
                    return Outcome::Now(denial);
                };
                let answers = [shortcut(query.name, name), self.shuffled(answers)].concat();
                Outcome::Now(authoritative(&request, ResponseCode::NoError, answers, || records.soa()))
            }
            Some(Search::Outside(wanted)) if others.shortcuts == Shortcuts::All => {
                Outcome::Later(Box::pin(async move {
                    let found = search::outside(&others, &wanted, kind).await;
                    found.map_or(denial, |(name, found)| relay(&request, shortcut(query.name, name), found))
                }))
            }
            _ => Outcome::Now(denial),
        }
    }

    /// The answer of others, behind some records of ours.
    fn forward(&self, request: Message, prefix: Vec<Record>, query: Query) -> Outcome {
        let others = self.forwarder.read().clone();
        let signed = request.edns.as_ref().is_some_and(|edns| edns.flags().dnssec_ok);
        if let Some(response) = others.cached(&query, signed) {
            return Outcome::Now(relay(&request, prefix, response));
        }
        Outcome::Later(Box::pin(async move {
            // What is known is better than nothing.
            let failed =
                |code| respond(&request, if prefix.is_empty() { code } else { ResponseCode::NoError });
            let response = others.ask(&query, signed).await.unwrap_or_else(failed);
            relay(&request, prefix, response)
        }))
    }

    /// Clients take the first address; so each endpoint comes first equally often.
    fn shuffled(&self, mut answers: Vec<Record>) -> Vec<Record> {
        if answers.len() > 1 && answers.iter().all(|one| one.record_type().is_ip_addr()) {
            self.random.lock().shuffle(&mut answers);
        }
        answers
    }
}

/// It is kept for few seconds, as a name that comes earlier in the search may appear.
fn shortcut(asked: Name, found: Name) -> Vec<Record> {
    vec![Record::from_rdata(asked, 5, RData::CNAME(CNAME(found)))]
}

/// Somebody else's response, as one to this request.
fn relay(request: &Message, prefix: Vec<Record>, response: Message) -> Message {
    let mut own = respond(request, response.metadata.response_code);
    own.metadata.recursion_available = true;
    own.metadata.truncation = response.metadata.truncation;
    own.insert_answers(prefix.into_iter().chain(response.answers).collect());
    own.insert_authorities(response.authorities);
    own.insert_additionals(response.additionals);
    own
}
