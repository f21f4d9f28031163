//! Validates an `EncryptionConfiguration`, with upstream's error messages.

use std::collections::BTreeSet;
use std::time::Duration;

use kube_api_schema::field::FieldError;
use kube_api_values::base64;
use serde_json::json;

use super::config::{
    EncryptionConfiguration, KeyConfiguration, KeysConfiguration, KmsConfiguration, ProviderConfiguration,
};
use super::rules::{GroupResourcePattern, parse_resource};

const REDACTED: &str = "REDACTED";

pub(super) fn validate(configuration: &EncryptionConfiguration) -> Vec<FieldError> {
    if configuration.resources.is_empty() {
        return vec![FieldError::required("resources", "at least one resources is required")];
    }
    let mut errors = Vec::new();
    let mut kms_names = BTreeSet::new();
    for (at, entry) in configuration.resources.iter().enumerate() {
        let resources = format!("resources[{at}].resources");
        let providers = format!("resources[{at}].providers");
        if entry.resources.is_empty() {
            errors.push(FieldError::required(&*resources, format!("at least one {resources} is required")));
        }
        errors.extend(validate_no_overlap(&entry.resources, &resources));
        for (at, name) in entry.resources.iter().enumerate() {
            let message = resource_name_error(name);
            errors
                .extend(message.map(|c| FieldError::invalid(format!("{resources}[{at}]"), name.as_str(), c)));
        }
        if entry.providers.is_empty() {
            errors.push(FieldError::required(&*providers, format!("at least one {providers} is required")));
        }
        for (at, provider) in entry.providers.iter().enumerate() {
            errors.extend(validate_provider(provider, &format!("{providers}[{at}]"), &mut kms_names));
        }
    }
    errors
}

fn validate_no_overlap(names: &[String], path: &str) -> Vec<FieldError> {
    let parsed: Vec<GroupResourcePattern> = names.iter().map(|name| parse_resource(name)).collect();
    let pairs = || {
        let pairs = parsed.iter().enumerate();
        pairs.flat_map(|(at, one)| parsed.iter().skip(at + 1).map(move |other| (one, other)))
    };
    let is_all = |resource: &GroupResourcePattern| resource.0 == "*" && resource.1 == "*";
    let covers = |(one, other): (&GroupResourcePattern, &GroupResourcePattern)| {
        one != other
            && (is_all(one) || is_all(other) || (one.0 == other.0 && (one.1 == "*" || other.1 == "*")))
    };
    let mut errors = Vec::new();
    if pairs().any(|(one, other)| one == other) {
        let detail = "the same resource cannot be specified multiple times";
        errors.push(FieldError::invalid(path, json!(names), detail));
    }
    if pairs().any(covers) {
        let detail = "using overlapping resources such as 'secrets' and '*.' in the same resource list is not allowed as they will be masked";
        errors.push(FieldError::invalid(path, json!(names), detail));
    }
    errors
}

/// Returns the error in a resource name, if any.
fn resource_name_error(name: &str) -> Option<&'static str> {
    let (group, plural) = parse_resource(name);
    if name.chars().any(char::is_uppercase) {
        Some("resource name should not contain capital letters")
    } else if name == "*" {
        Some("use '*.' to encrypt all the resources from core API group or *.* to encrypt all resources")
    } else if matches!(name, "apiserveripinfo" | "serviceipallocations" | "servicenodeportallocations") {
        Some("resources which do not have REST API/s cannot be encrypted")
    } else if group == "events.k8s.io" {
        Some(
            "'*.events.k8s.io' objects are stored using the 'events' API group in etcd. Use 'events' instead in the config file",
        )
    } else if group == "extensions" {
        Some("'extensions' group has been removed and cannot be used for encryption")
    } else if group == "*" && plural != "*" {
        Some("encrypting the same resource across groups is not supported")
    } else {
        None
    }
}

fn validate_provider<'c>(
    provider: &'c ProviderConfiguration,
    path: &str,
    kms_names: &mut BTreeSet<&'c str>,
) -> Vec<FieldError> {
    let ProviderConfiguration { aesgcm, aescbc, secretbox, identity, kms } = provider;
    let given = [aesgcm.is_some(), aescbc.is_some(), secretbox.is_some(), identity.is_some(), kms.is_some()];
    let detail = match given.iter().filter(|is_given| **is_given).count() {
        1 => None,
        0 => Some(
            "provider does not contain any of the expected providers: KMS, AESGCM, AESCBC, Secretbox, Identity",
        ),
        _ => Some(
            "more than one provider specified in a single element, should split into different list elements",
        ),
    };
    let mut errors: Vec<_> = detail.map(|d| FieldError::invalid(path, json!({}), d)).into_iter().collect();
    if let Some(service) = kms {
        errors.extend(validate_kms(service, &format!("{path}.kms"), kms_names));
        kms_names.insert(&service.name);
    }
    for (name, keys, sizes) in [
        ("aesgcm", aesgcm, &[16, 24, 32][..]),
        ("aescbc", aescbc, &[16, 24, 32]),
        ("secretbox", secretbox, &[32]),
    ] {
        if let Some(keys) = keys {
            errors.extend(validate_keys(keys, &format!("{path}.{name}.keys"), sizes));
        }
    }
    errors
}

fn validate_keys(keys: &KeysConfiguration, path: &str, sizes: &[usize]) -> Vec<FieldError> {
    if keys.keys.is_empty() {
        return vec![FieldError::required(path, "at least one keys is required")];
    }
    let keys = keys.keys.iter().enumerate();
    keys.flat_map(|(at, key)| validate_key(key, &format!("{path}[{at}]"), sizes)).collect()
}

fn validate_key(key: &KeyConfiguration, path: &str, sizes: &[usize]) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if key.name.is_empty() {
        errors.push(FieldError::required(format!("{path}.name"), "name is a mandatory field for a key"));
    }
    let path = format!("{path}.secret");
    let length = base64::decode(&key.secret).map(|secret| secret.len());
    match length {
        _ if key.secret.is_empty() => {
            errors.push(FieldError::required(path, "secret is a mandatory field for a key"));
        }
        Err(_) => errors.push(FieldError::invalid(path, REDACTED, "secrets must be base64 encoded")),
        Ok(length) if !sizes.contains(&length) => {
            let sizes: Vec<String> = sizes.iter().map(ToString::to_string).collect();
            let sizes = sizes.join(" ");
            let detail =
                format!("secret is not of the expected length, got {length}, expected one of [{sizes}]");
            errors.push(FieldError::invalid(path, REDACTED, detail));
        }
        Ok(_) => {}
    }
    errors
}

fn validate_kms(service: &KmsConfiguration, path: &str, used_names: &BTreeSet<&str>) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let name = service.name.as_str();
    let mut invalid = |key: &str, value: serde_json::Value, detail: String| {
        errors.push(FieldError::invalid(format!("{path}.{key}"), value, detail));
    };
    if name.contains(':') {
        invalid("name", name.into(), format!("invalid KMS provider name {name}, must not contain ':'"));
    }
    if used_names.contains(name) {
        invalid("name", name.into(), format!("duplicate KMS provider name {name}, names must be unique"));
    }
    if kms_timeout(service).is_none() {
        invalid("timeout", service.timeout.as_str().into(), "timeout should be a positive value".to_owned());
    }
    let scheme = service.endpoint.split_once("://").map_or("", |(scheme, _)| scheme);
    if scheme != "unix" && !service.endpoint.is_empty() {
        let detail = format!("unsupported scheme {scheme:?} for KMS provider, only unix is supported");
        invalid("endpoint", service.endpoint.as_str().into(), detail);
    }
    if let Some(size) = service.cachesize.filter(|_| service.api_version != "v1") {
        invalid("cachesize", size.into(), "cachesize is not supported in v2".to_owned());
    }
    if !matches!(service.api_version.as_str(), "v1" | "v2") {
        let version = &service.api_version;
        let detail =
            format!("unsupported apiVersion {version} for KMS provider, only v1 and v2 are supported");
        invalid("apiVersion", version.as_str().into(), detail);
    }
    for (key, value) in [("name", name), ("endpoint", &service.endpoint)] {
        if value.is_empty() {
            let detail = format!("{key} is a mandatory field for a kms");
            errors.push(FieldError::required(format!("{path}.{key}"), detail));
        }
    }
    errors
}

/// Parses a KMS provider's timeout. Returns `None` unless it is a positive duration.
pub(super) fn kms_timeout(service: &KmsConfiguration) -> Option<Duration> {
    let timeout = kube_api_values::duration::parse_stored(&service.timeout).ok()?;
    timeout.is_positive().then(|| timeout.unsigned_abs())
}
