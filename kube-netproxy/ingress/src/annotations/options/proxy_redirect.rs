//! Rewrites a backend's redirects: `proxy-redirect-from` and `proxy-redirect-to`.

use http::header::{HeaderMap, LOCATION, REFRESH};

use crate::annotations::reader::{AnnotationReader, ValueError};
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
        if matches!(reader.get_text("proxy-redirect-from")?, "off" | "default")
            || reader.get_text("proxy-redirect-to")? == "off"
        {
            return None;
        }

        let from = reader.get_template("proxy-redirect-from", check_prefix)?;
        let to = reader.get_template("proxy-redirect-to", |_| Ok(()))?;
        Some(Self { from, to })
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
            if let Some(start) = start
                && let Some(replaced) = self.replace(value.as_bytes(), start)
                && let Ok(replaced) = replaced.try_into()
            {
                *value = replaced;
            }
        }
    }

    fn replace(&self, value: &[u8], url_start: usize) -> Option<Vec<u8>> {
        let (before, url) = value.split_at_checked(url_start)?;
        Some([before, self.to.as_bytes(), url.strip_prefix(self.from.as_bytes())?].concat())
    }
}

/// nginx takes a value that begins with `~` for a regular expression.
fn check_prefix(text: &str) -> Result<(), ValueError> {
    if text.starts_with('~') {
        return Err(ValueError::UnsupportedRegex);
    }
    Ok(())
}

/// Finds the URL in a `Refresh` header, such as `5; url=/next`.
fn refresh_url_start(value: &[u8]) -> Option<usize> {
    let marker = b"url=";
    let position = value.windows(marker.len()).position(|window| window.eq_ignore_ascii_case(marker))?;
    Some(position + marker.len())
}
