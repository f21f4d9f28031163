//! Extended resource names.

/// Whether a plugin may call its resource so: a domain that is not Kubernetes' own, and a name. An API server refuses the whole status of a node that
/// has a resource of another name.
pub(super) fn is_extended(resource: &str) -> bool {
    let Some((domain, name)) = resource.split_once('/') else { return false };
    let is_others = !domain.ends_with("kubernetes.io") && !domain.starts_with("requests.");
    // A quota puts `requests.` before it, which has to be a domain too.
    let is_domain = domain.len() <= 253 - "requests.".len()
        && domain
            .split('.')
            .all(|label| is_word(label, "-") && !label.contains(|c: char| c.is_ascii_uppercase()));
    is_others && is_domain && name.len() <= 63 && is_word(name, "-_.")
}

/// Letters and digits, and `others` between them.
fn is_word(text: &str, others: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric();
    text.starts_with(is_plain)
        && text.ends_with(is_plain)
        && text.chars().all(|c| is_plain(c) || others.contains(c))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_resource_is_a_domain_s_and_not_kubernetes_own() {
        let check = |name: &str, expected| assert_eq!(super::is_extended(name), expected, "{name:?}");
        for good in ["example.com/gpu", "nvidia.com/mig-1g.5gb", "x/Fast_1"] {
            check(good, true);
        }
        let long = format!("example.com/{}", "x".repeat(64));
        for bad in [
            "cpu",
            "kubernetes.io/x",
            "node.kubernetes.io/x",
            "requests.a.b/x",
            "a.b/",
            "/x",
            "a.b/x y",
            "A.b/x",
            "a..b/x",
            "a.b/x/y",
            &long,
        ] {
            check(bad, false);
        }
    }
}
