//! Metrics in Prometheus' text format.

use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;

/// The content type of [`metrics_text`].
pub const METRICS_CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A `/metrics` page as Kubernetes' components serve it. The registry's own encoder writes OpenMetrics, which Go's text parser reads
/// without the types of counters, or not at all.
pub fn metrics_text(registry: &Registry) -> String {
    let mut open = String::new();
    // Writing to a String does not fail.
    let _ = encode(&mut open, registry);
    from_open_metrics(&open)
}

/// Only descriptors differ: the text format names a family as its samples are named, and has fewer types.
fn from_open_metrics(open: &str) -> String {
    let (mut text, mut help) = (String::with_capacity(open.len()), "");
    for line in open.lines() {
        let descriptor = |prefix: &str| line.strip_prefix(prefix)?.split_once(' ');
        if let Some((_, said)) = descriptor("# HELP ") {
            help = said;
        } else if let Some((name, kind)) = descriptor("# TYPE ") {
            let (suffix, kind) = match kind {
                "counter" => ("_total", kind),
                "gauge" | "histogram" | "summary" => ("", kind),
                "info" => ("_info", "gauge"),
                _ => ("", "untyped"),
            };
            let help = std::mem::take(&mut help).replace('\\', "\\\\");
            text.extend(["# HELP ", name, suffix, " ", &help, "\n# TYPE ", name, suffix, " ", kind, "\n"]);
        } else {
            text.extend([line, "\n"]);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    #[test]
    fn families_are_named_as_their_samples() {
        let open = "# HELP a As.\n# TYPE a counter\na_total 1\n# HELP b Bs.\n# TYPE b unknown\nb{c=\"d\"} 2\n# EOF\n";
        let text = "# HELP a_total As.\n# TYPE a_total counter\na_total 1\n# HELP b Bs.\n# TYPE b untyped\nb{c=\"d\"} 2\n# EOF\n";
        assert_eq!(super::from_open_metrics(open), text);
    }
}
