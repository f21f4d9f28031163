//! Parses a kubelet's `/metrics/resource` response, in the Prometheus text format.

use std::collections::{BTreeMap, HashMap};

/// A pod's namespace and name.
pub(crate) type PodKey = (String, String);

/// One sample of a node's or container's CPU and memory usage. Times are milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct MetricsPoint {
    /// The start time, or 0 if unknown.
    pub(crate) start: i64,
    pub(crate) at: i64,
    /// The cumulative CPU time since the start, in nanoseconds.
    pub(crate) cpu_nanos: u64,
    pub(crate) memory: u64,
}

/// The samples from one scrape of a kubelet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MetricsBatch {
    pub(crate) node: Option<MetricsPoint>,
    pub(crate) pods: HashMap<PodKey, BTreeMap<String, MetricsPoint>>,
}

impl MetricsPoint {
    fn is_complete(&self) -> bool {
        self.at > 0 && self.cpu_nanos > 0 && self.memory > 0
    }

    /// Takes over a sample, whose name is `metric` after its prefix.
    fn set(&mut self, metric: &str, sample: &PrometheusSample<'_>) {
        match metric {
            "cpu_usage_seconds_total" => {
                self.cpu_nanos = (sample.value * 1e9).round() as u64;
                self.at = sample.at.unwrap_or(0);
            }
            "memory_working_set_bytes" => self.memory = sample.value as u64,
            "start_time_seconds" => self.start = (sample.value * 1e3).round() as i64,
            _ => {}
        }
    }
}

/// Parses the node and container samples and ignores other metrics. A pod is dropped if any of its containers
/// has an incomplete sample.
pub(crate) fn parse(text: &str) -> MetricsBatch {
    let mut node = MetricsPoint::default();
    let mut pods: HashMap<PodKey, BTreeMap<String, MetricsPoint>> = HashMap::new();
    for sample in text.lines().filter_map(parse_sample) {
        if let Some(metric) = sample.name.strip_prefix("node_") {
            node.set(metric, &sample);
        } else if let Some(metric) = sample.name.strip_prefix("container_")
            && let Some(container) = sample.label("container")
            && let Some(pod) = sample.label("pod")
            && let Some(namespace) = sample.label("namespace")
        {
            let containers = pods.entry((namespace, pod)).or_default();
            containers.entry(container).or_default().set(metric, &sample);
        }
    }

    pods.retain(|_, containers| containers.values().all(MetricsPoint::is_complete));
    let node = if node.is_complete() { Some(node) } else { None };
    MetricsBatch { node, pods }
}

struct PrometheusSample<'a> {
    name: &'a str,
    labels: Vec<(&'a str, String)>,
    value: f64,
    /// Milliseconds since the Unix epoch.
    at: Option<i64>,
}

impl PrometheusSample<'_> {
    fn label(&self, name: &str) -> Option<String> {
        self.labels.iter().find(|(label, _)| *label == name).map(|(_, text)| text.clone())
    }
}

/// Parses a line of the form `NAME{LABEL="TEXT",…} VALUE TIME`, where the labels and the time are optional.
fn parse_sample(line: &str) -> Option<PrometheusSample<'_>> {
    let (name, rest) = line.split_at(line.find(['{', ' '])?);
    if name.is_empty() || name.starts_with('#') {
        return None;
    }

    let (labels, rest) = match rest.strip_prefix('{') {
        Some(rest) => parse_labels(rest)?,
        None => (Vec::new(), rest),
    };
    let mut fields = rest.split_whitespace();
    let value = fields.next()?.parse().ok()?;
    let at = fields.next().and_then(|at| at.parse().ok());
    Some(PrometheusSample { name, labels, value, at })
}

/// Parses labels up to the closing brace, and returns them with the rest of the line.
fn parse_labels(mut rest: &str) -> Option<(Vec<(&str, String)>, &str)> {
    let mut labels = Vec::new();
    loop {
        rest = rest.trim_start_matches([',', ' ']);
        if let Some(rest) = rest.strip_prefix('}') {
            return Some((labels, rest));
        }
        let (label, quoted) = rest.split_once("=\"")?;
        let mut text = String::new();
        let mut chars = quoted.char_indices();
        rest = loop {
            match chars.next()? {
                (end, '"') => break quoted.get(end + 1..)?,
                (_, '\\') => {
                    let (_, escaped) = chars.next()?;
                    text.push(if escaped == 'n' { '\n' } else { escaped });
                }
                (_, other) => text.push(other),
            }
        };
        labels.push((label, text));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#"# HELP node_cpu_usage_seconds_total [STABLE] Cumulative cpu time
# TYPE node_cpu_usage_seconds_total counter
node_cpu_usage_seconds_total 357.35491 1633253809720
node_memory_working_set_bytes 1.616273408e+09 1633253809720
container_cpu_usage_seconds_total{container="a",namespace="shop",pod="web"} 4.710169 1633253812125
container_memory_working_set_bytes{container="a",namespace="shop",pod="web"} 1.253376e+07 1633253812125
container_start_time_seconds{container="a",namespace="shop",pod="web"} 1.63325375473e+09
container_start_time_seconds{container="b",pod="half",namespace="shop"} 1.6e+09 1633253812125
container_other{container="a",namespace="shop",pod="web"} 7
pod_cpu_usage_seconds_total{namespace="shop",pod="web"} 4.7 1633253812125
scrape_error 0
"#;

    #[test]
    fn upstream_kubelet_metrics_are_parsed() {
        let batch = parse(TEXT);
        let node = MetricsPoint { start: 0, at: 1633253809720, cpu_nanos: 357354910000, memory: 1616273408 };
        assert_eq!(batch.node, Some(node));
        let web =
            MetricsPoint { start: 1633253754730, at: 1633253812125, cpu_nanos: 4710169000, memory: 12533760 };
        let pods = HashMap::from([(("shop".into(), "web".into()), BTreeMap::from([("a".into(), web)]))]);
        assert_eq!(batch.pods, pods, "one that is half known is not");
    }

    #[test]
    fn label_values_may_contain_escapes_and_delimiters() {
        let PrometheusSample { name, labels, value, at } =
            parse_sample(r#"m{a="x,} \"y\"\\\n", b=""} 1 2"#).unwrap();
        assert_eq!((name, value, at), ("m", 1.0, Some(2)));
        assert_eq!(labels, [("a", "x,} \"y\"\\\n".to_owned()), ("b", String::new())]);
    }

    #[test]
    fn malformed_metrics_yield_empty_batch() {
        for text in [
            "",
            "\n",
            "#",
            "{",
            "node_cpu_usage_seconds_total",
            "m{a=\"b",
            "m{a} 1",
            "m x",
            "<html>no</html>",
        ] {
            assert_eq!(parse(text), MetricsBatch::default(), "{text}");
        }
        assert_eq!(
            parse("node_cpu_usage_seconds_total NaN 5\nnode_memory_working_set_bytes -1 5"),
            MetricsBatch::default()
        );
    }
}
