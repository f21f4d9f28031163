//! Parses container image references, which have the form `[REGISTRY/]PATH[:TAG][@DIGEST]`.
//!
//! Splitting and validation are separate steps, because a pod spec may hold any text as its image, and most
//! callers must cope with a malformed one. The grammar is checked by hand, because a regular expression would keep
//! a cache for each thread.

const MAX_TAG_LENGTH: usize = 128;
const MIN_DIGEST_LENGTH: usize = 32;

/// An image reference, split into its parts as they are written. No defaults are applied.
///
/// ```
/// use kube_api_values::image_reference::Reference;
///
/// let reference = Reference::split("example.com:5000/team/app:1.2");
/// assert_eq!(reference.registry_and_path(), (Some("example.com:5000"), "team/app"));
/// assert_eq!(reference.tag, Some("1.2"));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reference<'a> {
    /// The repository, including its registry if the reference names one.
    pub name: &'a str,
    /// The tag, without the `:`.
    pub tag: Option<&'a str>,
    /// The digest, such as `sha256:…`, without the `@`.
    pub digest: Option<&'a str>,
}

/// The reason why no registry can have an image of some name.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidReference {
    /// The reference would be valid in lowercase.
    #[error("invalid reference format: repository name must be lowercase")]
    Uppercase,
    /// The reference violates the grammar in another way.
    #[error("invalid reference format")]
    Malformed,
}

impl<'a> Reference<'a> {
    /// Splits any text into a name, a tag and a digest, without validating them.
    #[must_use]
    pub fn split(text: &'a str) -> Self {
        let (rest, digest) = match text.split_once('@') {
            Some((rest, digest)) => (rest, Some(digest)),
            None => (text, None),
        };

        // A colon before the last slash belongs to the registry's port.
        match rest.rsplit_once(':') {
            Some((name, tag)) if !tag.contains('/') => Self { name, tag: Some(tag), digest },
            _ => Self { name: rest, tag: None, digest },
        }
    }

    /// Returns the registry, if the name has one, and the path within it. As in Docker clients, the first
    /// component is a registry if it has a dot or a port, or is `localhost`.
    #[must_use]
    pub fn registry_and_path(&self) -> (Option<&'a str>, &'a str) {
        match self.name.split_once('/') {
            Some((first, path)) if first == "localhost" || first.contains(['.', ':']) => (Some(first), path),
            _ => (None, self.name),
        }
    }

    /// Returns whether the reference means `:latest`, explicitly or by having neither tag nor digest. A reference
    /// with a malformed name never does.
    #[must_use]
    pub fn is_latest(&self) -> bool {
        match self.tag {
            Some(tag) => tag == "latest" && is_name(self.name),
            None => self.digest.is_none_or(str::is_empty) && is_name(self.name),
        }
    }

    /// Returns whether all parts follow the grammar of the OCI distribution specification.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        is_name(self.name) && self.tag.is_none_or(is_tag) && self.digest.is_none_or(is_digest)
    }
}

/// Checks that `image` is a valid image reference.
///
/// # Errors
/// Fails if it is not, and tells whether only its case is wrong.
pub fn validate(image: &str) -> Result<(), InvalidReference> {
    if Reference::split(image).is_valid() {
        Ok(())
    } else if Reference::split(&image.to_lowercase()).is_valid() {
        Err(InvalidReference::Uppercase)
    } else {
        Err(InvalidReference::Malformed)
    }
}

/// Returns whether `registry` is a host name or a bracketed IPv6 address, with an optional port.
#[must_use]
pub fn is_registry(registry: &str) -> bool {
    let host = match registry.rsplit_once(':') {
        Some((host, port)) if consists_of(port, |c| c.is_ascii_digit()) => host,
        _ => registry,
    };
    if let Some(address) = host.strip_circumfix('[', ']') {
        return consists_of(address, |c| c.is_ascii_hexdigit() || c == ':');
    }
    !host.starts_with(['.', '-'])
        && consists_of(host, |c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-'))
}

fn is_name(name: &str) -> bool {
    let path = match name.split_once('/') {
        Some((registry, path)) if is_registry(registry) => path,
        _ => name,
    };
    path.split('/').all(is_path_component)
}

/// Accepts lowercase words that are joined by `.`, `_`, `__` or dashes.
fn is_path_component(component: &str) -> bool {
    component.starts_with(is_word_char)
        && component.ends_with(is_word_char)
        && component.split(is_word_char).all(is_separator)
}

fn is_word_char(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit()
}

/// Also accepts the empty text between two characters of one word.
fn is_separator(text: &str) -> bool {
    matches!(text, "." | "_" | "__") || text.bytes().all(|byte| byte == b'-')
}

fn is_tag(tag: &str) -> bool {
    tag.len() <= MAX_TAG_LENGTH
        && !tag.starts_with(['.', '-'])
        && consists_of(tag, |c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-'))
}

fn is_digest(digest: &str) -> bool {
    let Some((algorithm, hash)) = digest.split_once(':') else { return false };
    algorithm.starts_with(|c: char| c.is_ascii_alphabetic())
        && consists_of(algorithm, |c| c.is_ascii_alphanumeric() || matches!(c, '+' | '.' | '_' | '-'))
        && hash.len() >= MIN_DIGEST_LENGTH
        && consists_of(hash, |c| c.is_ascii_hexdigit())
}

fn consists_of(text: &str, is_allowed: impl Fn(char) -> bool) -> bool {
    !text.is_empty() && text.chars().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::regexp::Regex;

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
            assert_eq!(Reference::split(&image).is_valid(), grammar.is_match(&image), "{image}");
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

    #[test]
    fn image_without_tag_or_with_latest_tag_is_latest() {
        for image in ["nginx", "nginx:latest", "localhost:5000/nginx", "gcr.io/a/b-c__d.e", "A.B/c"] {
            assert!(Reference::split(image).is_latest(), "{image}");
        }
        for image in [
            "",
            "nginx:1",
            "localhost:5000/nginx:1",
            "nginx@sha256:abc",
            "a@b:latest",
            "<your-image>",
            "a/<b>/c",
            "a/B",
            "a..b",
        ] {
            assert!(!Reference::split(image).is_latest(), "{image}");
        }
    }
}
