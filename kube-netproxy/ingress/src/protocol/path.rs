//! Path normalization, for request paths that a backend may interpret differently than the proxy.

/// Returns the alternative interpretations that a backend may give to `path`. Most servers treat `//admin`,
/// `/%61dmin` and `/public/../admin` as `/admin`, so these must not bypass its access rules by matching a
/// broader route.
pub(crate) fn path_interpretations(path: &str) -> Vec<String> {
    if !path.contains(['%', '\\', ';']) && !path.contains("//") && !path.contains("/.") {
        return Vec::new();
    }
    let decoded = percent_decode(path);
    let mut all = vec![decoded.clone()];
    // Only some servers split segments at an encoded slash or a backslash, or strip `;parameters`.
    let strip_parameters = |segment: &str| segment.split(';').next().unwrap_or_default().to_owned();
    let splits: [Vec<String>; 3] = [
        path.split('/').map(percent_decode).collect(),
        decoded.split('/').map(str::to_owned).collect(),
        decoded.split(['/', '\\']).map(strip_parameters).collect(),
    ];
    for segments in &splits {
        let merged = || segments.iter().map(String::as_str).filter(|segment| !segment.is_empty());
        let end = if decoded.ends_with('/') { "/" } else { "" };
        let unmerged = remove_dot_segments(segments.iter().skip(1).map(String::as_str));
        all.extend(
            [merged().collect(), remove_dot_segments(merged())]
                .map(|kept| format!("/{}{end}", kept.join("/"))),
        );
        all.push(format!("/{}", unmerged.join("/")));
    }
    all.sort_unstable();
    all.dedup();
    all
}

fn remove_dot_segments<'s>(segments: impl Iterator<Item = &'s str>) -> Vec<&'s str> {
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

fn percent_decode(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Decodes `application/x-www-form-urlencoded` text.
pub(crate) fn form_decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}
