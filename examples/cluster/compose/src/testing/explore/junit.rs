//! Formats a report as JUnit XML.

use super::{Finding, Report};

impl Report {
    /// Returns the report as a JUnit XML test suite. Each run that passed and each finding is a test case, and
    /// an unconfirmed failure or an unreached perturbation is a skipped one.
    pub fn junit(&self, suite: &str) -> String {
        let mut cases = Vec::new();
        for finding in &self.findings {
            cases.push(test_case(suite, &finding.replay(), &failure(finding)));
        }
        for name in &self.details.unconfirmed {
            cases.push(test_case(suite, name, "<skipped message=\"not confirmed\"/>"));
        }
        for perturbation in &self.details.unreached {
            cases.push(test_case(suite, &perturbation.to_string(), "<skipped message=\"not reached\"/>"));
        }
        for name in &self.details.passed {
            cases.push(test_case(suite, name, ""));
        }

        format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
             <testsuite name=\"{}\" tests=\"{}\" failures=\"{}\" skipped=\"{}\">\n{}</testsuite>\n",
            escape(suite),
            cases.len(),
            self.findings.len(),
            self.details.unconfirmed.len() + self.details.unreached.len(),
            cases.concat()
        )
    }
}

/// Formats a `testcase` element. `body` is XML, and is not escaped.
fn test_case(suite: &str, name: &str, body: &str) -> String {
    format!("  <testcase classname=\"{}\" name=\"{}\">{body}</testcase>\n", escape(suite), escape(name))
}

fn failure(finding: &Finding) -> String {
    let text = escape(&finding.to_string());
    let message = text.lines().next().unwrap_or_default();
    let output = escape(finding.output());
    format!("<failure message=\"{message}\">{text}</failure><system-out>{output}</system-out>")
}

/// Escapes markup, and drops the characters that XML forbids, such as those of terminal colours.
fn escape(text: &str) -> String {
    let text = text.replace(is_forbidden, "");
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

fn is_forbidden(c: char) -> bool {
    (c < ' ' && c != '\n' && c != '\t') || c == '\u{fffe}' || c == '\u{ffff}'
}
