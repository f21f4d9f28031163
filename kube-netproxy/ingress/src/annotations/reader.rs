//! Reads the values of ingress-nginx annotations.

use std::net::IpAddr;

use http::HeaderValue;
use ipnet::IpNet;
use k8s_openapi::api::networking::v1::Ingress;
use kube::ResourceExt;
use kube_ctrl_informer::Key;

use super::template::{NginxTemplate, TemplateError};
use crate::resources::events::WarningEvent;

/// The prefix of ingress-nginx's annotations.
pub(crate) const NGINX_PREFIX: &str = "nginx.ingress.kubernetes.io/";

/// The reason why an annotation's value is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ValueError {
    /// Holds a description of the valid values.
    #[error("expected {0}")]
    Expected(&'static str),
    #[error("{0:?} is not an IP address or CIDR")]
    InvalidRange(String),
    #[error("must name a Service of this namespace")]
    ForeignService,
    #[error("not allowed in a cookie")]
    NotAllowedInCookie,
    #[error("regular expressions are not supported")]
    UnsupportedRegex,
    #[error(transparent)]
    Template(#[from] TemplateError),
}

/// Reads an Ingress's annotations, and records invalid values as problems.
pub(crate) struct AnnotationReader<'r> {
    ingress: &'r Ingress,
    problems: &'r mut Vec<WarningEvent>,
}

impl<'r> AnnotationReader<'r> {
    pub(crate) fn new(ingress: &'r Ingress, problems: &'r mut Vec<WarningEvent>) -> Self {
        Self { ingress, problems }
    }

    /// Returns an annotation, unless it is absent or empty.
    pub(crate) fn get_text(&self, name: &str) -> Option<&'r str> {
        nginx_annotation(self.ingress, name).filter(|text| !text.is_empty())
    }

    /// Parses an annotation. Returns `None` if it is absent or invalid.
    pub(crate) fn get<T, E: std::fmt::Display>(
        &mut self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Option<T> {
        match parse(self.get_text(name)?) {
            Ok(value) => Some(value),
            Err(error) => {
                self.report(name, format_args!("ignored: {error}"));
                None
            }
        }
    }

    pub(crate) fn get_bool(&mut self, name: &str) -> Option<bool> {
        self.get(name, |text| text.to_ascii_lowercase().parse::<bool>())
    }

    pub(crate) fn get_header(&mut self, name: &str) -> Option<HeaderValue> {
        self.get(name, HeaderValue::from_str)
    }

    /// Parses a template, and lets `check` judge a sample of its expansion.
    pub(crate) fn get_template(
        &mut self,
        name: &str,
        check: fn(&str) -> Result<(), ValueError>,
    ) -> Option<NginxTemplate> {
        let ingress = self.ingress;
        self.get(name, |text| {
            let template = NginxTemplate::parse(text, ingress)?;
            check(&template.sample("a", "1"))?;
            Ok::<_, ValueError>(template)
        })
    }

    /// Records a problem with an annotation.
    pub(crate) fn report(&mut self, name: &str, cause: impl std::fmt::Display) {
        self.problems.push(invalid_annotation(name, cause));
    }
}

/// Returns the trimmed value of an ingress-nginx annotation, matching the key case-insensitively.
pub(crate) fn nginx_annotation<'i>(ingress: &'i Ingress, name: &str) -> Option<&'i str> {
    let full_key = format!("{NGINX_PREFIX}{name}");
    let found = ingress.annotations().iter().find(|(key, _)| key.eq_ignore_ascii_case(&full_key));
    found.map(|(_, value)| value.trim())
}

pub(crate) fn invalid_annotation(name: &str, cause: impl std::fmt::Display) -> WarningEvent {
    WarningEvent::new("InvalidAnnotation", format!("{NGINX_PREFIX}{name}: {cause}"))
}

/// Returns the key of the Secret that an annotation names. A Secret in another namespace is rejected, as
/// ingress-nginx does by default.
pub(crate) fn secret_reference(ingress: &Ingress, annotation: &str) -> Option<Key> {
    let own_namespace = ingress.namespace().unwrap_or_default();
    let reference = nginx_annotation(ingress, annotation)?;
    let (namespace, name) = reference.split_once('/').unwrap_or((&own_namespace, reference));
    let is_valid =
        !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '.');
    if namespace != own_namespace || !is_valid {
        return None;
    }
    Some(Key::new(namespace, name))
}

/// Parses a comma-separated list of IP addresses and CIDRs.
pub(crate) fn parse_ranges(list: &str) -> Result<Vec<IpNet>, ValueError> {
    list.trim_end_matches(',').split(',').map(str::trim).map(parse_range).collect()
}

fn parse_range(text: &str) -> Result<IpNet, ValueError> {
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Ok(IpNet::from(ip));
    }
    text.parse().map_err(|_| ValueError::InvalidRange(text.to_owned()))
}
