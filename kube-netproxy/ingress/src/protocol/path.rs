//! Path normalization, for request paths that a backend may interpret differently than the proxy.

/// Returns the alternative interpretations that a backend may give to `path`. Most servers treat `//admin`,
/// `/%61dmin` and `/public/../admin` as `/admin`, so these must not bypass its access rules by matching a
/// broader route.
pub(crate) fn path_interpretations(path: &str) -> Vec<String> {
    if !path.contains(['%', '\\', ';']) && !path.contains("//") && !path.contains("/.") {
        return Vec::new();
    }
    let decoded = percent_decode(path);
    let end = if decoded.ends_with('/') { "/" } else { "" };

    // Only some servers split segments at an encoded slash or a backslash, or strip `;parameters`.
    let splits: [Vec<String>; 3] = [
        path.split('/').map(percent_decode).collect(),
        decoded.split('/').map(str::to_owned).collect(),
        decoded.split(['/', '\\']).map(strip_parameters).collect(),
    ];

    // Servers also differ in whether they merge repeated slashes, resolve dot segments, or both.
    let mut all = vec![decoded];
    for segments in &splits {
        let merged: Vec<_> =
            segments.iter().map(String::as_str).filter(|segment| !segment.is_empty()).collect();
        let merged_and_resolved = remove_dot_segments(merged.iter().copied());
        let resolved = remove_dot_segments(segments.iter().skip(1).map(String::as_str));

        all.push(format!("/{}{end}", merged.join("/")));
        all.push(format!("/{}{end}", merged_and_resolved.join("/")));
        all.push(format!("/{}", resolved.join("/")));
    }
    all.sort_unstable();
    all.dedup();
    all
}

fn strip_parameters(segment: &str) -> String {
    segment.split(';').next().unwrap_or_default().to_owned()
}

fn remove_dot_segments<'s>(segments: impl Iterator<Item = &'s str>) -> Vec<&'s str> {
    let mut kept = Vec::new();
    for segment in segments {
        match segment {
            "." => {}
            ".." => {
                kept.pop();
            }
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
