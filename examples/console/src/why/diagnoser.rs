//! Runs the diagnosis over many objects.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use kube::Client;
use serde_json::Value;

use super::report::{Entry, Scope};
use super::selection::Selection;
use super::{DiagnosisError, Report};
use crate::diagnosis::request::Destination;
use crate::diagnosis::{Finding, Link, Observed, TraceOptions, explain, ingress, trace};
use crate::driver::evaluate;
use crate::error::Result;

/// The number of objects that share related objects and a request budget.
const BATCH: usize = 16;

/// Explains why objects are not healthy. It only sends `GET` requests, with the client's permissions.
#[non_exhaustive]
pub struct Diagnoser {
    client: Client,
    namespace: String,
    options: TraceOptions,
}

impl Diagnoser {
    /// Looks for objects in `namespace`.
    pub fn new(client: Client, namespace: impl Into<String>) -> Self {
        Self { client, namespace: namespace.into(), options: TraceOptions::default() }
    }

    /// Looks for objects in every namespace. A target must then be a kind, or an object without a namespace.
    #[must_use]
    pub fn with_all_namespaces(mut self) -> Self {
        self.namespace.clear();
        self
    }

    /// Sends a `GET` for each rule of an Ingress, from this machine to the first address in the Ingress's status.
    /// The request has no credentials, and no redirect is followed.
    #[must_use]
    pub fn with_request(mut self) -> Self {
        self.options.request = Some(Destination::Published);
        self
    }

    /// Like [`with_request`](Self::with_request), for a cluster whose built-in ingress proxy is reached through
    /// forwarded ports. Nothing is sent for a protocol without an address, or for another controller.
    #[must_use]
    pub fn with_forwarded_request(mut self, http: Option<SocketAddr>, https: Option<SocketAddr>) -> Self {
        self.options.request = Some(Destination::Forwarded { http, https });
        self
    }

    /// Sends `GET /` to the pods that Services select, through `pods/proxy`.
    #[must_use]
    pub fn with_probe(mut self) -> Self {
        self.options.probe = true;
        self
    }

    /// Checks NetworkPolicies for connections from `POD`, `NAMESPACE/POD` or an IP address.
    #[must_use]
    pub fn with_source(mut self, source: impl Into<String>) -> Self {
        self.options.from = source.into();
        self
    }

    /// Follows only the rule of an Ingress that serves `url`. Of several Ingresses, this applies to those that
    /// match best. The URL is requested only [with a request](Self::with_request), and its host is never resolved.
    #[must_use]
    pub fn with_url(mut self, url: impl Into<String>) -> Self {
        self.options.url = url.into();
        self
    }

    /// Diagnoses each `KIND/NAME` or `KIND`, spelled as for kubectl, or the whole namespace without targets.
    /// With a probe or a source, it adds the Services that select the targets' pods.
    ///
    /// # Errors
    /// Fails if a target cannot be read. Related objects that cannot be read only make the report less certain.
    pub async fn diagnose(&self, targets: &[&str]) -> Result<Report, DiagnosisError> {
        let selection = self.select(targets).await.map_err(DiagnosisError::new)?;

        let url_matches = ingress::best_matches(&selection.objects, &self.options.url);
        let without_url = TraceOptions { url: String::new(), ..self.options.clone() };
        let options = |object: &Value| {
            if url_matches.contains(&Link::to(object)) { &self.options } else { &without_url }
        };

        let mut entries = Vec::new();
        let mut notes = BTreeSet::from_iter(selection.notes);
        for batch in selection.objects.chunks(BATCH) {
            let compute = |observed: &Observed| {
                let diagnosed = Vec::from_iter(batch.iter().map(|it| entry(it, options(it), observed)));
                (diagnosed, observed.omissions())
            };
            let (diagnosed, omissions) = evaluate(&self.client, compute).await;
            entries.extend(diagnosed);
            notes.extend(omissions);
        }
        let scope = if self.namespace.is_empty() { Scope::Cluster } else { Scope::Namespace };
        Ok(Report::new(entries, Vec::from_iter(notes), scope))
    }

    async fn select(&self, targets: &[&str]) -> Result<Selection> {
        let mut selection = match targets {
            [] => Selection::of_namespace(&self.client, &self.namespace).await?,
            _ => Selection::of_targets(&self.client, &self.namespace, targets).await?,
        };

        if self.options.probe || !self.options.from.is_empty() {
            selection.add_services(&self.client, &self.namespace).await?;
        }
        if !self.options.url.is_empty() && !selection.has_kind(&["Ingress"]) {
            selection
                .notes
                .push("The URL was not checked, because there is no Ingress among the objects.".into());
        }
        if self.options.request.is_some() && !selection.has_kind(&["Ingress"]) {
            selection
                .notes
                .push("No request was sent, because there is no Ingress among the objects.".into());
        }
        Ok(selection)
    }
}

impl std::fmt::Debug for Diagnoser {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Diagnoser")
            .field("namespace", &self.namespace)
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

fn entry(object: &Value, options: &TraceOptions, observed: &Observed) -> Entry {
    let routes = trace(object, options, observed);
    let finding = explain(object, &routes, observed).unwrap_or_else(|| Finding::info("it reports no health"));
    Entry { object: Link::to(object), finding, routes }
}
