//! Parses image references, as far as needed to default the image pull policy.

/// Whether an image reference means `:latest`, explicitly or by having neither tag nor digest. False for a
/// malformed reference.
pub(super) fn is_latest(image: &str) -> bool {
    let (name, digest) = image.split_once('@').map_or((image, ""), |(name, digest)| (name, digest));
    let start = name.rfind('/').map_or(0, |at| at + 1);
    let tag = name.get(start..).and_then(|last| last.split_once(':')).map(|(_, tag)| tag);
    let name = tag.and_then(|tag| name.strip_suffix(tag)?.strip_suffix(':')).unwrap_or(name);
    is_repository_name(name) && (tag == Some("latest") || (tag.is_none() && digest.is_empty()))
}

/// Whether `name` is a valid repository name: lower-case path components, optionally after a registry host.
fn is_repository_name(name: &str) -> bool {
    let registry = |first: &str| {
        let host = |b: u8| b.is_ascii_alphanumeric() || b"-.:[]".contains(&b);
        (first.contains(['.', ':']) || first == "localhost" || first.to_lowercase() != first)
            && first.bytes().all(host)
    };
    let rest = match name.split_once('/') {
        Some((first, rest)) if registry(first) => rest,
        _ => name,
    };
    rest.split('/').all(is_path_component)
}

/// Whether `text` is a valid path component: lower-case letters and digits, separated by one dot, one or two
/// underscores, or dashes.
fn is_path_component(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let separator = |text: &str| matches!(text, "." | "_" | "__") || text.bytes().all(|b| b == b'-');
    text.starts_with(plain) && text.ends_with(plain) && text.split(plain).all(separator)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_without_tag_or_with_latest_tag_is_latest() {
        for image in
            ["nginx", "nginx:latest", "localhost:5000/nginx", "gcr.io/a/b-c__d.e", "A.B/c", "a@b:latest"]
        {
            assert_eq!(is_latest(image), !image.contains('@'), "{image}");
        }
        for image in [
            "",
            "nginx:1",
            "localhost:5000/nginx:1",
            "nginx@sha256:abc",
            "<your-image>",
            "a/<b>/c",
            "a/B",
            "a..b",
        ] {
            assert!(!is_latest(image), "{image}");
        }
    }
}
