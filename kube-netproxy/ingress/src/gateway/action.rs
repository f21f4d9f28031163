//! What a rule does with a request.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use super::filter::{Edits, PathEdit, Redirect, Unsupported};
use super::objects::{BackendRef, Filter, Fraction, HttpRule, RequestMirror};
use crate::Backend;

/// What a rule does with a request.
#[derive(Debug, Default)]
pub(super) struct Action {
    pub(super) redirect: Option<Redirect>,
    /// The host that endpoints are told.
    pub(super) host: Option<String>,
    pub(super) path: Option<PathEdit>,
    pub(super) edits: FilterEdits,
    pub(super) mirrors: Vec<Mirror>,
    pub(super) targets: Vec<Target>,
    /// The whole request may take so long, or each attempt; none for ever.
    pub(super) limits: Limits,
    /// Failures are said as gRPC's clients understand them.
    pub(super) is_grpc: bool,
    /// It stands in for one that cannot be done, and that may have been there to keep somebody out.
    pub(super) is_closed: bool,
    turn: AtomicU32,
}

/// Changes of headers on both ways.
#[derive(Debug, Clone, Default)]
pub(super) struct FilterEdits {
    pub(super) request: Edits,
    pub(super) response: Edits,
}

/// Times that a rule sets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Limits {
    pub(super) request: Option<Duration>,
    pub(super) attempt: Option<Duration>,
}

/// Where requests go, and how many of them.
#[derive(Debug)]
pub(super) struct Target {
    /// None if the reference leads nowhere; its share of the requests fails.
    pub(super) backend: Option<Arc<Backend>>,
    weight: u64,
    pub(super) edits: FilterEdits,
}

/// Where copies go, and of how many requests.
#[derive(Debug)]
pub(super) struct Mirror {
    pub(super) backend: Arc<Backend>,
    share: (u32, u32),
    turn: AtomicU32,
}

/// Multiples of it, taken as parts of 2³², fall evenly between each other: so few requests already go where their shares say.
const GOLDEN: u32 = 0x9e37_79b9;

fn next(turn: &AtomicU32) -> u64 {
    turn.fetch_add(GOLDEN, Ordering::Relaxed).into()
}

/// Finds the backend of a reference.
pub(super) type Resolve<'a> = &'a mut dyn FnMut(&BackendRef) -> Option<Arc<Backend>>;

impl Action {
    /// One without targets, whose requests fail.
    pub(super) fn closed(is_grpc: bool) -> Self {
        Self { is_grpc, is_closed: true, ..Self::default() }
    }

    pub(super) fn new(rule: &HttpRule, is_grpc: bool, resolve: Resolve<'_>) -> Result<Self, Unsupported> {
        let mut action = Self { is_grpc, ..Self::default() };
        for filter in &rule.filters {
            action.filter(filter, resolve)?;
        }
        for wanted in &rule.backend_refs {
            let mut edits = FilterEdits::default();
            wanted.filters.iter().try_for_each(|filter| edits.filter(filter))?;
            let weight = wanted.weight.unwrap_or(1).into();
            action.targets.push(Target { backend: resolve(wanted), weight, edits });
        }
        let time = |text: &Option<String>| text.as_deref().map(duration).transpose();
        let (request, attempt) = (time(&rule.timeouts.request)?, time(&rule.timeouts.backend_request)?);
        action.limits = Limits { request, attempt };
        Ok(action)
    }

    fn filter(&mut self, filter: &Filter, resolve: Resolve<'_>) -> Result<(), Unsupported> {
        match filter.kind.as_str() {
            "RequestRedirect" => {
                self.redirect = filter.request_redirect.as_ref().map(Redirect::of).transpose()?;
            }
            "URLRewrite" => {
                let rewrite = filter.url_rewrite.clone().unwrap_or_default();
                (self.host, self.path) = (rewrite.hostname, rewrite.path.as_ref().and_then(PathEdit::of));
            }
            "RequestMirror" => {
                let mirror = filter.request_mirror.clone().unwrap_or_default();
                let backend = resolve(&mirror.backend_ref);
                self.mirrors.extend(backend.map(|backend| Mirror::new(backend, &mirror)));
            }
            _ => self.edits.filter(filter)?,
        }
        Ok(())
    }

    /// Where the next request goes; none if no target takes any.
    pub(super) fn target(&self) -> Option<&Target> {
        let total: u64 = self.targets.iter().map(|target| target.weight).sum();
        let mut at = (next(&self.turn) * total) >> 32;
        self.targets.iter().find(|target| match at.checked_sub(target.weight) {
            Some(rest) => {
                at = rest;
                false
            }
            None => true,
        })
    }
}

impl FilterEdits {
    fn filter(&mut self, filter: &Filter) -> Result<(), Unsupported> {
        match filter.kind.as_str() {
            "RequestHeaderModifier" => {
                self.request = Edits::of(&filter.request_header_modifier.clone().unwrap_or_default())?;
            }
            "ResponseHeaderModifier" => {
                self.response = Edits::of(&filter.response_header_modifier.clone().unwrap_or_default())?;
            }
            other => return Err(format!("filter {other} is not supported")),
        }
        Ok(())
    }
}

impl Mirror {
    fn new(backend: Arc<Backend>, wanted: &RequestMirror) -> Self {
        let fraction = |fraction: Fraction| (fraction.numerator, fraction.denominator.unwrap_or(100));
        let share = wanted.fraction.map(fraction).or_else(|| Some((wanted.percent?, 100)));
        Self { backend, share: share.unwrap_or((1, 1)), turn: AtomicU32::new(0) }
    }

    /// Whether it gets a copy of the next request.
    pub(super) fn wants_next(&self) -> bool {
        let (some, all) = self.share;
        (next(&self.turn) * u64::from(all)) >> 32 < u64::from(some)
    }
}

/// A time as the Gateway API writes it: `1h30m`, `500ms`.
fn duration(text: &str) -> Result<Duration, Unsupported> {
    let wrong = || format!("invalid duration {text:?}");
    let (mut rest, mut total) = (text, Duration::ZERO);
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit()).ok_or_else(wrong)?;
        let (number, unit) = rest.split_at(digits);
        let letters = unit.find(|c: char| c.is_ascii_digit()).unwrap_or(unit.len());
        let milliseconds = match unit.get(..letters) {
            Some("h") => 3_600_000,
            Some("m") => 60_000,
            Some("s") => 1_000,
            Some("ms") => 1,
            _ => return Err(wrong()),
        };
        let number: u32 = number.parse().map_err(|_| wrong())?;
        total += Duration::from_millis(u64::from(number) * milliseconds);
        rest = unit.get(letters..).unwrap_or_default();
    }
    Ok(total)
}
