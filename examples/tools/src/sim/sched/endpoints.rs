//! Compares the HTTPS endpoints of both schedulers.

use std::collections::{BTreeMap, BTreeSet};

use kube_cluster::Failure;

use super::harness::SchedulerHarness;

/// The paths whose responses are compared verbatim.
const PATHS: &[&str] = &["/healthz", "/livez", "/readyz", "/configz", "/statusz", "/flagz"];

/// The name prefixes of the compared metrics.
const METRIC_PREFIXES: &[&str] = &["scheduler_", "leader_election_"];

/// The type and label names of each metric family.
type MetricFamilies = BTreeMap<String, (String, BTreeSet<String>)>;

/// Returns the differences between both schedulers' HTTPS responses, after they have scheduled the same pods.
pub(super) async fn differences(
    peer: &SchedulerHarness,
    ours: &SchedulerHarness,
) -> Result<Vec<String>, Failure> {
    let mut found = Vec::new();
    for path in PATHS {
        let peer = peer.http_get(path).await?;
        let ours = ours.http_get(path).await?;
        if peer != ours {
            found.push(format!("{path}\n    peer {peer:?}\n    ours {ours:?}"));
        }
    }
    let peer = families(&peer.http_get("/metrics").await?.1);
    let ours = families(&ours.http_get("/metrics").await?.1);
    let names: BTreeSet<_> = peer.keys().chain(ours.keys()).collect();
    for name in names.into_iter().filter(|name| peer.get(*name) != ours.get(*name)) {
        found.push(format!("/metrics {name}: peer {:?}, ours {:?}", peer.get(name), ours.get(name)));
    }
    Ok(found)
}

/// Parses the metric families from Prometheus text or OpenMetrics, which omits a counter's `_total` in its
/// `TYPE` line.
fn families(text: &str) -> MetricFamilies {
    let mut found = MetricFamilies::new();
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let types: BTreeMap<_, _> = types.map(|(name, kind)| (name.trim_end_matches("_total"), kind)).collect();
    // Skips metrics of the Go runtime and the API server libraries.
    let is_scheduler_metric = |line: &&str| METRIC_PREFIXES.iter().any(|prefix| line.starts_with(prefix));
    for line in text.lines().filter(is_scheduler_metric) {
        let end = line.find(['{', ' ']).unwrap_or(line.len());
        let (sample, rest) = line.split_at(end);
        let name = ["_bucket", "_sum", "_count", "_total", ""]
            .iter()
            .filter_map(|suffix| sample.strip_suffix(suffix));
        let Some((name, kind)) = name.filter_map(|name| Some((name, types.get(name)?))).next() else {
            continue;
        };
        let (_, labels) =
            found.entry(name.to_owned()).or_insert_with(|| ((*kind).to_owned(), BTreeSet::new()));
        let list = rest.strip_prefix('{').and_then(|rest| Some(rest.rsplit_once('}')?.0)).unwrap_or_default();
        labels.extend(list.split("\",").filter_map(|label| Some(label.split_once('=')?.0.to_owned())));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prometheus_text_and_openmetrics_parse_alike() {
        let plain = "# HELP scheduler_a_total As.\n# TYPE scheduler_a_total counter\nscheduler_a_total{b=\"x\",c=\"y,z\"} 1\n# TYPE scheduler_h histogram\nscheduler_h_bucket{le=\"1\"} 0\nscheduler_h_sum 0\n";
        let open = "# TYPE scheduler_a counter\nscheduler_a_total{b=\"x\",c=\"y,z\"} 1\n# TYPE scheduler_h histogram\nscheduler_h_bucket{le=\"1.0\"} 0\nscheduler_h_sum 0\n# EOF\n";
        assert_eq!(families(plain), families(open));
        assert_eq!(families(plain)["scheduler_a"].1, ["b", "c"].map(str::to_owned).into());
    }
}
