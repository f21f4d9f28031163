//! The schemas of names, and of references to other objects.

use super::schema::{Schema, non_empty, object, range, text};
use crate::resources::gateway_api::GROUP;

const DNS_LABEL: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?";
/// The part of a label key after its prefix.
pub(super) const KEY_NAME: &str = "([A-Za-z0-9][-A-Za-z0-9_.]{0,61})?[A-Za-z0-9]";
pub(super) const LABEL_VALUE: &str = "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]";

pub(super) fn subdomain_pattern() -> String {
    format!("{DNS_LABEL}([.]{DNS_LABEL})*")
}

pub(super) fn hostname_pattern() -> String {
    format!("([*][.])?{}", subdomain_pattern())
}

pub(super) fn prefixed_path_pattern() -> String {
    format!("{}/[-A-Za-z0-9/._~%!$&'()*+,;=:]+", subdomain_pattern())
}

/// A section name, or a hostname without a wildcard.
pub(super) fn subdomain() -> Schema {
    non_empty(253).matching(&subdomain_pattern())
}

pub(super) fn hostname() -> Schema {
    non_empty(253).matching(&hostname_pattern())
}

pub(super) fn controller_name() -> Schema {
    non_empty(253).matching(&prefixed_path_pattern())
}

pub(super) fn group() -> Schema {
    text(253).matching(&format!("({})?", subdomain_pattern()))
}

pub(super) fn kind() -> Schema {
    non_empty(63).matching("[a-zA-Z]([-a-zA-Z0-9]*[a-zA-Z0-9])?")
}

pub(super) fn name() -> Schema {
    non_empty(253)
}

pub(super) fn namespace() -> Schema {
    non_empty(63).matching(DNS_LABEL)
}

pub(super) fn port() -> Schema {
    range(1, 65_535)
}

pub(super) fn group_kind() -> Schema {
    object().required("group", group()).required("kind", kind())
}

pub(super) fn local_reference() -> Schema {
    group_kind().required("name", name())
}

pub(super) fn object_reference() -> Schema {
    local_reference().field("namespace", namespace())
}

/// A reference whose group and kind have defaults.
pub(super) fn reference_to(default_group: &str, default_kind: &str) -> Schema {
    object()
        .field("group", group().defaults_to(default_group))
        .field("kind", kind().defaults_to(default_kind))
        .required("name", name())
        .field("namespace", namespace())
}

pub(super) fn parent_reference() -> Schema {
    reference_to(GROUP, "Gateway").field("sectionName", subdomain()).field("port", port())
}

pub(super) fn backend_reference() -> Schema {
    reference_to("", "Service")
        .field("port", port())
        .rule("has(self.port) || self.kind != 'Service' || self.group != ''", "a Service needs a port")
}

/// Requires the references of a list that have the same target to name different sections of it.
///
/// `extra_condition` is a CEL condition that must also hold for references `a` and `b` to have the same target.
pub(super) fn with_distinct_sections(references: Schema, extra_condition: Option<&str>) -> Schema {
    let mut same_target = "a.name == b.name && a.kind == b.kind && a.group == b.group".to_owned();
    if let Some(condition) = extra_condition {
        same_target = format!("{same_target} && {condition}");
    }

    // Every reference overlaps with itself, so exactly one overlap means that it is distinct.
    let overlap = "!has(a.sectionName) || !has(b.sectionName) || a.sectionName == b.sectionName";
    references.rule(
        &format!("self.all(a, self.exists_one(b, {same_target} && ({overlap})))"),
        "references to the same object must each have a different sectionName",
    )
}

/// Returns a CEL condition: `a` and `b` both lack `field`, or have the same value in it.
pub(super) fn same_optional(field: &str) -> String {
    format!("(has(a.{field}) ? has(b.{field}) && a.{field} == b.{field} : !has(b.{field}))")
}
