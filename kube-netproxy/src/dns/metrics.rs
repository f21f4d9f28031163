//! The DNS server's Prometheus metrics, named as in CoreDNS.

use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::op::{Message, Query, ResponseCode};
use kube_shared_telemetry::prometheus::SharedHistogram as Histogram;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::exponential_buckets;
use prometheus_client::registry::Registry;
use tokio::time::Instant;

type Labels<const N: usize> = [(&'static str, &'static str); N];

/// The DNS server's Prometheus metrics, with CoreDNS's names. Clones share their values.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Metrics(Arc<DnsMetrics>);

#[derive(Debug)]
struct DnsMetrics {
    requests: Family<Labels<3>, Counter>,
    dnssec_requests: Counter,
    responses: Family<Labels<1>, Counter>,
    duration: Histogram,
    request_size: Family<Labels<1>, Histogram>,
    response_size: Family<Labels<1>, Histogram>,
    cache_hits: Family<Labels<1>, Counter>,
    cache_misses: Counter,
}

/// The transport details of a request.
pub(super) struct Arrival {
    /// `udp` or `tcp`.
    pub(super) protocol: &'static str,
    pub(super) client: IpAddr,
    pub(super) bytes: usize,
}

/// A request that has been counted, and awaits its response.
pub(super) struct RequestTimer {
    metrics: Arc<DnsMetrics>,
    protocol: &'static str,
    started: Instant,
}

impl Metrics {
    /// Adds the metrics to a registry.
    pub fn register(&self, registry: &mut Registry) {
        let all = &self.0;
        let registry = registry.sub_registry_with_prefix("coredns");
        let registry = registry.sub_registry_with_label(("server".into(), "dns://:53".into()));
        registry.register("cache_hits", "Forwarded queries found in the cache", all.cache_hits.clone());
        registry.register("cache_misses", "Forwarded queries not in the cache", all.cache_misses.clone());

        let dns =
            registry.sub_registry_with_prefix("dns").sub_registry_with_label(("zone".into(), ".".into()));
        dns.register("requests", "Queries received", all.requests.clone());
        dns.register("do_requests", "Queries with the DNSSEC OK bit", all.dnssec_requests.clone());
        dns.register("responses", "Responses sent", all.responses.clone());
        dns.register("request_duration_seconds", "Time to answer a query", all.duration.clone());
        dns.register("request_size_bytes", "Size of a query", all.request_size.clone());
        dns.register("response_size_bytes", "Size of a response", all.response_size.clone());
    }

    pub(super) fn record_request(&self, arrival: &Arrival, request: &Message, query: &Query) -> RequestTimer {
        let protocol = ("proto", arrival.protocol);
        // CoreDNS reports IANA's address family numbers.
        let family = if arrival.client.to_canonical().is_ipv4() { "1" } else { "2" };
        self.0
            .requests
            .get_or_create(&[protocol, ("family", family), ("type", query.query_type.into())])
            .inc();
        self.0.request_size.get_or_create(&[protocol]).observe(arrival.bytes as f64);

        if request.edns.as_ref().is_some_and(|edns| edns.flags().dnssec_ok) {
            self.0.dnssec_requests.inc();
        }
        RequestTimer { metrics: self.0.clone(), protocol: arrival.protocol, started: Instant::now() }
    }

    pub(super) fn record_cache_lookup(&self, cached: Option<&Message>) {
        let Some(response) = cached else {
            self.0.cache_misses.inc();
            return;
        };
        let kind = if response.answers.is_empty() { "denial" } else { "success" };
        self.0.cache_hits.get_or_create(&[("type", kind)]).inc();
    }
}

impl RequestTimer {
    pub(super) fn finish(self, code: ResponseCode, bytes: usize) {
        let code = match code {
            ResponseCode::NoError => "NOERROR",
            ResponseCode::FormErr => "FORMERR",
            ResponseCode::ServFail => "SERVFAIL",
            ResponseCode::NXDomain => "NXDOMAIN",
            ResponseCode::NotImp => "NOTIMP",
            ResponseCode::Refused => "REFUSED",
            _ => "other",
        };

        self.metrics.responses.get_or_create(&[("rcode", code)]).inc();
        self.metrics.duration.observe(self.started.elapsed().as_secs_f64());
        self.metrics.response_size.get_or_create(&[("proto", self.protocol)]).observe(bytes as f64);
    }
}

impl Default for DnsMetrics {
    fn default() -> Self {
        Self {
            requests: Family::default(),
            dnssec_requests: Counter::default(),
            responses: Family::default(),
            duration: Histogram::new(exponential_buckets(0.00025, 2.0, 16)),
            request_size: Family::new_with_constructor(size_histogram),
            response_size: Family::new_with_constructor(size_histogram),
            cache_hits: Family::default(),
            cache_misses: Counter::default(),
        }
    }
}

fn size_histogram() -> Histogram {
    Histogram::new(exponential_buckets(64.0, 2.0, 11))
}
