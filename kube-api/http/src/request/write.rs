//! Parses the options of create, update, patch and delete requests.

use kube_api_schema::error::Result;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::list;
use kube_api_schema::schema::FieldValidation;
use serde_json::{Map, Value};

use super::query::{QueryParams, ensure_valid_options, invalid_options};

/// The part of a write's options that concerns admission webhooks and policies. Parsing leaves it at its default.
#[derive(Debug, Clone, Default)]
pub struct AdmissionOptions {
    /// The options that the client has set, as JSON fields. They become the `options` of an `AdmissionRequest`.
    pub given: Map<String, Value>,
    /// Whether the write only executes a request that has been admitted, such as an eviction. Webhooks and policies
    /// are then skipped, but the other plugins still run.
    pub is_admitted: bool,
}

/// The query parameters of a create, update or patch request.
#[derive(Debug, Clone)]
pub struct WriteOptions {
    /// Whether the request is processed without being persisted.
    pub dry_run: bool,
    /// The treatment of unknown and duplicate fields.
    pub validation: FieldValidation,
    /// The `fieldManager` parameter, or an empty string if it is unset.
    pub manager: String,
    /// Whether a server-side apply takes over conflicting fields from other managers.
    pub force: bool,
    /// The options for admission webhooks and policies.
    pub admission: AdmissionOptions,
}

impl WriteOptions {
    /// Parses the options as `CreateOptions`.
    pub fn parse(query: &QueryParams<'_>) -> Result<Self> {
        Self::parse_as("CreateOptions", query, Vec::new())
    }

    /// Parses the options as the given kind, such as `PatchOptions`. `errors` are validation errors that the
    /// caller has already found.
    pub fn parse_as(kind: &str, query: &QueryParams<'_>, mut errors: Vec<FieldError>) -> Result<Self> {
        let dry_run = parse_dry_run(query.all("dryRun"), &mut errors);

        let directive = query.text("fieldValidation");
        let Some(validation) = FieldValidation::from_parameter(directive) else {
            let supported = ["", "Ignore", "Strict", "Warn"];
            errors.push(FieldError::not_supported("fieldValidation", directive, &supported));
            return Err(invalid_options(kind, errors));
        };
        ensure_valid_options(kind, errors)?;

        Ok(Self {
            dry_run,
            validation,
            manager: query.text("fieldManager").to_owned(),
            force: query.flag("force"),
            admission: AdmissionOptions::default(),
        })
    }
}

/// The options of a delete request, from its body or its query parameters.
#[derive(Debug, Clone, Default)]
pub struct DeleteOptions {
    /// The `gracePeriodSeconds` option.
    pub grace: Option<i64>,
    /// The `propagationPolicy` option: `Foreground`, `Background` or `Orphan`.
    pub propagation: Option<String>,
    /// The deprecated `orphanDependents` option.
    pub orphan: Option<bool>,
    /// The precondition on the object's UID.
    pub uid: Option<String>,
    /// The precondition on the object's `resourceVersion`.
    pub version: Option<String>,
    /// Whether the request is processed without being persisted.
    pub dry_run: bool,
    /// Whether admission is skipped, because the server itself deletes an object that must not remain.
    /// Clients cannot set this.
    pub skip_admission: bool,
    /// Whether `ignoreStoreReadErrorWithClusterBreakingPotential` is set.
    pub ignores_read_errors: bool,
    /// The options for admission webhooks and policies.
    pub admission: AdmissionOptions,
}

impl DeleteOptions {
    /// The name of the option that deletes an unreadable object.
    pub const IGNORE_READ_ERRORS: &str = "ignoreStoreReadErrorWithClusterBreakingPotential";

    /// Parses and validates the options. An option in the body takes precedence over the query parameter.
    pub fn parse(query: &QueryParams<'_>, body: Option<&Value>) -> Result<Self> {
        let body = body.unwrap_or(&Value::Null);
        let grace = body["gracePeriodSeconds"].as_i64().or(query.number("gracePeriodSeconds")?);
        let ignores_read_errors =
            body[Self::IGNORE_READ_ERRORS].as_bool().unwrap_or_else(|| query.flag(Self::IGNORE_READ_ERRORS));

        // The two options exclude each other, so either one in the body overrides both in the query.
        let mut propagation = body["propagationPolicy"].as_str();
        let mut orphan = body["orphanDependents"].as_bool();
        if propagation.is_none() && orphan.is_none() {
            propagation = query.non_empty("propagationPolicy");
            orphan = query.optional_flag("orphanDependents");
        }

        let mut errors = validate_propagation(propagation, orphan);
        let body_dry_run = list(body, "/dryRun").iter().filter_map(Value::as_str);
        let dry_run = parse_dry_run(query.all("dryRun").chain(body_dry_run), &mut errors);
        ensure_valid_options("DeleteOptions", errors)?;

        let preconditions = &body["preconditions"];
        Ok(Self {
            grace,
            propagation: propagation.map(str::to_owned),
            orphan,
            uid: preconditions["uid"].as_str().map(str::to_owned),
            version: preconditions["resourceVersion"].as_str().map(str::to_owned),
            dry_run,
            skip_admission: false,
            ignores_read_errors,
            admission: AdmissionOptions::default(),
        })
    }
}

fn validate_propagation(policy: Option<&str>, orphan: Option<bool>) -> Vec<FieldError> {
    const PATH: &str = "propagationPolicy";
    let mut errors = Vec::new();
    let Some(policy) = policy else { return errors };

    if orphan.is_some() {
        let detail = "orphanDependents and deletionPropagation cannot be both set";
        errors.push(FieldError::invalid(PATH, policy, detail));
    }
    if !matches!(policy, "Foreground" | "Background" | "Orphan") {
        // In the message, `nil` stands for an unset policy. It is not a valid value.
        errors.push(FieldError::not_supported(PATH, policy, &["Foreground", "Background", "Orphan", "nil"]));
    }
    errors
}

/// Returns whether the values of `dryRun` ask for a dry run, and adds an error if one is not supported.
fn parse_dry_run<'a>(values: impl Iterator<Item = &'a str>, errors: &mut Vec<FieldError>) -> bool {
    let values: Vec<&str> = values.collect();
    if values.iter().any(|value| *value != "All") {
        errors.push(FieldError::not_supported("dryRun", values.clone(), &["All"]));
    }
    !values.is_empty()
}
