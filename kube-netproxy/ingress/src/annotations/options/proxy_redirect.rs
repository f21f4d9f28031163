//! Rewrites a backend's redirects: `proxy-redirect-from` and `proxy-redirect-to`.

use http::header::{HeaderMap, LOCATION, REFRESH};

use crate::annotations::reader::AnnotationReader;
use crate::annotations::template::{NginxTemplate, TemplateVariables};

#[derive(Debug)]
pub(super) struct ProxyRedirect {
    from: NginxTemplate,
    to: NginxTemplate,
}

/// A [`ProxyRedirect`] with the variables of one request.
pub(super) struct UrlReplacement {
    from: String,
    to: String,
}

impl ProxyRedirect {
    pub(super) fn from_annotations(reader: &mut AnnotationReader<'_>) -> Option<Self> {
        // `default` replaces the name of nginx's upstream, which no backend of ingress-nginx knows.
        reader.get_text("proxy-redirect-from").filter(|text| !matches!(*text, "off" | "default"))?;
        reader.get_text("proxy-redirect-to").filter(|text| *text != "off")?;

        let check_prefix = |text: &str| {
            if text.starts_with('~') { Err("regular expressions are not supported") } else { Ok(()) }
        };
        let from = reader.get_template("proxy-redirect-from", check_prefix)?;
        Some(Self { from, to: reader.get_template("proxy-redirect-to", |_| Ok(()))? })
    }

    pub(super) fn expand(&self, variables: &TemplateVariables<'_>) -> UrlReplacement {
        let mut to = self.to.expand(variables);
        // A relative URL would name another host if the rest of the backend's URL began with a slash.
        if to.starts_with('/') && !variables.host.is_empty() {
            to.insert_str(0, &variables.base_url());
        }
        UrlReplacement { from: self.from.expand(variables), to }
    }
}

impl UrlReplacement {
    pub(super) fn apply(&self, headers: &mut HeaderMap) {
        for name in [LOCATION, REFRESH] {
            let Some(value) = headers.get_mut(&name) else { continue };
            let start = if name == REFRESH { refresh_url_start(value.as_bytes()) } else { Some(0) };
            let replaced = start.and_then(|start| self.replace(value.as_bytes(), start));
            if let Some(replaced) = replaced.and_then(|bytes| bytes.try_into().ok()) {
                *value = replaced;
            }
        }
    }

    fn replace(&self, value: &[u8], url_start: usize) -> Option<Vec<u8>> {
        let (before, url) = value.split_at_checked(url_start)?;
        Some([before, self.to.as_bytes(), url.strip_prefix(self.from.as_bytes())?].concat())
    }
}

fn refresh_url_start(value: &[u8]) -> Option<usize> {
    let marker = b"url=";
    let position = value.windows(marker.len()).position(|window| window.eq_ignore_ascii_case(marker))?;
    Some(position + marker.len())
}
