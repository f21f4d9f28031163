//! Validates the `status.loadBalancer` of Services and Ingresses.

use super::check::FieldConstraint::{Forbidden, Format, Include, OneOfIfSet, Satisfies, When};
use super::{FieldConstraint, FieldRule, formats, has, names};
use crate::kinds::service_needs;

pub(super) const SERVICE: &[FieldRule] = &[
    ("", When(|service| service_needs::is_load_balancer(&service["spec"]), INGRESS)),
    (
        "",
        When(
            |service| !service_needs::is_load_balancer(&service["spec"]),
            &[("status.loadBalancer.ingress", REQUIRES_LOAD_BALANCER_TYPE)],
        ),
    ),
];
const REQUIRES_LOAD_BALANCER_TYPE: FieldConstraint =
    Forbidden("may only be used when `spec.type` is 'LoadBalancer'");

pub(super) const INGRESS: &[FieldRule] = &[("status.loadBalancer.ingress[]", Include(INGRESS_POINT))];

const INGRESS_POINT: &[FieldRule] = &[
    ("ip", Format(formats::ip)),
    ("", When(|ingress| has(ingress, "ip"), &[("ipMode", OneOfIfSet(&["Proxy", "VIP"]))])),
    (
        "",
        When(
            |ingress| !has(ingress, "ip"),
            &[("ipMode", Forbidden("may not be specified when `ip` is not set"))],
        ),
    ),
    ("hostname", Format(names::dns1123_subdomain)),
    (
        "hostname",
        Satisfies(
            |name| name.as_str().and_then(formats::parse_ip).is_none(),
            "must be a DNS name, not an IP address",
        ),
    ),
];

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::kinds::validate::tables::KindValidator;
    use kube_api_schema::field::FieldError;

    fn status_update(new: &Value, old: &Value) -> Vec<FieldError> {
        KindValidator::builtin(Default::default(), "", "Service").validate_status_update(new, old)
    }

    fn service(ty: &str, ingress: &[Value]) -> Value {
        json!({"spec": {"type": ty}, "status": {"loadBalancer": {"ingress": ingress}}})
    }

    #[test]
    fn load_balancer_ingress_validates_ip_and_hostname() {
        let cases = [
            (json!({"ip": "10.0.0.1", "ipMode": "VIP"}), ""),
            (json!({"hostname": "a.b"}), ""),
            (json!({"ip": "a"}), "[0].ip: Invalid value: \"a\": must be a valid IP address"),
            (json!({"ip": "10.0.0.1", "ipMode": "x"}), "[0].ipMode: Unsupported value: \"x\""),
            (json!({"ipMode": "VIP"}), "[0].ipMode: Forbidden: may not be specified when `ip` is not set"),
            (
                json!({"hostname": "10.0.0.1"}),
                "[0].hostname: Invalid value: \"10.0.0.1\": must be a DNS name",
            ),
        ];
        let none = service("LoadBalancer", &[]);
        for (ingress, expected) in cases {
            let new = service("LoadBalancer", std::slice::from_ref(&ingress));
            let found = status_update(&new, &none).first().map(ToString::to_string).unwrap_or_default();
            let expected =
                if expected.is_empty() { "" } else { &format!("status.loadBalancer.ingress{expected}") };
            assert!(
                found.starts_with(expected) && found.is_empty() == expected.is_empty(),
                "{ingress}: {found}"
            );
            let later = service("LoadBalancer", &[json!({"hostname": "c"}), ingress]);
            assert!(status_update(&later, &new).is_empty(), "what was stored stays");
        }
        let found = status_update(&service("NodePort", &[json!({"ip": "10.0.0.1"})]), &none);
        assert!(found[0].to_string().starts_with("status.loadBalancer.ingress: Forbidden: "), "{found:?}");
    }
}
