//! Max-in-flight request limits.

use std::sync::Arc;

use kube_api_http::config::Config;
use kube_api_http::request::{RequestInfo, Verb};
use kube_api_http::user::User;
use kube_api_schema::error::{Error, Result};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The long-running subresources.
const LONG_RUNNING_SUBRESOURCES: [&str; 5] = ["attach", "exec", "log", "portforward", "proxy"];
/// The health endpoints, which are exempt so that probes also get a response under load.
const HEALTH_ENDPOINTS: [&str; 3] = ["healthz", "livez", "readyz"];

/// The concurrency limits for read-only and mutating requests. A request over its limit is rejected, not queued.
#[derive(Debug, Clone)]
pub(super) struct InFlightLimiter {
    read_only: Limit,
    mutating: Limit,
}

/// The limit for one kind of request.
#[derive(Debug, Clone)]
struct Limit {
    max: usize,
    /// `None` if `max` is 0, which means unlimited.
    semaphore: Option<Arc<Semaphore>>,
}

impl Limit {
    fn new(max: usize) -> Self {
        if max == 0 {
            return Self { max, semaphore: None };
        }
        let semaphore = Semaphore::new(max.min(Semaphore::MAX_PERMITS));
        Self { max, semaphore: Some(Arc::new(semaphore)) }
    }

    /// Returns the number of requests that hold a permit.
    fn in_flight(&self) -> usize {
        let Some(semaphore) = &self.semaphore else { return 0 };
        self.max.saturating_sub(semaphore.available_permits())
    }
}

impl Collector for InFlightLimiter {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let name = "apiserver_current_inflight_requests";
        let help = "Requests that are being answered";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;

        let read_only = ConstGauge::new(self.read_only.in_flight());
        read_only.encode(family.encode_family(&[("request_kind", "readOnly")])?)?;
        let mutating = ConstGauge::new(self.mutating.in_flight());
        mutating.encode(family.encode_family(&[("request_kind", "mutating")])?)?;
        Ok(())
    }
}

impl InFlightLimiter {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            read_only: Limit::new(config.max_requests_inflight),
            mutating: Limit::new(config.max_mutating_requests_inflight),
        }
    }

    /// Registers the gauge of in-flight requests.
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register_collector(Box::new(self.clone()));
    }

    /// Acquires a permit, to be held until the response has been read. Returns `None` for exempt requests.
    pub(super) fn admit(&self, user: &User, info: &RequestInfo) -> Result<Option<OwnedSemaphorePermit>> {
        if is_exempt(info) {
            return Ok(None);
        }
        let limit = if is_read_only(&info.verb) { &self.read_only } else { &self.mutating };
        let Some(semaphore) = &limit.semaphore else { return Ok(None) };

        match Arc::clone(semaphore).try_acquire_owned() {
            Ok(permit) => Ok(Some(permit)),
            // Administrators always get an answer, even from an overloaded server.
            Err(_) if user.is_in("system:masters") => Ok(None),
            Err(_) => Err(Error::TooManyRequests("Too many requests, please try again later.".to_owned())),
        }
    }
}

fn is_read_only(verb: &Verb) -> bool {
    match verb {
        Verb::Get | Verb::List => true,
        Verb::Http(method) => matches!(method.as_str(), "get" | "head"),
        _ => false,
    }
}

/// Whether a request is long-running: a watch or a streaming subresource.
pub(super) fn is_long_running(info: &RequestInfo) -> bool {
    info.verb == Verb::Watch || LONG_RUNNING_SUBRESOURCES.contains(&info.subresource.as_str())
}

fn is_exempt(info: &RequestInfo) -> bool {
    is_long_running(info) || is_health_check(info)
}

fn is_health_check(info: &RequestInfo) -> bool {
    if info.is_resource {
        return false;
    }
    let first_segment = info.path.split('/').nth(1).unwrap_or_default();
    HEALTH_ENDPOINTS.contains(&first_segment)
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;

    #[test]
    fn max_in_flight_rejects_excess_but_exempts_long_running_and_health() {
        let config =
            Config { max_requests_inflight: 1, max_mutating_requests_inflight: 1, ..Config::default() };
        let limiter = InFlightLimiter::new(&config);
        let admit = |user: &User, method: Method, target: &str| {
            let (path, query) = target.split_once('?').unwrap_or((target, ""));
            limiter.admit(user, &RequestInfo::parse(&method, path, query).unwrap())
        };
        let user = User::new("a", ["b"]);
        let pods = "/api/v1/namespaces/a/pods";
        let reading = admit(&user, Method::GET, pods).unwrap();
        let changing = admit(&user, Method::POST, pods).unwrap();
        assert!(reading.is_some() && changing.is_some());
        for (method, target) in
            [(Method::GET, pods), (Method::GET, "/version"), (Method::HEAD, "/version"), (Method::PUT, pods)]
        {
            let refused = admit(&user, method, target).unwrap_err();
            assert_eq!(refused.to_string(), "Too many requests, please try again later.", "{target}");
            assert_eq!((refused.code().as_u16(), refused.retry_after()), (429, Some(1)));
        }
        assert!(admit(&User::admin(), Method::GET, pods).unwrap().is_none(), "always gets an answer");
        for target in ["?watch=true", "/x/log", "/x/exec", "/x/attach", "/x/portforward"] {
            assert!(admit(&user, Method::GET, &format!("{pods}{target}")).unwrap().is_none(), "{target}");
        }
        assert!(admit(&User::anonymous(), Method::GET, "/livez/ping").unwrap().is_none());
        drop((reading, changing));
        assert!(admit(&user, Method::GET, pods).unwrap().is_some());
        let any = Config { max_requests_inflight: 0, ..config };
        let get = RequestInfo::parse(&Method::GET, pods, "").unwrap();
        assert!(InFlightLimiter::new(&any).admit(&user, &get).unwrap().is_none());
    }
}
