//! The action of a Gateway route rule: filters, weighted backends and timeouts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use super::cors::CorsFilter;
use super::filter::{PathRewrite, RedirectFilter, RuleError, parse_header_modifier};
use crate::backends::backend::Backend;
use crate::protocol::header_edits::HeaderEdits;
use crate::resources::gateway_api::{BackendRef, Fraction, HttpRouteFilter, HttpRule, RequestMirror};

/// The compiled filters, backends and timeouts of a route rule.
#[derive(Debug, Default)]
pub(super) struct RuleAction {
    pub(super) cors: Option<Box<CorsFilter>>,
    pub(super) redirect: Option<RedirectFilter>,
    /// The `Host` header to send to endpoints, from a `URLRewrite` filter.
    pub(super) host: Option<String>,
    pub(super) path: Option<PathRewrite>,
    pub(super) edits: HeaderFilters,
    pub(super) mirrors: Vec<MirrorBackend>,
    pub(super) backends: Vec<WeightedBackend>,
    /// The timeouts for the whole request and for each backend attempt.
    pub(super) timeouts: RuleTimeouts,
    /// Whether the rule belongs to a GRPCRoute, so that failures use status codes that gRPC clients understand.
    pub(super) is_grpc: bool,
    /// Whether this action fails all requests in place of an unsupported rule, which may have been meant to
    /// restrict access.
    pub(super) fails_closed: bool,
    /// Whether this action answers 421, since the request arrived on a connection for another listener.
    pub(super) is_misdirected: bool,
    counter: AtomicU32,
}

/// Request and response header modifications.
#[derive(Debug, Clone, Default)]
pub(super) struct HeaderFilters {
    pub(super) request: HeaderEdits,
    pub(super) response: HeaderEdits,
}

/// A rule's `timeouts.request` and `timeouts.backendRequest`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct RuleTimeouts {
    pub(super) request: Option<Duration>,
    pub(super) attempt: Option<Duration>,
}

/// A backend of a rule, with its weight and header filters.
#[derive(Debug)]
pub(super) struct WeightedBackend {
    /// The backend, or `None` if the reference is invalid, in which case its share of the requests fails.
    pub(super) backend: Option<Arc<Backend>>,
    pub(super) weight: u64,
    pub(super) edits: HeaderFilters,
}

/// The backend of a `RequestMirror` filter, and the fraction of requests to mirror.
#[derive(Debug)]
pub(super) struct MirrorBackend {
    pub(super) backend: Arc<Backend>,
    share: (u32, u32),
    counter: AtomicU32,
}

/// 2³² divided by the golden ratio. Its multiples modulo 2³² are evenly spread, so even a few requests are
/// split according to the weights.
const GOLDEN_RATIO_STEP: u32 = 0x9e37_79b9;

pub(crate) fn next_sample(counter: &AtomicU32) -> u64 {
    counter.fetch_add(GOLDEN_RATIO_STEP, Ordering::Relaxed).into()
}

/// Resolves a `backendRef` to its backend.
pub(super) type ResolveBackendFn<'a> = &'a mut dyn FnMut(&BackendRef) -> Option<Arc<Backend>>;

impl RuleAction {
    /// Creates an action without backends, which fails all requests.
    pub(super) fn fail_closed(is_grpc: bool) -> Self {
        Self { is_grpc, fails_closed: true, ..Self::default() }
    }

    pub(super) fn misdirected() -> Self {
        Self { is_misdirected: true, ..Self::default() }
    }

    pub(super) fn new(
        rule: &HttpRule,
        is_grpc: bool,
        resolve: ResolveBackendFn<'_>,
    ) -> Result<Self, RuleError> {
        let experimental = [("retry", &rule.retry), ("sessionPersistence", &rule.session_persistence)];
        if let Some((field, _)) = experimental.iter().find(|(_, value)| !value.is_null()) {
            return Err(format!("{field} is not supported"));
        }
        let mut action = Self { is_grpc, ..Self::default() };
        for filter in &rule.filters {
            action.add_filter(filter, resolve)?;
        }
        for spec in &rule.backend_refs {
            let mut edits = HeaderFilters::default();
            spec.filters.iter().try_for_each(|filter| edits.add_filter(filter))?;
            let weight = spec.weight.unwrap_or(1).into();
            action.backends.push(WeightedBackend { backend: resolve(spec), weight, edits });
        }
        let time = |text: &Option<String>| text.as_deref().map(parse_duration).transpose();
        let request = time(&rule.timeouts.request)?;
        let attempt = time(&rule.timeouts.backend_request)?;
        action.timeouts = RuleTimeouts { request, attempt };
        Ok(action)
    }

    fn add_filter(
        &mut self,
        filter: &HttpRouteFilter,
        resolve: ResolveBackendFn<'_>,
    ) -> Result<(), RuleError> {
        match filter.kind.as_str() {
            "RequestRedirect" => {
                self.redirect =
                    filter.request_redirect.as_ref().map(RedirectFilter::from_spec).transpose()?;
            }
            "CORS" => self.cors = filter.cors.as_ref().map(CorsFilter::from_spec).transpose()?.map(Box::new),
            "URLRewrite" => {
                let rewrite = filter.url_rewrite.clone().unwrap_or_default();
                self.host = rewrite.hostname;
                self.path = rewrite.path.as_ref().and_then(PathRewrite::from_modifier);
            }
            "RequestMirror" => {
                let mirror = filter.request_mirror.clone().unwrap_or_default();
                let backend = resolve(&mirror.backend_ref);
                self.mirrors.extend(backend.map(|backend| MirrorBackend::new(backend, &mirror)));
            }
            _ => self.edits.add_filter(filter)?,
        }
        Ok(())
    }

    /// Picks the backend for the next request by weight. Returns `None` if the total weight is zero.
    pub(super) fn pick_backend(&self) -> Option<&WeightedBackend> {
        let total: u64 = self.backends.iter().map(|target| target.weight).sum();
        let mut position = (next_sample(&self.counter) * total) >> 32;
        self.backends.iter().find(|target| match position.checked_sub(target.weight) {
            Some(rest) => {
                position = rest;
                false
            }
            None => true,
        })
    }
}

impl HeaderFilters {
    fn add_filter(&mut self, filter: &HttpRouteFilter) -> Result<(), RuleError> {
        match filter.kind.as_str() {
            "RequestHeaderModifier" => {
                self.request =
                    parse_header_modifier(&filter.request_header_modifier.clone().unwrap_or_default())?;
            }
            "ResponseHeaderModifier" => {
                self.response =
                    parse_header_modifier(&filter.response_header_modifier.clone().unwrap_or_default())?;
            }
            other => return Err(format!("filter {other} is not supported here")),
        }
        Ok(())
    }
}

impl MirrorBackend {
    fn new(backend: Arc<Backend>, spec: &RequestMirror) -> Self {
        let fraction = |fraction: Fraction| (fraction.numerator, fraction.denominator.unwrap_or(100));
        let share = spec.fraction.map(fraction).or_else(|| Some((spec.percent?, 100)));
        Self { backend, share: share.unwrap_or((1, 1)), counter: AtomicU32::new(0) }
    }

    /// Whether the next request should be mirrored.
    pub(super) fn should_mirror(&self) -> bool {
        let (numerator, denominator) = self.share;
        (next_sample(&self.counter) * u64::from(denominator)) >> 32 < u64::from(numerator)
    }
}

/// Parses a Gateway API duration, such as `1h30m` or `500ms`.
fn parse_duration(text: &str) -> Result<Duration, RuleError> {
    let parsed = kube_api_values::duration::parse(text).ok().and_then(|duration| duration.try_into().ok());
    parsed.ok_or_else(|| format!("invalid duration {text:?}"))
}
