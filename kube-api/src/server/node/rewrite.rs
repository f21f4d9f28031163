//! Rewrites URLs in proxied responses so that they point back through the proxy.

/// Maps a backend's URLs to the proxy URLs that the client uses.
#[derive(Debug)]
pub(super) struct UrlRewriter {
    /// The path prefix of the proxy subresource.
    pub(super) prefix: String,
    /// The backend's host and port.
    pub(super) backend: String,
    /// The host that the client sent the request to.
    pub(super) host: String,
}

/// The HTML attributes that hold URLs, by tag.
const URL_ATTRIBUTES: &[(&str, &[&str])] = &[
    ("a", &["href"]),
    ("applet", &["codebase"]),
    ("area", &["href"]),
    ("audio", &["src"]),
    ("base", &["href"]),
    ("blockquote", &["cite"]),
    ("body", &["background"]),
    ("button", &["formaction"]),
    ("command", &["icon"]),
    ("del", &["cite"]),
    ("embed", &["src"]),
    ("form", &["action"]),
    ("frame", &["longdesc", "src"]),
    ("head", &["profile"]),
    ("html", &["manifest"]),
    ("iframe", &["longdesc", "src"]),
    ("img", &["longdesc", "src", "usemap"]),
    ("input", &["src", "usemap", "formaction"]),
    ("ins", &["cite"]),
    ("link", &["href"]),
    ("object", &["classid", "codebase", "data", "usemap"]),
    ("q", &["cite"]),
    ("script", &["src"]),
    ("source", &["src"]),
    ("video", &["poster", "src"]),
];

/// The HTML elements whose content is raw text.
const RAW_TEXT_ELEMENTS: [&str; 4] = ["script", "style", "textarea", "title"];

impl UrlRewriter {
    /// Rewrites a URL to go through the proxy. Relative URLs and URLs of other hosts are unchanged.
    pub(super) fn rewrite_url(&self, url: &str) -> String {
        let after_scheme =
            url.split_once("//").filter(|(scheme, _)| scheme.is_empty() || scheme.ends_with(':'));
        let (host, path) = match after_scheme {
            Some((_, rest)) => rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len())),
            None => ("", url),
        };
        let is_external = !host.is_empty() && host != self.backend && host != self.host;
        if is_external || !path.starts_with('/') {
            return url.to_owned();
        }
        if path.starts_with(&self.prefix) { path.to_owned() } else { format!("{}{path}", self.prefix) }
    }

    /// Rewrites the links in an HTML page.
    pub(super) fn rewrite_html(&self, page: &str) -> String {
        let mut out = String::with_capacity(page.len() + page.len() / 8);
        let mut rest = page;
        while let Some(at) = rest.find('<') {
            let (text, tag) = rest.split_at(at);
            out.push_str(text);
            rest = if tag.starts_with("<!--") {
                copy_verbatim(tag, tag.find("-->").map_or(tag.len(), |end| end + 3), &mut out)
            } else if tag.as_bytes().get(1).is_some_and(u8::is_ascii_alphabetic) {
                self.rewrite_tag(tag, &mut out)
            } else {
                copy_verbatim(tag, 1, &mut out)
            };
        }
        out.push_str(rest);
        out
    }

    /// Writes a tag and any raw text content to `out`, and returns the remaining input.
    fn rewrite_tag<'p>(&self, text: &'p str, out: &mut String) -> &'p str {
        let end = text.find(|c: char| c.is_ascii_whitespace() || c == '>' || c == '/').unwrap_or(text.len());
        let name = text.get(1..end).unwrap_or_default().to_ascii_lowercase();
        let links = URL_ATTRIBUTES.iter().find(|(tag, _)| *tag == name).map_or(&[][..], |(_, links)| links);
        let mut rest = copy_verbatim(text, end, out);
        while !rest.is_empty() && !rest.starts_with('>') {
            rest = self.rewrite_attribute(rest, links, out);
        }
        rest = copy_verbatim(rest, rest.len().min(1), out);
        if !RAW_TEXT_ELEMENTS.contains(&name.as_str()) {
            return rest;
        }
        let closing = format!("</{name}");
        let end = rest.to_ascii_lowercase().find(&closing).unwrap_or(rest.len());
        copy_verbatim(rest, end, out)
    }

    /// Writes one attribute or separator to `out`, and returns the remaining input.
    fn rewrite_attribute<'p>(&self, text: &'p str, links: &[&str], out: &mut String) -> &'p str {
        let is_separator = |c: char| c.is_ascii_whitespace() || c == '/' || c == '=';
        if text.starts_with(is_separator) {
            return copy_verbatim(text, text.find(|c| !is_separator(c)).unwrap_or(text.len()), out);
        }
        let end = text.find(|c: char| is_separator(c) || c == '>').unwrap_or(text.len());
        let name = text.get(..end).unwrap_or_default().to_ascii_lowercase();
        let rest = copy_verbatim(text, end, out);
        let Some(value) = rest.trim_start().strip_prefix('=') else { return rest };
        let value = value.trim_start();
        let rest = copy_verbatim(rest, rest.len() - value.len(), out);
        let quote = value.chars().next().filter(|c| matches!(c, '"' | '\''));
        let inner = rest.get(quote.map_or(0, char::len_utf8)..).unwrap_or_default();
        let end = match quote {
            Some(quote) => inner.find(quote),
            None => inner.find(|c: char| c.is_ascii_whitespace() || c == '>'),
        };
        let (value, after) = inner.split_at(end.unwrap_or(inner.len()));
        out.extend(quote);
        out.push_str(&if links.contains(&name.as_str()) {
            self.rewrite_url(value)
        } else {
            value.to_owned()
        });
        copy_verbatim(after, quote.map_or(0, char::len_utf8).min(after.len()), out)
    }
}

/// Copies the first `length` bytes to `out` and returns the rest.
fn copy_verbatim<'t>(text: &'t str, length: usize, out: &mut String) -> &'t str {
    let (head, tail) = text.split_at(length);
    out.push_str(head);
    tail
}

#[cfg(test)]
mod tests {
    use super::*;

    fn test_rewriter() -> UrlRewriter {
        let prefix = "/api/v1/namespaces/n/pods/p/proxy".to_owned();
        UrlRewriter { prefix, backend: "10.0.0.1:80".to_owned(), host: "server:6443".to_owned() }
    }

    #[test]
    fn proxy_rewrites_only_backend_urls() {
        let rewriter = test_rewriter();
        let inside = |path: &str| format!("{}{path}", rewriter.prefix);
        for (url, expected) in [
            ("/a/?b=c", inside("/a/?b=c")),
            ("http://10.0.0.1:80/a", inside("/a")),
            ("//10.0.0.1:80/", inside("/")),
            ("https://server:6443/a", inside("/a")),
            ("http://elsewhere/a", "http://elsewhere/a".to_owned()),
            ("a/b", "a/b".to_owned()),
            ("?next=http://x/", "?next=http://x/".to_owned()),
            ("mailto:a@b", "mailto:a@b".to_owned()),
        ] {
            assert_eq!(rewriter.rewrite_url(url), expected, "{url}");
        }
        assert_eq!(rewriter.rewrite_url(&inside("/a")), inside("/a"), "it is there already");
    }

    #[test]
    fn proxy_rewrites_only_link_attributes_in_html() {
        let rewriter = test_rewriter();
        let prefix = test_rewriter().prefix;
        for (page, expected) in [
            ("<a href=\"/rewriteme\">test</a>", format!("<a href=\"{prefix}/rewriteme\">test</a>")),
            ("<IMG alt='/x' src = '/y'/>", format!("<IMG alt='/x' src = '{prefix}/y'/>")),
            ("<a href=/x class=b>", format!("<a href={prefix}/x class=b>")),
            ("<p href=\"/x\">1 < 2 /x</p>", "<p href=\"/x\">1 < 2 /x</p>".to_owned()),
            ("<!-- <a href=\"/x\"> -->", "<!-- <a href=\"/x\"> -->".to_owned()),
            ("<script>'<a href=\"/x\">'</script>", "<script>'<a href=\"/x\">'</script>".to_owned()),
            ("<a href=\"/ü\" <", format!("<a href=\"{prefix}/ü\" <")),
            ("<a", "<a".to_owned()),
            ("<a href=\"", "<a href=\"".to_owned()),
        ] {
            assert_eq!(rewriter.rewrite_html(page), expected);
        }
    }
}
