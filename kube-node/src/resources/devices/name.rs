//! Validates extended resource names.

/// Returns whether `resource` is a valid extended resource name: a domain outside `kubernetes.io`, a slash
/// and a name. The API server rejects the whole Node status if it contains an invalid resource name.
pub(super) fn is_extended_resource_name(resource: &str) -> bool {
    let Some((domain, _)) = resource.split_once('/') else { return false };
    let is_third_party = !domain.ends_with("kubernetes.io") && !domain.starts_with("requests.");
    // ResourceQuota prefixes the name with `requests.`, and the result must be a valid name too.
    is_third_party && kube_api_values::names::label_key(&format!("requests.{resource}")).is_empty()
}

#[cfg(test)]
mod tests {
    #[test]
    fn extended_resource_name_requires_non_kubernetes_domain() {
        let check =
            |name: &str, expected| assert_eq!(super::is_extended_resource_name(name), expected, "{name:?}");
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
