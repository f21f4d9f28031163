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
        let (host, path) = match url.split_once("//") {
            // Anything but a scheme before the slashes means that they are part of a path or a query.
            Some((scheme, rest)) if scheme.is_empty() || scheme.ends_with(':') => {
                split_before(rest, |c| matches!(c, '/' | '?' | '#'))
            }
            _ => ("", url),
        };

        let is_external = !host.is_empty() && host != self.backend && host != self.host;
        if is_external || !path.starts_with('/') {
            return url.to_owned();
        }
        if path.starts_with(&self.prefix) { path.to_owned() } else { format!("{}{path}", self.prefix) }
    }

    /// Rewrites the links in an HTML page. Everything else is copied byte for byte, even if it is malformed.
    pub(super) fn rewrite_html(&self, page: &str) -> String {
        // The prefix makes each link longer.
        let mut out = String::with_capacity(page.len() + page.len() / 8);
        let mut rest = page;
        while let Some(start) = rest.find('<') {
            let markup = copy_verbatim(rest, start, &mut out);
            rest = if markup.starts_with("<!--") {
                let end = markup.find("-->").map_or(markup.len(), |end| end + "-->".len());
                copy_verbatim(markup, end, &mut out)
            } else if markup.as_bytes().get(1).is_some_and(u8::is_ascii_alphabetic) {
                self.rewrite_tag(markup, &mut out)
            } else {
                // An end tag, a doctype or a plain `<` has no link.
                copy_if_next(markup, '<', &mut out)
            };
        }
        out.push_str(rest);
        out
    }

    /// Writes a start tag and any raw text content to `out`, and returns the remaining input.
    fn rewrite_tag<'p>(&self, text: &'p str, out: &mut String) -> &'p str {
        let (opening, mut rest) = split_before(text, |c| c.is_ascii_whitespace() || c == '>' || c == '/');
        out.push_str(opening);
        let name = opening.trim_prefix('<').to_ascii_lowercase();

        let url_attributes = url_attributes(&name);
        while !rest.is_empty() && !rest.starts_with('>') {
            rest = self.rewrite_attribute(rest, url_attributes, out);
        }
        rest = copy_if_next(rest, '>', out);

        // Raw text may look like tags, as in a script's strings, so it is copied up to its end tag.
        if RAW_TEXT_ELEMENTS.contains(&name.as_str()) {
            let end = rest.to_ascii_lowercase().find(&format!("</{name}")).unwrap_or(rest.len());
            rest = copy_verbatim(rest, end, out);
        }
        rest
    }

    /// Writes one attribute or a run of separators to `out`, and returns the remaining input.
    fn rewrite_attribute<'p>(&self, text: &'p str, url_attributes: &[&str], out: &mut String) -> &'p str {
        let (separators, rest) = split_before(text, |c| !is_separator(c));
        if !separators.is_empty() {
            out.push_str(separators);
            return rest;
        }

        let (name, rest) = split_before(text, |c| is_separator(c) || c == '>');
        out.push_str(name);

        // The value is optional, and spaces may surround its equals sign.
        let Some(after_equals) = rest.trim_start().strip_prefix('=') else { return rest };
        let rest = copy_verbatim(rest, rest.len() - after_equals.trim_start().len(), out);

        let is_url = url_attributes.iter().any(|attribute| attribute.eq_ignore_ascii_case(name));
        self.rewrite_value(rest, is_url, out)
    }

    /// Writes an attribute's quoted or bare value to `out`, and returns the remaining input.
    fn rewrite_value<'p>(&self, text: &'p str, is_url: bool, out: &mut String) -> &'p str {
        let quote = text.chars().next().filter(|c| matches!(c, '"' | '\''));
        let (value, rest) = match quote {
            Some(quote) => {
                let quoted = copy_if_next(text, quote, out);
                split_before(quoted, |c| c == quote)
            }
            None => split_before(text, |c| c.is_ascii_whitespace() || c == '>'),
        };

        if is_url {
            out.push_str(&self.rewrite_url(value));
        } else {
            out.push_str(value);
        }

        match quote {
            Some(quote) => copy_if_next(rest, quote, out),
            None => rest,
        }
    }
}

/// Returns the attributes of a tag that hold URLs.
fn url_attributes(tag: &str) -> &'static [&'static str] {
    match URL_ATTRIBUTES.iter().find(|(name, _)| *name == tag) {
        Some(&(_, attributes)) => attributes,
        None => &[],
    }
}

fn is_separator(c: char) -> bool {
    c.is_ascii_whitespace() || c == '/' || c == '='
}

/// Splits a text before the first character that matches, or at its end if none does.
fn split_before(text: &str, is_match: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(is_match).unwrap_or(text.len()))
}

/// Copies the first character to `out` if it is `expected`, and returns the rest.
fn copy_if_next<'t>(text: &'t str, expected: char, out: &mut String) -> &'t str {
    let Some(rest) = text.strip_prefix(expected) else { return text };
    out.push(expected);
    rest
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
