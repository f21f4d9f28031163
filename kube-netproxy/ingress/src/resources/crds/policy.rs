//! The specs of ReferenceGrant and BackendTLSPolicy.

use super::gateway::options;
use super::reference::{
    KEY_NAME, group_kind, hostname, local_reference, name, namespace, subdomain, subdomain_pattern,
    with_distinct_sections,
};
use super::schema::{Member, Schema, list, non_empty, object, tagged_union};

pub(super) fn reference_grant() -> Schema {
    object()
        .required("from", list(16, group_kind().required("namespace", namespace())).at_least_one())
        .required("to", list(16, group_kind().field("name", name())).at_least_one())
}

pub(super) fn backend_tls() -> Schema {
    let targets = list(16, local_reference().field("sectionName", subdomain())).at_least_one();
    object()
        .required("targetRefs", with_distinct_sections(targets, None))
        .required("validation", validation())
        .field("options", options())
}

fn validation() -> Schema {
    let uri = non_empty(253).with("pattern", "^[^:/?#]+://");
    let alternative_name =
        tagged_union(vec![Member::new("Hostname", "hostname", hostname()), Member::new("URI", "uri", uri)]);
    let well_known = non_empty(253).matching(&format!("(System|{}/{KEY_NAME})", subdomain_pattern()));

    object()
        .required("hostname", subdomain())
        .field("caCertificateRefs", list(8, local_reference()))
        .field("wellKnownCACertificates", well_known)
        .field("subjectAltNames", list(5, alternative_name))
        .rule(
            "has(self.wellKnownCACertificates) != (has(self.caCertificateRefs) && size(self.caCertificateRefs) > 0)",
            "exactly one of caCertificateRefs and wellKnownCACertificates is required",
        )
}
