//! The chain of links between a client and the pods behind a Service or route.

use serde::{Deserialize, Serialize};

use super::finding::worst;
use super::policy::Source;
use super::probe::Scheme;
use super::request::Destination;
use super::{Finding, Severity};

/// The request to follow. An empty field stands for any request.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct TraceOptions {
    /// The client: `NAMESPACE/POD`, a pod in the Service's namespace, or an IP address outside the pod network.
    pub(crate) from: String,
    /// The URL, which selects one rule of an Ingress.
    pub(crate) url: String,
    /// Whether to connect to the selected pods.
    pub(crate) probe: bool,
    /// Where to send a request for each rule of an Ingress. The page cannot make its server send one.
    #[serde(skip)]
    pub(crate) request: Option<Destination>,
}

/// The request as it reaches a Service.
#[derive(Clone)]
pub(super) struct TracedRequest<'a> {
    pub(super) client: Source<'a>,
    /// The protocol that the client speaks, if known.
    pub(super) scheme: Option<Scheme>,
    pub(super) probe: bool,
    /// Whether a route or a named client is known to send traffic to the Service.
    pub(super) has_client: bool,
}

impl<'a> TracedRequest<'a> {
    /// The request comes from `default_client` unless the user has named one.
    pub(super) fn new(options: &'a TraceOptions, default_client: Source<'a>) -> Self {
        let from = options.from.trim();
        let has_client = !from.is_empty();
        let client = if has_client { Source::Named(from) } else { default_client };
        Self { client, scheme: None, probe: options.probe, has_client }
    }
}

/// One link of a route, with the finding about it.
#[derive(Debug, Serialize)]
pub(crate) struct Step {
    pub(crate) name: &'static str,
    pub(crate) finding: Finding,
}

/// The links of one port or rule, up to the first that is broken.
#[derive(Debug, Serialize)]
pub(crate) struct Route {
    pub(crate) title: String,
    pub(crate) steps: Vec<Step>,
}

/// A request cannot get past the route's last step, so the links after it are not checked.
#[derive(Debug)]
pub(super) struct BrokenLink;

impl Route {
    /// Runs `add_steps`, which returns early at a broken link.
    pub(super) fn follow(title: String, add_steps: impl FnOnce(&mut Self) -> Result<(), BrokenLink>) -> Self {
        let mut route = Self { title, steps: Vec::new() };
        // The error only ends the walk. The steps say what is broken.
        let _ = add_steps(&mut route);
        route
    }

    /// Adds a step, and fails if its finding is an error.
    pub(super) fn check(&mut self, name: &'static str, finding: Finding) -> Result<(), BrokenLink> {
        let is_broken = finding.severity == Severity::Error;
        self.steps.push(Step { name, finding });
        if is_broken { Err(BrokenLink) } else { Ok(()) }
    }
}

/// Returns the first broken link, or else the first doubtful one, or `None` without routes.
pub(super) fn first_broken_link(routes: &[Route]) -> Option<Finding> {
    let steps = routes.iter().flat_map(|route| &route.steps);
    let finding = worst(steps.map(|step| step.finding.clone()))?;

    Some(match finding.severity {
        Severity::Ok => Finding::ok("every link to its backends holds"),
        Severity::Info => finding.despite("no link is known to be broken"),
        Severity::Warning | Severity::Error => finding,
    })
}
