//! Checks the syntax of image references, as the OCI distribution specification defines it.

const MAX_TAG_LENGTH: usize = 128;
const MIN_DIGEST_LENGTH: usize = 32;

/// The reason why no registry can have an image of some name.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidReference {
    #[error("invalid reference format: repository name must be lowercase")]
    Uppercase,
    #[error("invalid reference format")]
    Malformed,
}

/// Checks that `image` is a valid image reference.
pub(super) fn validate(image: &str) -> Result<(), InvalidReference> {
    if is_reference(image) {
        Ok(())
    } else if is_reference(&image.to_lowercase()) {
        Err(InvalidReference::Uppercase)
    } else {
        Err(InvalidReference::Malformed)
    }
}

/// Checks the form `[REGISTRY/]PATH[:TAG][@DIGEST]`. A regular expression would keep a cache for each thread.
fn is_reference(image: &str) -> bool {
    let mut name = image;
    if let Some((rest, digest)) = name.split_once('@') {
        if !is_digest(digest) {
            return false;
        }
        name = rest;
    }

    // A colon before the last slash belongs to the registry.
    if let Some((rest, tag)) = name.rsplit_once(':')
        && !tag.contains('/')
    {
        if !is_tag(tag) {
            return false;
        }
        name = rest;
    }

    let path = match name.split_once('/') {
        Some((registry, path)) if is_registry(registry) => path,
        _ => name,
    };
    path.split('/').all(is_path_segment)
}

fn is_registry(registry: &str) -> bool {
    let host = match registry.rsplit_once(':') {
        Some((host, port)) if consists_of(port, |c| c.is_ascii_digit()) => host,
        _ => registry,
    };
    if let Some(address) = host.strip_circumfix('[', ']') {
        return consists_of(address, |c| c.is_ascii_hexdigit() || c == ':');
    }
    !host.starts_with(['.', '-']) && consists_of(host, |c| c.is_ascii_alphanumeric() || ".-".contains(c))
}

/// Accepts lowercase words that are joined by `.`, `_`, `__` or dashes.
fn is_path_segment(segment: &str) -> bool {
    segment.starts_with(is_word_char)
        && segment.ends_with(is_word_char)
        && segment.split(is_word_char).all(is_separator)
}

fn is_word_char(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit()
}

/// Also accepts the empty text between two characters of one word.
fn is_separator(text: &str) -> bool {
    matches!(text, "." | "_" | "__") || text.chars().all(|c| c == '-')
}

fn is_tag(tag: &str) -> bool {
    tag.len() <= MAX_TAG_LENGTH
        && !tag.starts_with(['.', '-'])
        && consists_of(tag, |c| c.is_ascii_alphanumeric() || "_.-".contains(c))
}

fn is_digest(digest: &str) -> bool {
    let Some((algorithm, hash)) = digest.split_once(':') else { return false };
    algorithm.starts_with(|c: char| c.is_ascii_alphabetic())
        && consists_of(algorithm, |c| c.is_ascii_alphanumeric() || "+._-".contains(c))
        && hash.len() >= MIN_DIGEST_LENGTH
        && consists_of(hash, |c| c.is_ascii_hexdigit())
}

fn consists_of(text: &str, is_allowed: fn(char) -> bool) -> bool {
    !text.is_empty() && text.chars().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use kube_api_values::regexp::Regex;

    use super::{is_reference, validate};

    #[test]
    fn image_reference_check_agrees_with_the_specifications_grammar() {
        let registry = r"([a-zA-Z0-9][a-zA-Z0-9.-]*|\[[a-fA-F0-9:]+\])(:[0-9]+)?";
        let segment = r"[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*";
        let tag = r"\w[\w.-]{0,127}";
        let digest = r"[a-zA-Z][a-zA-Z0-9+._-]*:[0-9a-fA-F]{32,}";
        let pattern = format!("^({registry}/)?{segment}(/{segment})*(:{tag})?(@{digest})?$");
        let grammar = Regex::new(&pattern).unwrap();

        let long = "a".repeat(127);
        let pinned = format!("@s:{}", "0".repeat(31));
        let parts =
            ["a", "a", "a", "1", "A", "/", "/", ":", ".", "_", "-", "[::1]", "@", "é", &long, &pinned];
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..20_000 {
            let image = Vec::from_fn(rng.usize(..8), |_| parts[rng.usize(..parts.len())]).concat();
            assert_eq!(is_reference(&image), grammar.is_match(&image), "{image}");
        }
    }

    #[test]
    fn image_reference_syntax_is_validated() {
        let pinned = format!("[fd00::1]:5000/a/b:v1@sha256:{}", "a".repeat(64));
        for image in ["nginx", "Example.com:5000/a__b/c-d.e:V_1.0", &pinned] {
            assert_eq!(validate(image), Ok(()), "{image}");
        }
        for image in
            ["", "Nginx", "nginx:", "https://example.com/a", "a b", "${IMAGE}", "a@sha256:12", "a//b"]
        {
            assert!(validate(image).is_err(), "{image}");
        }
    }
}
