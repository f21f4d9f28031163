//! The action of a Gateway route rule: filters, weighted backends and timeouts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use kube_api_values::duration;

use super::backend_resolver::BackendResolver;
use super::cors::CorsFilter;
use super::error::RuleError;
use super::filter::{PathRewrite, RedirectFilter, parse_header_modifier};
use super::route::{GatewayRoute, RouteKind};
use crate::backends::backend::Backend;
use crate::protocol::header_edits::HeaderEdits;
use crate::resources::gateway_api::{Fraction, HttpRouteFilter, HttpRule, RequestMirror};

/// 2³² divided by the golden ratio. Its multiples modulo 2³² are evenly spread, so even a few requests are
/// split according to the weights.
const GOLDEN_RATIO_STEP: u32 = 0x9e37_79b9;
/// The denominator of a mirror's `percent`, and the default for that of its `fraction`.
const PERCENT: u32 = 100;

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
    pub(super) kind: ActionKind,
    /// The state of [`next_sample`] for the choice of a backend.
    counter: AtomicU32,
}

/// Tells the action of a rule from those that refuse requests in its place.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ActionKind {
    /// Applies the rule's filters and backends.
    #[default]
    Serve,
    /// Fails all requests in place of an unsupported rule, which may have been meant to restrict access.
    FailClosed,
    /// Answers 421, since the request arrived on a connection for another listener.
    Misdirected,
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
    request: Option<Duration>,
    attempt: Option<Duration>,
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
    numerator: u32,
    denominator: u32,
    counter: AtomicU32,
}

impl RuleAction {
    /// Compiles the filters, backends and timeouts of one of `route`'s rules.
    pub(super) fn new(
        route: &GatewayRoute,
        rule: &HttpRule,
        resolver: &mut BackendResolver<'_>,
    ) -> Result<Self, RuleError> {
        if !rule.retry.is_null() {
            return Err(RuleError::UnsupportedField("retry"));
        }
        if !rule.session_persistence.is_null() {
            return Err(RuleError::UnsupportedField("sessionPersistence"));
        }

        let mut action = Self { is_grpc: route.kind == RouteKind::Grpc, ..Self::default() };
        for filter in &rule.filters {
            action.add_filter(filter, resolver)?;
        }

        for reference in &rule.backend_refs {
            let mut edits = HeaderFilters::default();
            for filter in &reference.filters {
                edits.add_filter(filter)?;
            }

            let backend = resolver.resolve(reference);
            let weight = reference.weight.unwrap_or(1).into();
            action.backends.push(WeightedBackend { backend, weight, edits });
        }

        action.timeouts = RuleTimeouts {
            request: rule.timeouts.request.as_deref().map(parse_duration).transpose()?,
            attempt: rule.timeouts.backend_request.as_deref().map(parse_duration).transpose()?,
        };
        Ok(action)
    }

    /// Creates an action without backends, which fails all requests.
    pub(super) fn fail_closed() -> Self {
        Self { kind: ActionKind::FailClosed, ..Self::default() }
    }

    /// Creates an action that fails all requests, with the status code for the kind of `route`.
    pub(super) fn fail_closed_for(route: &GatewayRoute) -> Self {
        Self { is_grpc: route.kind == RouteKind::Grpc, ..Self::fail_closed() }
    }

    pub(super) fn misdirected() -> Self {
        Self { kind: ActionKind::Misdirected, ..Self::default() }
    }

    /// Picks the backend for the next request by weight. Returns `None` if the total weight is zero.
    pub(super) fn pick_backend(&self) -> Option<&WeightedBackend> {
        let total: u64 = self.backends.iter().map(|target| target.weight).sum();

        // Each backend owns a part of the range `0..total` that is as long as its weight.
        let mut position = next_sample_below(&self.counter, total);
        for target in &self.backends {
            if position < target.weight {
                return Some(target);
            }
            position -= target.weight;
        }
        None
    }

    fn add_filter(
        &mut self,
        filter: &HttpRouteFilter,
        resolver: &mut BackendResolver<'_>,
    ) -> Result<(), RuleError> {
        match filter.kind.as_str() {
            "RequestRedirect" => {
                self.redirect =
                    filter.request_redirect.as_ref().map(RedirectFilter::from_spec).transpose()?;
            }
            "CORS" => {
                let cors = filter.cors.as_ref().map(CorsFilter::from_spec).transpose()?;
                self.cors = cors.map(Box::new);
            }
            "URLRewrite" => {
                let rewrite = filter.url_rewrite.clone().unwrap_or_default();
                self.host = rewrite.hostname;
                self.path = rewrite.path.as_ref().and_then(PathRewrite::from_modifier);
            }
            "RequestMirror" => {
                // An unresolved mirror shows in `ResolvedRefs`, and the rule works without it.
                let mirror = filter.request_mirror.clone().unwrap_or_default();
                if let Some(backend) = resolver.resolve(&mirror.backend_ref) {
                    self.mirrors.push(MirrorBackend::new(backend, &mirror));
                }
            }
            _ => self.edits.add_filter(filter)?,
        }
        Ok(())
    }
}

impl HeaderFilters {
    fn add_filter(&mut self, filter: &HttpRouteFilter) -> Result<(), RuleError> {
        match filter.kind.as_str() {
            "RequestHeaderModifier" => {
                let modifier = filter.request_header_modifier.clone().unwrap_or_default();
                self.request = parse_header_modifier(&modifier)?;
            }
            "ResponseHeaderModifier" => {
                let modifier = filter.response_header_modifier.clone().unwrap_or_default();
                self.response = parse_header_modifier(&modifier)?;
            }
            other => return Err(RuleError::UnsupportedFilter(other.to_owned())),
        }
        Ok(())
    }
}

impl RuleTimeouts {
    /// Returns the shorter timeout. A timeout of zero means no limit.
    pub(super) fn shortest(self) -> Option<Duration> {
        [self.request, self.attempt].into_iter().flatten().filter(|limit| !limit.is_zero()).min()
    }
}

impl MirrorBackend {
    fn new(backend: Arc<Backend>, spec: &RequestMirror) -> Self {
        let (numerator, denominator) = match (spec.fraction, spec.percent) {
            (Some(Fraction { numerator, denominator }), _) => (numerator, denominator.unwrap_or(PERCENT)),
            (None, Some(percent)) => (percent, PERCENT),
            (None, None) => (1, 1),
        };
        Self { backend, numerator, denominator, counter: AtomicU32::new(0) }
    }

    /// Whether the next request should be mirrored.
    pub(super) fn should_mirror(&self) -> bool {
        next_sample_below(&self.counter, self.denominator.into()) < u64::from(self.numerator)
    }
}

/// Returns the next number of a sequence that is evenly spread over `0..2³²`.
pub(crate) fn next_sample(counter: &AtomicU32) -> u64 {
    counter.fetch_add(GOLDEN_RATIO_STEP, Ordering::Relaxed).into()
}

/// Returns the next sample, scaled to `0..bound`.
fn next_sample_below(counter: &AtomicU32, bound: u64) -> u64 {
    (next_sample(counter) * bound) >> u32::BITS
}

/// Parses a Gateway API duration, such as `1h30m` or `500ms`.
fn parse_duration(text: &str) -> Result<Duration, RuleError> {
    duration::parse_unsigned(text)
        .map_err(|source| RuleError::InvalidDuration { text: text.to_owned(), source })
}
