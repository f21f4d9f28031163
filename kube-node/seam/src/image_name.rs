//! Normalization of image references.

use kube_api_values::image_reference::Reference;

/// Returns the fully qualified form of an image name. The registry and repository are defaulted as in Docker
/// clients, and the tag `latest` is added if there is neither a tag nor a digest. The registry `localhost` is
/// preserved.
///
/// ```
/// use kube_node_seam::image_name::normalize;
/// assert_eq!(normalize("nginx"), "docker.io/library/nginx:latest");
/// assert_eq!(normalize("localhost/demo"), "localhost/demo:latest");
/// assert_eq!(normalize("example.com:5000/a/b:1"), "example.com:5000/a/b:1");
/// ```
#[must_use]
pub fn normalize(name: &str) -> String {
    let reference = Reference::split(name);
    let repository = qualified_repository(&reference);
    match reference.digest {
        Some(digest) => format!("{repository}@{digest}"),
        None => format!("{repository}:{}", reference.tag.unwrap_or("latest")),
    }
}

/// Returns a normalized image name without its tag and digest.
pub fn repository(normalized: &str) -> &str {
    Reference::split(normalized).name
}

/// Returns the `repository@digest` reference of an image that was pulled as `name` and has this manifest digest.
pub fn digest_name(name: &str, digest: &str) -> String {
    format!("{}@{digest}", repository(name))
}

fn qualified_repository(reference: &Reference<'_>) -> String {
    let (registry, path) = reference.registry_and_path();
    match registry {
        None | Some("docker.io" | "index.docker.io") if path.contains('/') => format!("docker.io/{path}"),
        None | Some("docker.io" | "index.docker.io") => format!("docker.io/library/{path}"),
        Some(_) => reference.name.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalize_adds_default_registry_and_tag() {
        let digest = format!("sha256:{}", "a".repeat(64));
        for (name, expected) in [
            ("nginx", "docker.io/library/nginx:latest".to_owned()),
            ("nginx:1.25", "docker.io/library/nginx:1.25".to_owned()),
            ("bitnami/redis", "docker.io/bitnami/redis:latest".to_owned()),
            ("docker.io/nginx", "docker.io/library/nginx:latest".to_owned()),
            ("localhost/demo", "localhost/demo:latest".to_owned()),
            ("localhost:5000/demo", "localhost:5000/demo:latest".to_owned()),
            ("ghcr.io/a/b:v1", "ghcr.io/a/b:v1".to_owned()),
            (&format!("ghcr.io/a/b:v1@{digest}"), format!("ghcr.io/a/b@{digest}")),
        ] {
            assert_eq!(normalize(name), expected, "{name}");
            assert_eq!(normalize(&expected), expected, "twice: {name}");
        }
        assert_eq!(repository("localhost:5000/demo:latest"), "localhost:5000/demo");
    }
}
