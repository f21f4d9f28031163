//! Checks the syntax of image references, as the OCI distribution specification defines it.

use std::sync::LazyLock;

use kube_api_compat::regexp::Regex;

static REFERENCE: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let registry = r"([a-zA-Z0-9][a-zA-Z0-9.-]*|\[[a-fA-F0-9:]+\])(:[0-9]+)?";
    let segment = r"[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*";
    let tag = r"\w[\w.-]{0,127}";
    let digest = r"[a-zA-Z][a-zA-Z0-9+._-]*:[0-9a-fA-F]{32,}";
    Regex::new(&format!("^({registry}/)?{segment}(/{segment})*(:{tag})?(@{digest})?$")).ok()
});

/// Returns why no registry can have an image of this name.
pub(super) fn validate(image: &str) -> Result<(), &'static str> {
    let is_valid = |image: &str| REFERENCE.as_ref().is_none_or(|reference| reference.is_match(image));
    match is_valid(image) {
        true => Ok(()),
        false if is_valid(&image.to_lowercase()) => {
            Err("invalid reference format: repository name must be lowercase")
        }
        false => Err("invalid reference format"),
    }
}

#[cfg(test)]
mod tests {
    use super::validate;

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
