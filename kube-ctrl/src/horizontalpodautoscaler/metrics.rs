//! Metrics as the aggregated groups serve them.

use super::Target;
use super::missing::Unread;
use super::quantity::milli;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::autoscaling::v2::{CrossVersionObjectReference, MetricIdentifier, MetricSpec};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::Client;
use kube::api::{ListParams, Request};
use kube::core::Selector;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

/// The time that a measurement covers, where it does not say so.
const WINDOW: SignedDuration = SignedDuration::from_mins(1);

/// What a pod was measured to use, in thousandths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sample {
    pub(super) value: i64,
    pub(super) at: Timestamp,
    pub(super) window: SignedDuration,
}

/// What was measured.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Reading {
    /// Each pod for itself.
    Pods(BTreeMap<String, Sample>),
    /// One value for all, in thousandths.
    Total(i64),
}

/// Where an autoscaler's metrics come from.
pub(super) struct Source<'a> {
    pub(super) client: Client,
    pub(super) namespace: &'a str,
    pub(super) target: &'a Target,
}

#[derive(Deserialize)]
struct List<T> {
    #[serde(default = "Vec::new")]
    items: Vec<T>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Usage {
    metadata: Named,
    timestamp: Timestamp,
    window: Option<String>,
    #[serde(default)]
    containers: Vec<ContainerUsage>,
}

#[derive(Deserialize)]
struct Named {
    name: String,
}

#[derive(Deserialize)]
struct ContainerUsage {
    name: String,
    #[serde(default)]
    usage: BTreeMap<String, Quantity>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Value {
    described_object: Option<Named>,
    timestamp: Timestamp,
    #[serde(alias = "window")]
    window_seconds: Option<i64>,
    value: Quantity,
}

impl Usage {
    /// What one container uses of a resource, or all of them together; none if that is not known of each.
    fn of(&self, resource: &str, container: Option<&str>) -> Option<i64> {
        let mut wanted =
            self.containers.iter().filter(|usage| container.is_none_or(|name| name == usage.name));
        let values: Option<Vec<i64>> =
            wanted.by_ref().map(|usage| milli(usage.usage.get(resource)?)).collect();
        values.filter(|values| !values.is_empty()).map(|values| values.iter().sum())
    }
}

/// A word as it may stand in a query.
fn escaped(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte);
    text.bytes()
        .map(|byte| if plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}

/// The objects' labels, and those of the metric.
fn query(objects: Option<&str>, metric: &MetricIdentifier) -> String {
    let labels = metric.selector.clone().and_then(|selector| Selector::try_from(selector).ok());
    let labels = labels.map(|labels| labels.to_string()).filter(|labels| !labels.is_empty());
    let pairs = [("labelSelector", objects.map(str::to_owned)), ("metricLabelSelector", labels)];
    let pairs = pairs.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", escaped(&value?))));
    pairs.collect::<Vec<_>>().join("&")
}

impl Source<'_> {
    async fn list<T: DeserializeOwned>(&self, request: http::Request<Vec<u8>>) -> kube::Result<List<T>> {
        let text = self.client.request_text(request).await?;
        kube_api_compat::json::from_slice(text.as_bytes()).map_err(kube::Error::SerdeError)
    }

    /// Reads what a metric says now.
    pub(super) async fn read(&self, metric: &MetricSpec) -> Result<Reading, String> {
        if let Some(resource) = &metric.resource {
            return self.usage(&resource.name, None).await;
        }
        if let Some(resource) = &metric.container_resource {
            return self.usage(&resource.name, Some(&resource.container)).await;
        }
        if let Some(pods) = &metric.pods {
            return self.of_pods(&pods.metric).await;
        }
        if let Some(object) = &metric.object {
            return self.of_object(&object.described_object, &object.metric).await;
        }
        match &metric.external {
            Some(external) => self.external(&external.metric).await,
            None => Err(format!("unknown metric source type {:?}", metric.type_)),
        }
    }

    async fn usage(&self, resource: &str, container: Option<&str>) -> Result<Reading, String> {
        let path = format!("/apis/metrics.k8s.io/v1beta1/namespaces/{}/pods", self.namespace);
        let params = ListParams::default().labels(&self.target.selector);
        let request = Request::new(path).list(&params).map_err(|error| error.to_string())?;
        let failed = |why: &str| format!("unable to get metrics for resource {resource}: {why}");
        let list = self.list::<Usage>(request).await;
        let list = list.map_err(|error| {
            let why = Unread::of(error).of_resource("pods.metrics.k8s.io");
            failed(&format!("unable to fetch metrics from resource metrics API: {why}"))
        })?;
        if list.items.is_empty() {
            return Err(failed("no metrics returned from resource metrics API"));
        }
        let sample = |usage: &Usage| {
            let window = usage.window.as_ref().and_then(|window| window.parse().ok()).unwrap_or(WINDOW);
            Some((
                usage.metadata.name.clone(),
                Sample { value: usage.of(resource, container)?, at: usage.timestamp, window },
            ))
        };
        Ok(Reading::Pods(list.items.iter().filter_map(sample).collect()))
    }

    async fn values(&self, path: &str, query: &str) -> Result<Vec<Value>, Unread> {
        let uri = if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") };
        let request =
            http::Request::get(uri).body(Vec::new()).map_err(|error| Unread::Said(error.to_string()))?;
        Ok(self.list::<Value>(request).await.map_err(Unread::of)?.items)
    }

    /// Values of the group for metrics of one's own, in the newest version that is served.
    async fn custom(&self, place: &str, query: &str) -> Result<Vec<Value>, String> {
        for version in ["v1beta2", "v1beta1"] {
            let path = format!("/apis/custom.metrics.k8s.io/{version}/namespaces/{}/{place}", self.namespace);
            let why = match self.values(&path, query).await {
                Ok(values) if values.is_empty() => {
                    return Err("no metrics returned from custom metrics API".into());
                }
                Ok(values) => return Ok(values),
                Err(Unread::Unknown) => continue,
                Err(why) => why.of_resource("pods.custom.metrics.k8s.io"),
            };
            return Err(format!("unable to fetch metrics from custom metrics API: {why}"));
        }
        let why = "no custom metrics API (custom.metrics.k8s.io) registered";
        Err(format!("unable to fetch metrics from custom metrics API: {why}"))
    }

    async fn of_pods(&self, metric: &MetricIdentifier) -> Result<Reading, String> {
        let (place, query) = (format!("pods/*/{}", metric.name), query(Some(&self.target.selector), metric));
        let values = self
            .custom(&place, &query)
            .await
            .map_err(|why| format!("unable to get metric {}: {why}", metric.name))?;
        let sample = |value: &Value| {
            let window = value.window_seconds.map_or(WINDOW, SignedDuration::from_secs);
            let sample = Sample { value: milli(&value.value)?, at: value.timestamp, window };
            Some((value.described_object.as_ref()?.name.clone(), sample))
        };
        Ok(Reading::Pods(values.iter().filter_map(sample).collect()))
    }

    async fn of_object(
        &self,
        of: &CrossVersionObjectReference,
        metric: &MetricIdentifier,
    ) -> Result<Reading, String> {
        let group =
            of.api_version.as_deref().and_then(|version| version.split_once('/')).map(|(group, _)| group);
        // What metrics are served under is the plural, which this guesses as servers of metrics do.
        let plural =
            kube::core::ApiResource::from_gvk(&kube::core::GroupVersionKind::gvk("", "", &of.kind)).plural;
        let resource = group.map_or_else(|| plural.clone(), |group| format!("{plural}.{group}"));
        let place = format!("{resource}/{}/{}", of.name, metric.name);
        let values = self.custom(&place, &query(None, metric)).await.map_err(|why| {
            format!(
                "unable to get metric {}: {} on {} {}/{why}",
                metric.name, of.kind, self.namespace, of.name
            )
        })?;
        Ok(Reading::Total(values.iter().filter_map(|value| milli(&value.value)).sum()))
    }

    async fn external(&self, metric: &MetricIdentifier) -> Result<Reading, String> {
        let path =
            format!("/apis/external.metrics.k8s.io/v1beta1/namespaces/{}/{}", self.namespace, metric.name);
        // Here the metric's labels are the only ones, and go by the other name.
        let labels = query(None, metric).replace("metricLabelSelector", "labelSelector");
        let failed =
            |why: &str| format!("unable to get external metric {}/{}: {why}", self.namespace, metric.name);
        let values = self.values(&path, &labels).await.map_err(|why| {
            let why = why.of_resource(&format!("{}.external.metrics.k8s.io", metric.name));
            failed(&format!("unable to fetch metrics from external metrics API: {why}"))
        })?;
        if values.is_empty() {
            return Err(failed("no metrics returned from external metrics API"));
        }
        let sum = values.iter().filter_map(|value| milli(&value.value)).fold(0, i64::saturating_add);
        Ok(Reading::Total(sum))
    }
}
