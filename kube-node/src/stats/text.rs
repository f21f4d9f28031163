//! The Prometheus text format (version 0.0.4).

use std::fmt::{Display, Write};

use jiff::Timestamp;

/// The type of this text.
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Counter,
    Gauge,
    Histogram,
}

/// A text that grows. Writing to one does not fail.
#[derive(Debug, Default)]
pub(crate) struct Text(String);

impl Text {
    /// Begins a metric. What is said about it starts with its stability, as upstream's does.
    pub(crate) fn metric(&mut self, name: &str, kind: Kind, help: &str) {
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        };
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    /// A value of a metric, with the time of its measurement where it has one.
    pub(crate) fn value(
        &mut self,
        name: &str,
        labels: &[(&str, &str)],
        value: impl Display,
        at: Option<Timestamp>,
    ) {
        self.0.push_str(name);
        for (n, (label, text)) in labels.iter().enumerate() {
            let _ = write!(self.0, "{}{label}=\"{}\"", if n == 0 { '{' } else { ',' }, escaped(text));
        }
        let _ = write!(self.0, "{}{value}", if labels.is_empty() { " " } else { "} " });
        if let Some(at) = at {
            let _ = write!(self.0, " {}", at.as_millisecond());
        }
        self.0.push('\n');
    }

    pub(crate) fn finish(self) -> String {
        self.0
    }
}

fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

/// Nanoseconds as seconds, to the last digit.
pub(crate) fn seconds(nanos: u64) -> String {
    format!("{}.{:09}", nanos / 1_000_000_000, nanos % 1_000_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_labels_and_a_time() {
        let mut text = Text::default();
        text.metric("a_total", Kind::Counter, "[STABLE] So many");
        text.value("a_total", &[], 7, None);
        let at = Some(Timestamp::from_millisecond(1500).unwrap());
        text.value("a_total", &[("b", "c"), ("d", "\\\"\n")], seconds(1_020_000_000), at);
        let expected = "# HELP a_total [STABLE] So many\n# TYPE a_total counter\na_total 7\n\
            a_total{b=\"c\",d=\"\\\\\\\"\\n\"} 1.020000000 1500\n";
        assert_eq!(text.finish(), expected);
    }
}
