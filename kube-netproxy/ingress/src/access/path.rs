//! Paths that a backend may read otherwise than the proxy does.

/// What a backend may take a path for, if that is not the path itself: `//admin`, `/%61dmin` and `/public/../admin` are `/admin` to
/// most servers, and must not get past its guard by a wider rule.
pub(crate) fn readings(path: &str) -> Vec<String> {
    if !path.contains(['%', '\\', ';']) && !path.contains("//") && !path.contains("/.") {
        return Vec::new();
    }
    let decoded = decode(path);
    let mut all = vec![decoded.clone()];
    // Only some servers end a segment at an encoded slash or a backslash, or drop its `;parameters`.
    let bare = |segment: &str| segment.split(';').next().unwrap_or_default().to_owned();
    let splits: [Vec<String>; 3] = [
        path.split('/').map(decode).collect(),
        decoded.split('/').map(str::to_owned).collect(),
        decoded.split(['/', '\\']).map(bare).collect(),
    ];
    for segments in &splits {
        let merged = || segments.iter().map(String::as_str).filter(|segment| !segment.is_empty());
        let end = if decoded.ends_with('/') { "/" } else { "" };
        let unmerged = resolve(segments.iter().skip(1).map(String::as_str));
        all.extend([merged().collect(), resolve(merged())].map(|kept| format!("/{}{end}", kept.join("/"))));
        all.push(format!("/{}", unmerged.join("/")));
    }
    all.sort_unstable();
    all.dedup();
    all
}

/// What all paths begin with that a path of ingress-nginx's `use-regex` matches; none if it is no pattern.
pub(crate) fn pattern_prefix(path: &str) -> Option<&str> {
    let at = path.find(['(', '[', '{', '*', '+', '?', '|', '^', '$', '\\'])?;
    let (literal, rest) = path.split_at(at);
    let is_alternative = rest.contains('|') && !rest.contains('(');
    let literal = literal.split('.').next().unwrap_or_default();
    // The character before these may be left out.
    let is_optional = literal.len() == at && rest.starts_with(['*', '?', '{']);
    let length = if is_alternative { 0 } else { literal.len().saturating_sub(usize::from(is_optional)) };
    literal.get(..literal.floor_char_boundary(length))
}

fn resolve<'s>(segments: impl Iterator<Item = &'s str>) -> Vec<&'s str> {
    let mut kept = Vec::new();
    for segment in segments {
        match segment {
            "." => {}
            ".." => _ = kept.pop(),
            _ => kept.push(segment),
        }
    }
    kept
}

fn decode(text: &str) -> String {
    // A plus is a space in queries only.
    crate::gateway::form_decoded(&text.replace('+', "%2B"))
}
