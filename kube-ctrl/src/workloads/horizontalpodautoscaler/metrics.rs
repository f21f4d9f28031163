//! A client for the resource, custom and external metrics APIs.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::autoscaling::v2::{CrossVersionObjectReference, MetricIdentifier, MetricSpec};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::Client;
use kube::api::{ListParams, Request};
use kube::core::{ApiResource, GroupVersionKind, Selector};
use kube_api_values::url;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::ScaleTarget;
use super::fetch_error::MetricsFetchError;
use super::quantity::parse_milli;
use crate::workloads::scales::ScaleClient;

/// The sampling window assumed for a metric value that reports none.
const DEFAULT_WINDOW: SignedDuration = SignedDuration::from_mins(1);

/// One pod's metric value in milli-units, with its timestamp and sampling window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PodMetricSample {
    pub(super) value: i64,
    pub(super) at: Timestamp,
    pub(super) window: SignedDuration,
}

/// The values fetched for one metric.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum MetricReading {
    /// One sample per pod, by pod name.
    Pods(BTreeMap<String, PodMetricSample>),
    /// A single value for the whole target, in milli-units.
    Total(i64),
}

/// Fetches the metrics for one HPA's scale target.
pub(super) struct MetricsClient<'a> {
    pub(super) client: Client,
    pub(super) scales: &'a ScaleClient,
    pub(super) namespace: &'a str,
    pub(super) target: &'a ScaleTarget,
}

#[derive(Deserialize)]
struct MetricList<T> {
    #[serde(default = "Vec::new")]
    items: Vec<T>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodMetrics {
    metadata: ObjectNameRef,
    timestamp: Option<Timestamp>,
    window: Option<String>,
    #[serde(default)]
    containers: Vec<ContainerMetrics>,
}

#[derive(Deserialize)]
struct ObjectNameRef {
    #[serde(default)]
    name: String,
}

#[derive(Deserialize)]
struct ContainerMetrics {
    name: String,
    #[serde(default)]
    usage: BTreeMap<String, Quantity>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct MetricValue {
    described_object: Option<ObjectNameRef>,
    timestamp: Option<Timestamp>,
    #[serde(alias = "window")]
    window_seconds: Option<i64>,
    value: Quantity,
}

impl PodMetrics {
    /// Returns the resource usage of one container, or the sum over all containers. Returns `None` if any
    /// of them has no value.
    fn resource_usage(&self, resource: &str, container: Option<&str>) -> Option<i64> {
        let mut containers =
            self.containers.iter().filter(|usage| container.is_none_or(|name| name == usage.name));
        let values: Option<Vec<i64>> =
            containers.by_ref().map(|usage| parse_milli(usage.usage.get(resource)?)).collect();
        values
            .filter(|values| !values.is_empty())
            .map(|values| values.into_iter().fold(0, i64::saturating_add))
    }
}

/// Builds the query string with `labelSelector` for the objects and `metricLabelSelector` for the metric.
fn selector_query(objects: Option<&str>, metric: &MetricIdentifier) -> Result<String, String> {
    let labels = metric.selector.clone().map(Selector::try_from).transpose();
    let labels = labels.map_err(|why| format!("invalid selector of metric {}: {why}", metric.name))?;
    let labels = labels.map(|labels| labels.to_string()).filter(|labels| !labels.is_empty());
    let pairs = [("labelSelector", objects.map(str::to_owned)), ("metricLabelSelector", labels)];
    let pairs =
        pairs.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", url::escape(&value?))));
    Ok(pairs.collect::<Vec<_>>().join("&"))
}

impl MetricsClient<'_> {
    async fn list<T: DeserializeOwned>(&self, request: http::Request<Vec<u8>>) -> kube::Result<Vec<T>> {
        let text = self.client.request_text(request).await?;
        let list: MetricList<T> =
            kube_api_values::json::from_slice(text.as_bytes()).map_err(kube::Error::SerdeError)?;
        Ok(list.items)
    }

    /// Fetches the current values of a metric from the API for its source type.
    pub(super) async fn read(&self, metric: &MetricSpec) -> Result<MetricReading, String> {
        if let Some(resource) = &metric.resource {
            return self.resource_metric(&resource.name, None).await;
        }
        if let Some(resource) = &metric.container_resource {
            return self.resource_metric(&resource.name, Some(&resource.container)).await;
        }
        if let Some(pods) = &metric.pods {
            return self.pods_metric(&pods.metric).await;
        }
        if let Some(object) = &metric.object {
            return self.object_metric(&object.described_object, &object.metric).await;
        }
        match &metric.external {
            Some(external) => self.external_metric(&external.metric).await,
            None => Err(format!("unknown metric source type {:?}", metric.type_)),
        }
    }

    async fn resource_metric(
        &self,
        resource: &str,
        container: Option<&str>,
    ) -> Result<MetricReading, String> {
        let failed = |why: &str| format!("unable to get metrics for resource {resource}: {why}");
        // Most providers have only `v1beta1`, and both versions have the same fields.
        let list = match self.pod_metrics("v1beta1").await {
            Err(MetricsFetchError::NotServed) => self.pod_metrics("v1").await,
            result => result,
        };
        let list = list.map_err(|error| {
            let why = error.into_message("pods.metrics.k8s.io");
            failed(&format!("unable to fetch metrics from resource metrics API: {why}"))
        })?;
        if list.is_empty() {
            return Err(failed("no metrics returned from resource metrics API"));
        }
        let sample = |usage: &PodMetrics| {
            let window =
                usage.window.as_ref().and_then(|window| window.parse().ok()).unwrap_or(DEFAULT_WINDOW);
            Some((
                usage.metadata.name.clone(),
                PodMetricSample {
                    value: usage.resource_usage(resource, container)?,
                    at: usage.timestamp.unwrap_or_default(),
                    window,
                },
            ))
        };
        Ok(MetricReading::Pods(list.iter().filter_map(sample).collect()))
    }

    async fn pod_metrics(&self, version: &str) -> Result<Vec<PodMetrics>, MetricsFetchError> {
        let path = format!("/apis/metrics.k8s.io/{version}/namespaces/{}/pods", self.namespace);
        let request = Request::new(path).list(&ListParams::default().labels(&self.target.selector));
        let request = request.map_err(|error| MetricsFetchError::Other(error.to_string()))?;
        self.list(request).await.map_err(MetricsFetchError::from_kube_error)
    }

    async fn list_values(&self, path: &str, query: &str) -> Result<Vec<MetricValue>, MetricsFetchError> {
        let uri = if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") };
        let request = http::Request::get(uri)
            .body(Vec::new())
            .map_err(|error| MetricsFetchError::Other(error.to_string()))?;
        self.list(request).await.map_err(MetricsFetchError::from_kube_error)
    }

    /// Fetches values from `custom.metrics.k8s.io`, using the newest version that is served.
    async fn custom_metric_values(&self, subpath: &str, query: &str) -> Result<Vec<MetricValue>, String> {
        for version in ["v1beta2", "v1beta1"] {
            let path =
                format!("/apis/custom.metrics.k8s.io/{version}/namespaces/{}/{subpath}", self.namespace);
            let why = match self.list_values(&path, query).await {
                Ok(values) if values.is_empty() => {
                    return Err("no metrics returned from custom metrics API".into());
                }
                Ok(values) => return Ok(values),
                Err(MetricsFetchError::NotServed) => continue,
                Err(why) => why.into_message("pods.custom.metrics.k8s.io"),
            };
            return Err(format!("unable to fetch metrics from custom metrics API: {why}"));
        }
        let why = "no custom metrics API (custom.metrics.k8s.io) registered";
        Err(format!("unable to fetch metrics from custom metrics API: {why}"))
    }

    async fn pods_metric(&self, metric: &MetricIdentifier) -> Result<MetricReading, String> {
        let subpath = format!("pods/*/{}", url::escape(&metric.name));
        let query = selector_query(Some(&self.target.selector), metric)?;
        let values = self
            .custom_metric_values(&subpath, &query)
            .await
            .map_err(|why| format!("unable to get metric {}: {why}", metric.name))?;
        let sample = |value: &MetricValue| {
            let window = value.window_seconds.map_or(DEFAULT_WINDOW, SignedDuration::from_secs);
            let sample = PodMetricSample {
                value: parse_milli(&value.value)?,
                at: value.timestamp.unwrap_or_default(),
                window,
            };
            Some((value.described_object.as_ref()?.name.clone(), sample))
        };
        Ok(MetricReading::Pods(values.iter().filter_map(sample).collect()))
    }

    async fn object_metric(
        &self,
        object: &CrossVersionObjectReference,
        metric: &MetricIdentifier,
    ) -> Result<MetricReading, String> {
        let subpath = format!("{}/{}", self.object_path(object).await, url::escape(&metric.name));
        let values =
            self.custom_metric_values(&subpath, &selector_query(None, metric)?).await.map_err(|why| {
                format!(
                    "unable to get metric {}: {} on {} {}/{why}",
                    metric.name, object.kind, self.namespace, object.name
                )
            })?;
        match &values[..] {
            [_] => Ok(total(&values)),
            _ => Err(format!("the custom metrics API returned {} values for one object", values.len())),
        }
    }

    /// Returns the path of an object's metrics within the namespace.
    async fn object_path(&self, object: &CrossVersionObjectReference) -> String {
        let api_version = object.api_version.as_deref().unwrap_or_default();
        let group = api_version.split_once('/').map(|(group, _)| group);
        if group.is_none() && object.kind == "Namespace" {
            return "metrics".into();
        }

        let guess = |_| ApiResource::from_gvk(&GroupVersionKind::gvk("", "", &object.kind));
        let discovered = self.scales.resolve_kind(api_version, &object.kind).await;
        let plural = discovered.map_or_else(guess, |kind| kind.resource).plural;
        let suffix = group.map(|group| format!(".{group}")).unwrap_or_default();
        format!("{plural}{suffix}/{}", url::escape(&object.name))
    }

    async fn external_metric(&self, metric: &MetricIdentifier) -> Result<MetricReading, String> {
        let path = format!(
            "/apis/external.metrics.k8s.io/v1beta1/namespaces/{}/{}",
            self.namespace,
            url::escape(&metric.name)
        );
        // The external metrics API takes the metric's selector as `labelSelector`.
        let labels = selector_query(None, metric)?.replace("metricLabelSelector", "labelSelector");
        let failed =
            |why: &str| format!("unable to get external metric {}/{}: {why}", self.namespace, metric.name);
        let values = self.list_values(&path, &labels).await.map_err(|why| {
            let why = why.into_message(&format!("{}.external.metrics.k8s.io", metric.name));
            failed(&format!("unable to fetch metrics from external metrics API: {why}"))
        })?;
        if values.is_empty() {
            return Err(failed("no metrics returned from external metrics API"));
        }
        Ok(total(&values))
    }
}

fn total(values: &[MetricValue]) -> MetricReading {
    MetricReading::Total(
        values.iter().filter_map(|value| parse_milli(&value.value)).fold(0, i64::saturating_add),
    )
}
