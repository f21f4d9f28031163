//! Runs the diagnosis over many objects.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use k8s_openapi::api::networking::v1::Ingress;
use kube::Client;

use super::report::{Entry, Scope};
use super::selection::Selection;
use super::{DiagnosisError, Report};
use crate::diagnosis::ingress_rule::best_matches;
use crate::diagnosis::object::{Metadata, TypedObject};
use crate::diagnosis::request::Destination;
use crate::diagnosis::{Finding, Link, Object, Observed, TraceOptions, explain, trace};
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
    /// Fails if a target cannot be read. Related objects that cannot be read only make the report less certain. An
    /// object that cannot be decoded is skipped, and named in a note.
    pub async fn diagnose(&self, targets: &[&str]) -> Result<Report, DiagnosisError> {
        let selection = self.select(targets).await.map_err(DiagnosisError::new)?;

        let ingresses: Vec<&Ingress> = selection.objects.iter().filter_map(Ingress::from_object).collect();
        let url_matches = best_matches(&ingresses, &self.options.url);

        // The selection and several batches can have the same note, such as that about one object.
        let mut notes: BTreeSet<String> = selection.notes.into_iter().collect();
        let mut entries = Vec::new();
        for batch in selection.objects.chunks(BATCH) {
            let (diagnosed, omissions) = evaluate(&self.client, |observed| {
                let diagnosed = self.diagnose_batch(batch, &url_matches, observed);
                (diagnosed, observed.omissions())
            })
            .await;
            entries.extend(diagnosed);
            notes.extend(omissions);
        }

        let scope = if self.namespace.is_empty() { Scope::Cluster } else { Scope::Namespace };
        Ok(Report::new(entries, notes.into_iter().collect(), scope))
    }

    /// Diagnoses objects. The URL applies only to those among `url_matches`.
    fn diagnose_batch(&self, batch: &[Object], url_matches: &[Link], observed: &Observed) -> Vec<Entry> {
        let without_url = TraceOptions { url: String::new(), ..self.options.clone() };

        let mut entries = Vec::new();
        for object in batch {
            let link = object.link();
            let options = if url_matches.contains(&link) { &self.options } else { &without_url };
            let routes = trace(object, options, observed);
            let finding =
                explain(object, &routes, observed).unwrap_or_else(|| Finding::info("it reports no health"));
            entries.push(Entry { object: link, finding, routes });
        }
        entries
    }

    async fn select(&self, targets: &[&str]) -> Result<Selection> {
        let mut selection = match targets {
            [] => Selection::of_namespace(&self.client, &self.namespace).await?,
            _ => Selection::of_targets(&self.client, &self.namespace, targets).await?,
        };

        if self.options.probe || !self.options.from.is_empty() {
            selection.add_services(&self.client, &self.namespace).await?;
        }

        let has_ingress = selection.objects.iter().any(|object| matches!(object, Object::Ingress(_)));
        if !has_ingress && !self.options.url.is_empty() {
            let note = "The URL was not checked, because there is no Ingress among the objects.";
            selection.notes.push(note.into());
        }
        if !has_ingress && self.options.request.is_some() {
            let note = "No request was sent, because there is no Ingress among the objects.";
            selection.notes.push(note.into());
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

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http::{Request, Response};
    use kube::client::Body;
    use serde_json::{Value, json};

    use super::*;

    /// Answers for a cluster with a Service and its two pods, one of which has a string in place of a number.
    fn respond(path: &str) -> Value {
        let pod = |name: &str, priority: Value| {
            let metadata = json!({"namespace": "shop", "name": name, "labels": {"app": "web"}});
            json!({"metadata": metadata, "spec": {"priority": priority}})
        };

        match path {
            "/api/v1" => json!({"groupVersion": "v1", "resources": [
                {"name": "pods", "kind": "Pod", "namespaced": true, "verbs": ["list"]},
                {"name": "services", "kind": "Service", "namespaced": true, "verbs": ["list"]},
            ]}),
            "/api/v1/namespaces/shop/pods" => {
                let pods = [pod("bad", json!("high")), pod("good", json!(1))];
                json!({"apiVersion": "v1", "kind": "PodList", "items": pods})
            }
            "/api/v1/namespaces/shop/services" => {
                json!({"apiVersion": "v1", "kind": "ServiceList", "items": [
                    {"metadata": {"namespace": "shop", "name": "web"}, "spec": {"selector": {"app": "web"}}},
                ]})
            }
            _ => json!({}),
        }
    }

    #[tokio::test]
    async fn undecodable_object_is_named_once_and_skipped() {
        let server = tower::service_fn(|request: Request<Body>| {
            let body = Body::from(respond(request.uri().path()).to_string().into_bytes());
            std::future::ready(Ok::<_, Infallible>(Response::new(body)))
        });
        let diagnoser = Diagnoser::new(Client::new(server, "shop"), "shop");

        // The pod is both a target and a related object of the Service.
        let printed = diagnoser.diagnose(&["pods", "services"]).await.unwrap().to_string();

        assert_eq!(printed.matches("bad").count(), 1, "{printed}");
        assert!(
            printed.contains(r#"Pod shop/bad cannot be decoded: invalid type: string "high""#),
            "{printed}"
        );
        assert!(
            printed.contains("pod/good:") && printed.contains("service/web: 0 of 1 pod ready"),
            "{printed}"
        );
    }
}
