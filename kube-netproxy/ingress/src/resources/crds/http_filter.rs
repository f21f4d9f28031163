//! The schemas of the filters of HTTPRoute and GRPCRoute.

use super::reference::{backend_reference, local_reference, port, subdomain};
use super::schema::{
    Member, Schema, int32, keyed_list, list, non_empty, object, one_of, range, set, string, tagged_union,
    text, typed,
};

pub(super) const METHODS: [&str; 9] =
    ["GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"];

pub(super) fn header_name() -> Schema {
    non_empty(256).matching("[-A-Za-z0-9!#$%&'*+.^_`|~]+")
}

pub(super) fn grpc_filters() -> Schema {
    filters(Vec::new())
}

pub(super) fn http_filters() -> Schema {
    let path = tagged_union(vec![
        ("ReplaceFullPath", "replaceFullPath", text(1024)),
        ("ReplacePrefixMatch", "replacePrefixMatch", text(1024)),
    ]);
    let rewrite = object().field("hostname", subdomain()).field("path", path);
    let redirect = rewrite
        .clone()
        .field("scheme", one_of(&["http", "https"]))
        .field("port", port())
        .field("statusCode", typed("integer").with("enum", [301, 302, 303, 307, 308]).defaults_to(302));
    let own = vec![
        ("RequestRedirect", "requestRedirect", redirect),
        ("URLRewrite", "urlRewrite", rewrite),
        ("CORS", "cors", cors()),
    ];
    filters(own).rule(
        "self.all(f, !has(f.requestRedirect)) || self.all(f, !has(f.urlRewrite))",
        "RequestRedirect and URLRewrite exclude each other",
    )
}

/// A list of the filters that both kinds have and those in `members`. Only mirrors and extensions may repeat.
fn filters(mut members: Vec<Member>) -> Schema {
    members.push(("RequestHeaderModifier", "requestHeaderModifier", header_modifier()));
    members.push(("ResponseHeaderModifier", "responseHeaderModifier", header_modifier()));
    let unique: Vec<_> = members.iter().map(|(name, field, _)| (*name, *field)).collect();
    members.push(("RequestMirror", "requestMirror", mirror()));
    members.push(("ExtensionRef", "extensionRef", local_reference()));
    unique.into_iter().fold(list(16, tagged_union(members)), |filters, (name, field)| {
        filters.rule(
            &format!("size(self.filter(f, has(f.{field}))) < 2"),
            &format!("only one {name} filter is allowed"),
        )
    })
}

fn header_modifier() -> Schema {
    let headers =
        keyed_list(16, "name", object().required("name", header_name()).required("value", non_empty(4096)));
    object().field("set", headers.clone()).field("add", headers).field("remove", set(16, string()))
}

fn mirror() -> Schema {
    let fraction = object()
        .required("numerator", int32().with("minimum", 0))
        .field("denominator", int32().with("minimum", 1).defaults_to(100))
        .rule("self.denominator >= self.numerator", "the fraction must not exceed 1");
    object()
        .required("backendRef", backend_reference())
        .field("percent", range(0, 100))
        .field("fraction", fraction)
        .rule("!has(self.percent) || !has(self.fraction)", "percent and fraction exclude each other")
}

fn cors() -> Schema {
    let or_wildcard = |max_items, items| {
        set(max_items, items).rule("size(self) < 2 || !('*' in self)", "* must be the only item")
    };
    let host = "([*][.])?([-a-zA-Z0-9]+[.])*[-a-zA-Z0-9]+";
    let origin = non_empty(253).matching(&format!("([*]|https?://({host}|[*])(:[0-9]{{1,5}})?)"));
    object()
        .field("allowOrigins", or_wildcard(64, origin))
        .field("allowMethods", or_wildcard(9, one_of(&[&METHODS[..], &["*"]].concat())))
        .field("allowHeaders", or_wildcard(64, header_name()))
        .field("exposeHeaders", set(64, header_name()))
        .field("allowCredentials", typed("boolean"))
        .field("maxAge", int32().with("minimum", 1).defaults_to(5))
}
