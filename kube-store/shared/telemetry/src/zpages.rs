//! The `/statusz` and `/flagz` pages that every Kubernetes component serves. The caller authorizes the request.
//!
//! A page is plain text for people, unless the `Accept` header names its kind, as in
//! `application/json;g=config.k8s.io;v=v1beta1;as=Statusz`.

mod flags;
#[cfg(test)]
mod tests;

use jiff::Timestamp;
use serde_json::{Value, json};

pub use flags::Flags;

const GROUP: &str = "config.k8s.io";
const VERSION: &str = "v1beta1";
const DEPRECATED_VERSION: &str = "v1alpha1";
const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";
const YAML: &str = "application/yaml";

/// One of the two pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ZPage {
    /// The version and uptime.
    Statusz,
    /// The command-line flags.
    Flagz,
}

/// The facts about a component that its pages show.
#[derive(Debug, Clone)]
pub struct ZPages {
    /// The component's name, such as `kube-scheduler`.
    pub component: &'static str,
    /// The start of the process.
    pub started: Timestamp,
    /// The Kubernetes version, such as `v1.37.0`.
    pub version: String,
    /// The component's other debugging endpoints.
    pub paths: &'static [&'static str],
    /// The flags that `/flagz` lists.
    pub flags: Flags,
}

/// A rendered page, or the `Status` of a failed content negotiation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZPageResponse {
    /// The HTTP status code.
    pub code: u16,
    /// The response headers, with names in lower case.
    pub headers: Vec<(&'static str, &'static str)>,
    /// The page or the `Status`.
    pub body: String,
}

#[derive(Debug, Clone, Copy)]
enum Representation {
    Text,
    Structured { media_type: &'static str, version: &'static str },
}

impl ZPage {
    /// Returns the page at a URL path.
    pub fn at(path: &str) -> Option<Self> {
        [Self::Statusz, Self::Flagz].into_iter().find(|page| page.path() == path)
    }

    /// Returns the page that a feature gate controls.
    pub fn of_gate(gate: &str) -> Option<Self> {
        [Self::Statusz, Self::Flagz]
            .into_iter()
            .find(|page| gate.strip_prefix("Component") == Some(page.kind()))
    }

    fn path(self) -> &'static str {
        match self {
            Self::Statusz => "/statusz",
            Self::Flagz => "/flagz",
        }
    }

    fn kind(self) -> &'static str {
        match self {
            Self::Statusz => "Statusz",
            Self::Flagz => "Flagz",
        }
    }

    /// Selects the most preferred representation in an `Accept` header.
    fn negotiate(self, accept: &str) -> Option<Representation> {
        if accept.trim().is_empty() {
            return Some(Representation::Text);
        }

        // The highest quality comes first. Among equal ones, a concrete type precedes a wildcard.
        let mut ranges: Vec<&str> = accept.split(',').collect();
        ranges.sort_by(|a, b| quality(b).total_cmp(&quality(a)).then(a.contains('*').cmp(&b.contains('*'))));
        ranges.into_iter().find_map(|range| self.representation(range))
    }

    /// Returns the representation that one media range asks for, if this page has it.
    fn representation(self, range: &str) -> Option<Representation> {
        let requested_type = range.split(';').next()?.trim();

        // A range that names no kind can only get the text form.
        let Some(kind) = parameter(range, "as") else {
            let accepts_text = matches!(requested_type, "text/plain" | "text/*" | "*/*");
            return accepts_text.then_some(Representation::Text);
        };

        if parameter(range, "g") != Some(GROUP) || kind != self.kind() {
            return None;
        }
        let media_type = match requested_type {
            JSON | "application/*" | "*/*" => JSON,
            YAML => YAML,
            _ => return None,
        };
        let version = match parameter(range, "v")? {
            VERSION => VERSION,
            DEPRECATED_VERSION => DEPRECATED_VERSION,
            _ => return None,
        };
        Some(Representation::Structured { media_type, version })
    }
}

impl ZPages {
    /// Renders a page for a request with this `Accept` header. Returns `None` if the component's `--feature-gates`
    /// disable the page.
    pub fn render(&self, page: ZPage, accept: &str, now: Timestamp) -> Option<ZPageResponse> {
        if self.flags.disabled_gates().any(|gate| ZPage::of_gate(gate) == Some(page)) {
            return None;
        }
        Some(match page.negotiate(accept) {
            None => not_acceptable(),
            Some(Representation::Text) => ZPageResponse::new(200, TEXT, self.text(page, now)),
            Some(Representation::Structured { media_type, version }) => {
                let object = self.object(page, version, now);
                let body = if media_type == YAML { to_yaml(&object) } else { object.to_string() };
                let mut response = ZPageResponse::new(200, media_type, body);
                if version == DEPRECATED_VERSION {
                    let warning =
                        r#"299 - "config.k8s.io/v1alpha1 is deprecated; use config.k8s.io/v1beta1""#;
                    response.headers.push(("warning", warning));
                }
                response
            }
        })
    }

    fn text(&self, page: ZPage, now: Timestamp) -> String {
        let lines: String = match page {
            ZPage::Flagz => self.flags.0.iter().map(|(name, value)| format!("{name}={value}\n")).collect(),
            ZPage::Statusz => {
                let uptime = self.uptime_seconds(now);
                format!(
                    "Started: {started}\n\
                     Up: {hours} hr {minutes:02} min {seconds:02} sec\n\
                     Go version: none\n\
                     Binary version: {binary}\n\
                     Emulation version: {emulation}\n\
                     Paths: {paths}\n",
                    started = self.started.strftime("%a %b %e %H:%M:%S UTC %Y"),
                    hours = uptime / 3600,
                    minutes = uptime / 60 % 60,
                    seconds = uptime % 60,
                    binary = self.binary_version(),
                    emulation = self.emulation_version(),
                    paths = self.paths.join(" "),
                )
            }
        };
        let warning = "Warning: This endpoint is not meant to be machine parseable, has no formatting compatibility \
            guarantees and is for debugging purposes only.";
        format!("\n{} {}\n{warning}\n\n{lines}", self.component, page.kind().to_lowercase())
    }

    fn object(&self, page: ZPage, version: &str, now: Timestamp) -> Value {
        let mut object = match page {
            ZPage::Flagz => json!({"flags": self.flags.0}),
            ZPage::Statusz => json!({
                "startTime": format!("{:.0}", self.started),
                "uptimeSeconds": self.uptime_seconds(now),
                "goVersion": "none",
                "binaryVersion": self.binary_version(),
                "emulationVersion": self.emulation_version(),
                "paths": self.paths,
            }),
        };
        object["apiVersion"] = format!("{GROUP}/{version}").into();
        object["kind"] = page.kind().into();
        object["metadata"] = json!({"name": self.component});
        object
    }

    fn uptime_seconds(&self, now: Timestamp) -> i64 {
        now.duration_since(self.started).as_secs().max(0)
    }

    /// Returns the full version, such as `1.37.0`.
    fn binary_version(&self) -> &str {
        self.version.trim_start_matches('v')
    }

    /// Returns the major and minor version, such as `1.37`.
    fn emulation_version(&self) -> &str {
        let version = self.binary_version();
        match version.match_indices('.').nth(1) {
            Some((second_dot, _)) => &version[..second_dot],
            None => version,
        }
    }
}

impl ZPageResponse {
    fn new(code: u16, content_type: &'static str, body: String) -> Self {
        Self {
            code,
            headers: vec![("content-type", content_type), ("x-content-type-options", "nosniff")],
            body,
        }
    }
}

fn not_acceptable() -> ZPageResponse {
    let status = json!({
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Failure",
        "reason": "NotAcceptable",
        "code": 406,
        "message": format!("only the following media types are accepted: {JSON}, {YAML}, text/plain"),
    });
    ZPageResponse::new(406, JSON, status.to_string())
}

fn quality(range: &str) -> f32 {
    parameter(range, "q").and_then(|quality| quality.parse().ok()).unwrap_or(1.0)
}

/// Returns a parameter of a media range. An empty value counts as none.
fn parameter<'r>(range: &'r str, name: &str) -> Option<&'r str> {
    let mut parameters = range.split(';').skip(1).filter_map(|parameter| parameter.trim().split_once('='));
    let (_, value) = parameters.find(|(key, _)| *key == name)?;
    if value.is_empty() { None } else { Some(value) }
}

/// Writes an object as YAML. Its values stay JSON, which is YAML's flow style.
fn to_yaml(object: &Value) -> String {
    object.as_object().into_iter().flatten().map(|(key, value)| format!("{key}: {value}\n")).collect()
}
