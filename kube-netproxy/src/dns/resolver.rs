//! Resolves DNS queries from the custom rules, from the cluster's records or through the forwarder.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;
use futures::future::BoxFuture;
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::rdata::CNAME;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use super::autopath::{self, SearchPathResult};
use super::clients::AllowedClients;
use super::config_map::ConfigMapData;
use super::custom::{HostsAnswer, ServerBlock};
use super::forward::{DnsForwarder, UpstreamQuery};
use super::message::{authoritative_response, empty_response, is_usable, relay, shuffle_addresses};
use super::{Answer, AutopathMode, Config, Metrics, Records};

/// The maximum number of aliases that are followed out of the cluster. A `rewrite` can lead back into it.
const MAX_ALIAS_DEPTH: u8 = 4;
/// The TTL of the CNAME that autopath adds, in seconds.
const AUTOPATH_TTL: u32 = 5;

/// The query resolver, shared by the UDP and TCP listeners.
#[derive(Debug)]
pub(super) struct DnsResolver {
    pub(super) records: RwLock<Records>,
    pub(super) synced: AtomicBool,
    /// Notified when the records, the clients or the forwarder have changed.
    pub(super) changed: Notify,
    pub(super) random: Mutex<fastrand::Rng>,
    pub(super) metrics: Option<Metrics>,
    pub(super) clients: AllowedClients,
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

impl QueryResolution {
    fn map(self, edit: impl FnOnce(Message) -> Message + Send + 'static) -> Self {
        match self {
            Self::Ready(response) => Self::Ready(edit(response)),
            Self::Pending(response) => Self::Pending(response.map(edit).boxed()),
        }
    }
}

impl DnsResolver {
    pub(super) fn new(
        config: &Config,
        custom: ConfigMapData,
        mut random: fastrand::Rng,
    ) -> crate::Result<Self> {
        let records = Records::new(config)?;
        let own_random = random.fork();
        // The problems are reported by `watch_settings`, which knows the ConfigMap that they belong to.
        let (forwarder, _problems) = DnsForwarder::new(config.clone(), custom, random)?;
        Ok(Self {
            records: RwLock::new(records),
            synced: AtomicBool::new(false),
            changed: Notify::new(),
            random: Mutex::new(own_random),
            clients: AllowedClients::new(&config.clients),
            metrics: None,
            pod_namespaces: RwLock::default(),
            forwarder: RwLock::new(Arc::new(forwarder)),
        })
    }

    pub(super) fn resolve(&self, client: IpAddr, request: Message, query: Query) -> QueryResolution {
        let client = client.to_canonical();
        if !self.clients.admit(client) {
            return QueryResolution::Ready(empty_response(&request, ResponseCode::Refused));
        }
        let forwarder = self.forwarder.read().clone();
        Lookup { resolver: self, forwarder: &forwarder, client, request, alias_depth: 0 }.resolve(query)
    }
}

/// The resolution of one request.
struct Lookup<'a> {
    resolver: &'a DnsResolver,
    forwarder: &'a Arc<DnsForwarder>,
    client: IpAddr,
    request: Message,
    alias_depth: u8,
}

impl Lookup<'_> {
    fn resolve(self, query: Query) -> QueryResolution {
        let forwarder = self.forwarder;
        let block = forwarder.custom.block(&query.name);
        if block.is_closed(&query.name) {
            // The cluster's names stay resolvable, but without the block's `rewrite` and `hosts`.
            let answer = self.resolver.records.read().lookup(&query.name, query.query_type);
            if block.is_below_cluster_domain || matches!(answer, Answer::Foreign) {
                return self.refusal();
            }
            return self.resolve_rewritten(&ServerBlock::default(), query);
        }

        let Some(target) = block.rewrite(&query.name) else {
            // A block below the cluster domain takes precedence over the cluster's records.
            if block.is_below_cluster_domain {
                return self.resolve_external(block, query);
            }
            return self.resolve_rewritten(block, query);
        };

        // Clients drop answers for a name that they did not ask about, so the rewrite is undone in the response.
        let resolution = self.resolve_rewritten(block, Query::query(target.clone(), query.query_type));
        resolution.map(move |mut response| {
            for record in &mut response.answers {
                if record.name == target {
                    record.name = query.name.clone();
                }
            }
            response
        })
    }

    /// Resolves a name to which the block's `rewrite` rules have been applied.
    fn resolve_rewritten(self, block: &ServerBlock, query: Query) -> QueryResolution {
        if let Some(HostsAnswer::Records(answers)) = block.lookup_hosts(&query) {
            return self.hosts_response(answers);
        }
        let answer = self.resolver.records.read().lookup(&query.name, query.query_type);

        // Before the initial list, an answer such as `NXDOMAIN` might be wrong, and clients would cache it.
        let is_cluster_name = !matches!(answer, Answer::Foreign);
        if is_cluster_name && !self.resolver.synced.load(Ordering::Relaxed) {
            return self.server_failure();
        }

        match answer {
            Answer::Foreign => self.resolve_external(block, query),
            Answer::NoName => self.resolve_missing_name(query),
            Answer::Records { answers, additionals } => {
                let mut response = self.cluster_response(ResponseCode::NoError, answers);
                response.insert_additionals(additionals);
                QueryResolution::Ready(response)
            }
            Answer::Alias { answers, target } => {
                let asks_for_alias = query.query_type == RecordType::CNAME;
                if asks_for_alias || self.alias_depth >= MAX_ALIAS_DEPTH {
                    return QueryResolution::Ready(self.cluster_response(ResponseCode::NoError, answers));
                }
                self.follow_alias(answers, Query::query(target, query.query_type))
            }
        }
    }

    /// Resolves a name that the cluster's records do not cover.
    fn resolve_external(self, block: &ServerBlock, query: Query) -> QueryResolution {
        // A `rewrite` can lead into a closed zone.
        if block.is_closed(&query.name) {
            return self.refusal();
        }

        match block.lookup_hosts(&query) {
            Some(HostsAnswer::Records(answers)) => return self.hosts_response(answers),
            // There is no SOA record to send with `NXDOMAIN`.
            Some(HostsAnswer::Unlisted) => return self.server_failure(),
            None => {}
        }

        // Only the default block falls back to the configured upstreams. Any other needs a `forward` of its own.
        let rule = block.forward_rule(&query.name).cloned();
        if rule.is_none() && !block.is_default() {
            return self.server_failure();
        }

        let dnssec_ok = self.request.edns.as_ref().is_some_and(|edns| edns.flags().dnssec_ok);
        let query = UpstreamQuery { client: self.client, query, dnssec_ok, rule };
        let request = self.request;
        let cached = self.forwarder.cached(&query);
        if let Some(metrics) = &self.resolver.metrics {
            metrics.record_cache_lookup(cached.as_ref());
        }

        if let Some(response) = cached {
            return QueryResolution::Ready(relay(&request, response));
        }
        let forwarder = self.forwarder.clone();
        QueryResolution::Pending(Box::pin(async move {
            let response = forwarder.resolve(&query).await;
            relay(&request, response.unwrap_or_else(|code| empty_response(&request, code)))
        }))
    }

    /// Resolves the target of an `ExternalName` Service. If that fails, the response still has the aliases.
    fn follow_alias(self, aliases: Vec<Record>, target: Query) -> QueryResolution {
        Self { alias_depth: self.alias_depth + 1, ..self }.resolve(target).map(|mut response| {
            if !is_usable(&response) {
                response.metadata.response_code = ResponseCode::NoError;
            }
            prepend(aliases, response)
        })
    }

    /// Responds with `NXDOMAIN`, unless the name is the first step of a pod's search path and autopath finds
    /// the target.
    fn resolve_missing_name(self, query: Query) -> QueryResolution {
        let nxdomain = self.cluster_response(ResponseCode::NXDomain, vec![]);
        let kind = query.query_type;
        let Some(result) = self.search_cluster(&query) else { return QueryResolution::Ready(nxdomain) };

        // After `NXDOMAIN`, the pod walks the rest of its search path itself.
        match result {
            SearchPathResult::Cluster(name) => {
                // The custom rules apply when the pod asks for the name; the lookup below would bypass them.
                if self.forwarder.is_customized(&name, kind) {
                    return QueryResolution::Ready(nxdomain);
                }
                let answer = self.resolver.records.read().lookup(&name, kind);
                let Answer::Records { answers, .. } = answer else { return QueryResolution::Ready(nxdomain) };
                let found = self.cluster_response(ResponseCode::NoError, answers);
                QueryResolution::Ready(autopath_response(query.name, name, found))
            }
            SearchPathResult::External(relative_name) => {
                if self.forwarder.config.autopath != AutopathMode::All {
                    return QueryResolution::Ready(nxdomain);
                }
                let forwarder = self.forwarder.clone();
                let request = self.request;
                let client = self.client;
                QueryResolution::Pending(Box::pin(async move {
                    match autopath::search_upstream(&forwarder, client, &relative_name, kind).await {
                        Some((name, found)) => autopath_response(query.name, name, relay(&request, found)),
                        None => nxdomain,
                    }
                }))
            }
        }
    }

    fn search_cluster(&self, query: &Query) -> Option<SearchPathResult> {
        if !query.query_type.is_ip_addr() || self.forwarder.config.autopath == AutopathMode::None {
            return None;
        }
        let pod_namespaces = self.resolver.pod_namespaces.read();
        let namespace = pod_namespaces.get(&self.client)?;
        autopath::search_cluster(&self.resolver.records.read(), namespace, &query.name)
    }

    fn cluster_response(&self, code: ResponseCode, mut answers: Vec<Record>) -> Message {
        shuffle_addresses(&mut answers, &self.resolver.random);
        authoritative_response(&self.request, code, answers, || self.resolver.records.read().soa())
    }

    fn hosts_response(&self, mut answers: Vec<Record>) -> QueryResolution {
        shuffle_addresses(&mut answers, &self.resolver.random);
        let mut response = empty_response(&self.request, ResponseCode::NoError);
        response.metadata.authoritative = true;
        response.insert_answers(answers);
        QueryResolution::Ready(response)
    }

    fn refusal(&self) -> QueryResolution {
        QueryResolution::Ready(empty_response(&self.request, ResponseCode::Refused))
    }

    fn server_failure(&self) -> QueryResolution {
        QueryResolution::Ready(empty_response(&self.request, ResponseCode::ServFail))
    }
}

/// Turns the response for `target` into one for `queried`. The CNAME's TTL is short because a name earlier in the
/// search path may be created.
///
/// A CNAME without addresses is left out. glibc would end its search there and fail, if the query for the other
/// address family got `NXDOMAIN` because it arrived just before the pod or the Service was known.
fn autopath_response(queried: Name, target: Name, mut found: Message) -> Message {
    if !autopath::has_address(&found.answers) {
        found.answers.clear();
        return found;
    }
    prepend(vec![Record::from_rdata(queried, AUTOPATH_TTL, RData::CNAME(CNAME(target)))], found)
}

fn prepend(mut aliases: Vec<Record>, mut response: Message) -> Message {
    aliases.append(&mut response.answers);
    response.answers = aliases;
    response
}
