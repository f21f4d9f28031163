//! How many requests are answered at once.

use std::sync::Arc;

use kube_api_schema::error::{Error, Result};
use kube_api_storage::config::Config;
use kube_api_storage::request::{RequestInfo, Verb};
use kube_api_storage::user::User;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Parts of objects that are streams.
const STREAMS: [&str; 5] = ["attach", "exec", "log", "portforward", "proxy"];
/// Who asks for these wants to know whether the server is well, most of all when it has much to do.
const HEALTH: [&str; 3] = ["healthz", "livez", "readyz"];

/// Places for requests that read and for those that change something; `None` is any number.
#[derive(Debug, Clone)]
pub(super) struct InFlight {
    reading: Option<Arc<Semaphore>>,
    changing: Option<Arc<Semaphore>>,
    sizes: [usize; 2],
}

impl Collector for InFlight {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let (name, help) = ("apiserver_current_inflight_requests", "Requests that are being answered");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        let kinds = ["readOnly", "mutating"].into_iter().zip([&self.reading, &self.changing]).zip(self.sizes);
        for ((kind, places), size) in kinds {
            let taken = places.as_ref().map_or(0, |places| size.saturating_sub(places.available_permits()));
            ConstGauge::new(taken).encode(family.encode_family(&[("request_kind", kind)])?)?;
        }
        Ok(())
    }
}

impl InFlight {
    pub(super) fn new(config: &Config) -> Self {
        let places = |number: usize| {
            (number > 0).then(|| Arc::new(Semaphore::new(number.min(Semaphore::MAX_PERMITS))))
        };
        Self {
            reading: places(config.max_requests_inflight),
            changing: places(config.max_mutating_requests_inflight),
            sizes: [config.max_requests_inflight, config.max_mutating_requests_inflight],
        }
    }

    /// Shows how many places are taken.
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register_collector(Box::new(self.clone()));
    }

    /// A place, to be kept until the answer has been read; `None` for a request that needs none.
    pub(super) fn admit(&self, user: &User, info: &RequestInfo) -> Result<Option<OwnedSemaphorePermit>> {
        if needs_no_place(info) {
            return Ok(None);
        }
        let places = if reads(&info.verb) { &self.reading } else { &self.changing };
        let Some(places) = places else { return Ok(None) };
        match Arc::clone(places).try_acquire_owned() {
            Ok(permit) => Ok(Some(permit)),
            Err(_) if user.is_in("system:masters") => Ok(None),
            Err(_) => Err(Error::TooManyRequests("Too many requests, please try again later.".to_owned())),
        }
    }
}

fn reads(verb: &Verb) -> bool {
    match verb {
        Verb::Get | Verb::List => true,
        Verb::Http(method) => matches!(method.as_str(), "get" | "head"),
        _ => false,
    }
}

/// Whether the answer goes on for as long as somebody listens.
pub(super) fn lasts(info: &RequestInfo) -> bool {
    info.verb == Verb::Watch || STREAMS.contains(&info.subresource.as_str())
}

fn needs_no_place(info: &RequestInfo) -> bool {
    let root = || info.path.split('/').nth(1).unwrap_or_default();
    lasts(info) || !info.is_resource && HEALTH.contains(&root())
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;

    #[test]
    fn places_are_for_those_who_need_one() {
        let config =
            Config { max_requests_inflight: 1, max_mutating_requests_inflight: 1, ..Config::default() };
        let places = InFlight::new(&config);
        let ask = |user: &User, method: Method, target: &str| {
            let (path, query) = target.split_once('?').unwrap_or((target, ""));
            places.admit(user, &RequestInfo::parse(&method, path, query).unwrap())
        };
        let (user, pods) = (User::new("a", ["b"]), "/api/v1/namespaces/a/pods");
        let reading = ask(&user, Method::GET, pods).unwrap();
        let changing = ask(&user, Method::POST, pods).unwrap();
        assert!(reading.is_some() && changing.is_some());
        for (method, target) in
            [(Method::GET, pods), (Method::GET, "/version"), (Method::HEAD, "/version"), (Method::PUT, pods)]
        {
            let refused = ask(&user, method, target).unwrap_err();
            assert_eq!(refused.to_string(), "Too many requests, please try again later.", "{target}");
            assert_eq!((refused.code().as_u16(), refused.retry_after()), (429, Some(1)));
        }
        assert!(ask(&User::admin(), Method::GET, pods).unwrap().is_none(), "always gets an answer");
        for target in ["?watch=true", "/x/log", "/x/exec", "/x/attach", "/x/portforward"] {
            assert!(ask(&user, Method::GET, &format!("{pods}{target}")).unwrap().is_none(), "{target}");
        }
        assert!(ask(&User::anonymous(), Method::GET, "/livez/ping").unwrap().is_none());
        drop((reading, changing));
        assert!(ask(&user, Method::GET, pods).unwrap().is_some());
        let any = Config { max_requests_inflight: 0, ..config };
        let get = RequestInfo::parse(&Method::GET, pods, "").unwrap();
        assert!(InFlight::new(&any).admit(&user, &get).unwrap().is_none());
    }
}
