//! A client for the resource, custom and external metrics APIs.
//!
//! k8s-openapi has no types for these aggregated APIs. The ones here have only the fields that the HPA reads.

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
use super::error::{MetricError, MetricsApi, MetricsApiError};
use super::fetch_error::MetricsFetchError;
use super::quantity::parse_milli;
use crate::workloads::scales::ScaleClient;

/// The sampling window assumed for a metric value that reports none.
const DEFAULT_WINDOW: SignedDuration = SignedDuration::from_mins(1);

/// The values fetched for one metric.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum MetricReading {
    /// One sample per pod, by pod name.
    Pods(BTreeMap<String, PodMetricSample>),
    /// A single value for the whole target, in milli-units.
    Total(i64),
}

/// One pod's metric value in milli-units, with its timestamp and sampling window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PodMetricSample {
    pub(super) value: i64,
    pub(super) at: Timestamp,
    pub(super) window: SignedDuration,
}

/// Fetches the metrics for one HPA's scale target.
pub(super) struct MetricsClient<'a> {
    pub(super) client: Client,
    pub(super) scales: &'a ScaleClient,
    pub(super) namespace: &'a str,
    pub(super) target: &'a ScaleTarget,
}

impl MetricsClient<'_> {
    /// Fetches the current values of a metric from the API for its source type.
    pub(super) async fn read(&self, metric: &MetricSpec) -> Result<MetricReading, MetricError> {
        if let Some(source) = &metric.resource {
            self.resource_metric(&source.name, None).await
        } else if let Some(source) = &metric.container_resource {
            self.resource_metric(&source.name, Some(&source.container)).await
        } else if let Some(source) = &metric.pods {
            self.pods_metric(&source.metric).await
        } else if let Some(source) = &metric.object {
            self.object_metric(&source.described_object, &source.metric).await
        } else if let Some(source) = &metric.external {
            self.external_metric(&source.metric).await
        } else {
            Err(MetricError::UnknownSourceType(metric.type_.clone()))
        }
    }

    async fn resource_metric(
        &self,
        resource: &str,
        container: Option<&str>,
    ) -> Result<MetricReading, MetricError> {
        // Most providers have only `v1beta1`, and both versions have the same fields.
        let response = match self.list_pod_metrics("v1beta1").await {
            Err(MetricsFetchError::NotServed { .. }) => self.list_pod_metrics("v1").await,
            response => response,
        };
        let pods = require_values(MetricsApi::Resource, response).map_err(|error| MetricError::Resource {
            resource: resource.to_owned(),
            source: Box::new(error),
        })?;

        let mut samples = BTreeMap::new();
        for pod in pods {
            if let Some(sample) = pod.sample(resource, container) {
                samples.insert(pod.metadata.name, sample);
            }
        }
        Ok(MetricReading::Pods(samples))
    }

    async fn pods_metric(&self, metric: &MetricIdentifier) -> Result<MetricReading, MetricError> {
        let subpath = format!("pods/*/{}", url::escape(&metric.name));
        let mut query = vec![query_parameter("labelSelector", &self.target.selector)];
        if let Some(selector) = metric_selector(metric)? {
            query.push(query_parameter("metricLabelSelector", &selector));
        }

        let values = self
            .list_custom_values(&subpath, &query.join("&"))
            .await
            .map_err(|error| MetricError::Pods { metric: metric.name.clone(), source: Box::new(error) })?;

        let mut samples = BTreeMap::new();
        for value in values {
            if let Some(sample) = value.sample()
                && let Some(pod) = value.described_object
            {
                samples.insert(pod.name, sample);
            }
        }
        Ok(MetricReading::Pods(samples))
    }

    async fn object_metric(
        &self,
        object: &CrossVersionObjectReference,
        metric: &MetricIdentifier,
    ) -> Result<MetricReading, MetricError> {
        let object_path = self.object_path(object).await;
        let subpath = format!("{object_path}/{}", url::escape(&metric.name));
        let query = metric_selector(metric)?
            .map_or_default(|selector| query_parameter("metricLabelSelector", &selector));

        let values =
            self.list_custom_values(&subpath, &query).await.map_err(|error| MetricError::Object {
                metric: metric.name.clone(),
                kind: object.kind.clone(),
                namespace: self.namespace.to_owned(),
                name: object.name.clone(),
                source: Box::new(error),
            })?;
        if values.len() > 1 {
            return Err(MetricError::SeveralValues(values.len()));
        }
        Ok(total(&values))
    }

    async fn external_metric(&self, metric: &MetricIdentifier) -> Result<MetricReading, MetricError> {
        let path = format!(
            "/apis/external.metrics.k8s.io/v1beta1/namespaces/{}/{}",
            self.namespace,
            url::escape(&metric.name)
        );
        // The external metrics API takes the metric's selector as `labelSelector`.
        let query =
            metric_selector(metric)?.map_or_default(|selector| query_parameter("labelSelector", &selector));

        let resource = format!("{}.external.metrics.k8s.io", metric.name);
        let response = self.list_values(&path, &query, &resource).await;
        let values =
            require_values(MetricsApi::External, response).map_err(|error| MetricError::External {
                namespace: self.namespace.to_owned(),
                metric: metric.name.clone(),
                source: Box::new(error),
            })?;
        Ok(total(&values))
    }

    /// Returns the path of an object's metrics within the namespace.
    async fn object_path(&self, object: &CrossVersionObjectReference) -> String {
        let api_version = object.api_version.as_deref().unwrap_or_default();
        let group = api_version.split_once('/').map(|(group, _version)| group);
        if group.is_none() && object.kind == "Namespace" {
            return "metrics".into();
        }

        let resource = match self.scales.resolve_kind(api_version, &object.kind).await {
            Ok(discovered) => discovered.resource,
            Err(error) => {
                tracing::debug!(
                    kind = object.kind.as_str(),
                    %error,
                    "failed to discover the kind of an object metric, guessing its plural"
                );
                ApiResource::from_gvk(&GroupVersionKind::gvk("", "", &object.kind))
            }
        };

        let name = url::escape(&object.name);
        match group {
            Some(group) => format!("{}.{group}/{name}", resource.plural),
            None => format!("{}/{name}", resource.plural),
        }
    }

    async fn list_pod_metrics(&self, version: &str) -> Result<Vec<PodMetrics>, MetricsFetchError> {
        let path = format!("/apis/metrics.k8s.io/{version}/namespaces/{}/pods", self.namespace);
        let request = Request::new(path).list(&ListParams::default().labels(&self.target.selector))?;
        self.list(request)
            .await
            .map_err(|error| MetricsFetchError::from_kube_error(error, "pods.metrics.k8s.io"))
    }

    /// Fetches at least one value from `custom.metrics.k8s.io`, using the newest version that is served.
    async fn list_custom_values(
        &self,
        subpath: &str,
        query: &str,
    ) -> Result<Vec<MetricValue>, MetricsApiError> {
        for version in ["v1beta2", "v1beta1"] {
            let path =
                format!("/apis/custom.metrics.k8s.io/{version}/namespaces/{}/{subpath}", self.namespace);
            let response = self.list_values(&path, query, "pods.custom.metrics.k8s.io").await;
            if !matches!(response, Err(MetricsFetchError::NotServed { .. })) {
                return require_values(MetricsApi::Custom, response);
            }
        }
        Err(MetricsApiError::CustomApiNotServed)
    }

    /// Fetches the values of a custom or external metric. `resource` names them in errors.
    async fn list_values(
        &self,
        path: &str,
        query: &str,
        resource: &str,
    ) -> Result<Vec<MetricValue>, MetricsFetchError> {
        let uri = if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") };
        let request = http::Request::get(uri).body(Vec::new())?;
        self.list(request).await.map_err(|error| MetricsFetchError::from_kube_error(error, resource))
    }

    async fn list<T: DeserializeOwned>(&self, request: http::Request<Vec<u8>>) -> kube::Result<Vec<T>> {
        let text = self.client.request_text(request).await?;
        let list: MetricList<T> =
            kube_api_values::json::from_slice(text.as_bytes()).map_err(kube::Error::SerdeError)?;
        Ok(list.items)
    }
}

/// Returns the values of a response. An empty list is an error, since it must not be mistaken for zero load.
fn require_values<T>(
    api: MetricsApi,
    response: Result<Vec<T>, MetricsFetchError>,
) -> Result<Vec<T>, MetricsApiError> {
    let values = response.map_err(|source| MetricsApiError::Fetch { api, source })?;
    if values.is_empty() {
        return Err(MetricsApiError::Empty { api });
    }
    Ok(values)
}

/// Formats a metric's label selector. Returns `None` if it has none, or an empty one.
fn metric_selector(metric: &MetricIdentifier) -> Result<Option<String>, MetricError> {
    let Some(selector) = metric.selector.clone() else { return Ok(None) };
    let text = Selector::try_from(selector)
        .map_err(|source| MetricError::InvalidSelector { metric: metric.name.clone(), source })?
        .to_string();
    Ok(if text.is_empty() { None } else { Some(text) })
}

fn query_parameter(name: &str, value: &str) -> String {
    format!("{name}={}", url::escape(value))
}

/// Sums the values that are valid quantities.
fn total(values: &[MetricValue]) -> MetricReading {
    let sum = values.iter().filter_map(|value| parse_milli(&value.value)).fold(0, i64::saturating_add);
    MetricReading::Total(sum)
}

#[derive(Deserialize)]
struct MetricList<T> {
    #[serde(default = "Vec::new")]
    items: Vec<T>,
}

#[derive(Deserialize)]
struct ObjectNameRef {
    #[serde(default)]
    name: String,
}

/// A pod's resource usage, from `metrics.k8s.io`.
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
struct ContainerMetrics {
    name: String,
    #[serde(default)]
    usage: BTreeMap<String, Quantity>,
}

impl PodMetrics {
    /// Returns the resource usage of one container, or the sum over all containers.
    fn sample(&self, resource: &str, container: Option<&str>) -> Option<PodMetricSample> {
        // A partial sum would understate the usage, so the pod has no sample if any container lacks a value.
        let values: Vec<i64> = self
            .containers
            .iter()
            .filter(|metrics| container.is_none_or(|name| name == metrics.name))
            .map(|metrics| metrics.usage.get(resource).and_then(parse_milli))
            .collect::<Option<_>>()?;
        if values.is_empty() {
            return None;
        }

        Some(PodMetricSample {
            value: values.into_iter().fold(0, i64::saturating_add),
            at: self.timestamp.unwrap_or_default(),
            window: self.window.as_ref().and_then(|window| window.parse().ok()).unwrap_or(DEFAULT_WINDOW),
        })
    }
}

/// A value from `custom.metrics.k8s.io` or `external.metrics.k8s.io`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct MetricValue {
    described_object: Option<ObjectNameRef>,
    timestamp: Option<Timestamp>,
    #[serde(alias = "window")]
    window_seconds: Option<i64>,
    value: Quantity,
}

impl MetricValue {
    fn sample(&self) -> Option<PodMetricSample> {
        Some(PodMetricSample {
            value: parse_milli(&self.value)?,
            at: self.timestamp.unwrap_or_default(),
            window: self.window_seconds.map_or(DEFAULT_WINDOW, SignedDuration::from_secs),
        })
    }
}

#[cfg(test)]
mod tests {
    use kube::client::Body;
    use serde_json::json;

    use super::*;
    use crate::runner::Informers;

    #[tokio::test]
    async fn external_metric_selector_is_sent_unchanged_as_label_selector() {
        let service = tower::service_fn(|request: http::Request<Body>| async move {
            let expected = format!("labelSelector={}", url::escape("metricLabelSelector=a"));
            assert_eq!(request.uri().query(), Some(expected.as_str()));

            let body = json!({"items": [{"value": "2"}]}).to_string();
            Ok::<_, !>(http::Response::new(Body::from(body.into_bytes())))
        });
        let target = ScaleTarget {
            resource: ApiResource::from_gvk(&GroupVersionKind::gvk("apps", "v1", "Deployment")),
            uid: "u".to_owned(),
            spec_replicas: 1,
            status_replicas: 1,
            selector: "app=web".to_owned(),
        };
        let scales = ScaleClient::new(&Informers::unresponsive());
        let client = Client::new(service, "default");
        let metrics = MetricsClient { client, scales: &scales, namespace: "default", target: &target };

        let metric = json!({"name": "hits", "selector": {"matchLabels": {"metricLabelSelector": "a"}}});
        let metric: MetricIdentifier = serde_json::from_value(metric).unwrap();
        assert_eq!(metrics.external_metric(&metric).await.unwrap(), MetricReading::Total(2000));
    }
}
