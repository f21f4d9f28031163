//! Validates an `EncryptionConfiguration`, with upstream's error messages.

use std::collections::BTreeSet;
use std::time::Duration;

use kube_api_schema::field::FieldError;
use kube_api_values::base64;
use serde_json::json;

use super::config::{
    EncryptionConfiguration, KeyConfiguration, KeysConfiguration, KmsConfiguration, ProviderConfiguration,
};
use super::rules::ResourcePattern;

/// Stands for a key in an error message.
const REDACTED: &str = "REDACTED";
const AES_KEY_SIZES: &[usize] = &[16, 24, 32];
const SECRETBOX_KEY_SIZES: &[usize] = &[32];

pub(super) fn validate(configuration: &EncryptionConfiguration) -> Vec<FieldError> {
    if configuration.resources.is_empty() {
        return vec![FieldError::required("resources", "at least one resources is required")];
    }

    let mut errors = Vec::new();
    let mut kms_names = BTreeSet::new();
    for (index, entry) in configuration.resources.iter().enumerate() {
        let path = format!("resources[{index}].resources");
        if entry.resources.is_empty() {
            errors.push(FieldError::required(&*path, format!("at least one {path} is required")));
        }
        errors.extend(validate_no_overlap(&entry.resources, &path));
        for (index, name) in entry.resources.iter().enumerate() {
            if let Some(detail) = resource_name_error(name) {
                errors.push(FieldError::invalid(format!("{path}[{index}]"), name.as_str(), detail));
            }
        }

        let path = format!("resources[{index}].providers");
        if entry.providers.is_empty() {
            errors.push(FieldError::required(&*path, format!("at least one {path} is required")));
        }
        for (index, provider) in entry.providers.iter().enumerate() {
            errors.extend(validate_provider(provider, &format!("{path}[{index}]"), &mut kms_names));
        }
    }
    errors
}

fn validate_no_overlap(names: &[String], path: &str) -> Vec<FieldError> {
    let patterns: Vec<_> = names.iter().map(|name| ResourcePattern::parse(name)).collect();
    let mut has_duplicate = false;
    let mut has_overlap = false;
    for (index, first) in patterns.iter().enumerate() {
        for second in &patterns[index + 1..] {
            if first == second {
                has_duplicate = true;
            } else if first.covers(second) || second.covers(first) {
                has_overlap = true;
            }
        }
    }

    let mut errors = Vec::new();
    if has_duplicate {
        let detail = "the same resource cannot be specified multiple times";
        errors.push(FieldError::invalid(path, json!(names), detail));
    }
    if has_overlap {
        let detail = "using overlapping resources such as 'secrets' and '*.' in the same resource list is not allowed as they will be masked";
        errors.push(FieldError::invalid(path, json!(names), detail));
    }
    errors
}

/// Returns the error in a resource name, if any.
fn resource_name_error(name: &str) -> Option<&'static str> {
    let ResourcePattern { group, plural } = ResourcePattern::parse(name);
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
    let mut errors = Vec::new();

    // The value in these errors is empty, because the provider holds keys.
    let given = [aesgcm.is_some(), aescbc.is_some(), secretbox.is_some(), identity.is_some(), kms.is_some()];
    let count = given.into_iter().filter(|is_given| *is_given).count();
    if count == 0 {
        let detail = "provider does not contain any of the expected providers: KMS, AESGCM, AESCBC, Secretbox, Identity";
        errors.push(FieldError::invalid(path, json!({}), detail));
    } else if count > 1 {
        let detail =
            "more than one provider specified in a single element, should split into different list elements";
        errors.push(FieldError::invalid(path, json!({}), detail));
    }

    if let Some(service) = kms {
        errors.extend(validate_kms(service, &format!("{path}.kms"), kms_names));
        kms_names.insert(&service.name);
    }
    if let Some(keys) = aesgcm {
        errors.extend(validate_keys(keys, &format!("{path}.aesgcm.keys"), AES_KEY_SIZES));
    }
    if let Some(keys) = aescbc {
        errors.extend(validate_keys(keys, &format!("{path}.aescbc.keys"), AES_KEY_SIZES));
    }
    if let Some(keys) = secretbox {
        errors.extend(validate_keys(keys, &format!("{path}.secretbox.keys"), SECRETBOX_KEY_SIZES));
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
    if key.secret.is_empty() {
        errors.push(FieldError::required(path, "secret is a mandatory field for a key"));
        return errors;
    }
    match base64::decode(&key.secret).map(|secret| secret.len()) {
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
    let KmsConfiguration { api_version, name, cachesize, endpoint, timeout } = service;

    // The name is part of each stored value's prefix, where a colon ends it.
    if name.contains(':') {
        let detail = format!("invalid KMS provider name {name}, must not contain ':'");
        errors.push(FieldError::invalid(format!("{path}.name"), name.as_str(), detail));
    }
    if used_names.contains(name.as_str()) {
        let detail = format!("duplicate KMS provider name {name}, names must be unique");
        errors.push(FieldError::invalid(format!("{path}.name"), name.as_str(), detail));
    }
    if kms_timeout(service).is_none() {
        let detail = "timeout should be a positive value";
        errors.push(FieldError::invalid(format!("{path}.timeout"), timeout.as_str(), detail));
    }

    let scheme = endpoint.split_once("://").map_or("", |(scheme, _)| scheme);
    if scheme != "unix" && !endpoint.is_empty() {
        let detail = format!("unsupported scheme {scheme:?} for KMS provider, only unix is supported");
        errors.push(FieldError::invalid(format!("{path}.endpoint"), endpoint.as_str(), detail));
    }

    if let Some(size) = cachesize
        && api_version != "v1"
    {
        errors.push(FieldError::invalid(
            format!("{path}.cachesize"),
            *size,
            "cachesize is not supported in v2",
        ));
    }
    if !matches!(api_version.as_str(), "v1" | "v2") {
        let detail =
            format!("unsupported apiVersion {api_version} for KMS provider, only v1 and v2 are supported");
        errors.push(FieldError::invalid(format!("{path}.apiVersion"), api_version.as_str(), detail));
    }

    if name.is_empty() {
        errors.push(FieldError::required(format!("{path}.name"), "name is a mandatory field for a kms"));
    }
    if endpoint.is_empty() {
        errors.push(FieldError::required(
            format!("{path}.endpoint"),
            "endpoint is a mandatory field for a kms",
        ));
    }
    errors
}

/// Parses a KMS provider's timeout. Returns `None` unless it is a positive duration.
pub(super) fn kms_timeout(service: &KmsConfiguration) -> Option<Duration> {
    let timeout = kube_api_values::duration::parse_stored(&service.timeout).ok()?;
    if timeout.is_positive() { Some(timeout.unsigned_abs()) } else { None }
}
