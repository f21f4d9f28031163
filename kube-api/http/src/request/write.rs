//! Parses the options of create, update, patch and delete requests.
#![expect(missing_docs, reason = "internal")]

use kube_api_schema::error::Result;
use kube_api_schema::field::FieldError;
use kube_api_schema::schema::FieldValidation;
use serde_json::{Map, Value};

use super::query::{QueryParams, ensure_valid_options};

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
    pub dry_run: bool,
    pub validation: FieldValidation,
    /// The `fieldManager` parameter, or an empty string if it is unset.
    pub manager: String,
    /// Whether a server-side apply takes over conflicting fields from other managers.
    pub force: bool,
    pub admission: AdmissionOptions,
}

impl WriteOptions {
    pub fn parse(query: &QueryParams<'_>) -> Result<Self> {
        Self::parse_as("CreateOptions", query, Vec::new())
    }

    /// Parses the options as the given kind, such as `PatchOptions`. `errors` are validation errors that the
    /// caller has already found.
    pub fn parse_as(kind: &str, query: &QueryParams<'_>, mut errors: Vec<FieldError>) -> Result<Self> {
        let dry_run = parse_dry_run(query.all("dryRun"), &mut errors);
        let text = query.text("fieldValidation");
        let validation = FieldValidation::from_parameter(text).unwrap_or_else(|| {
            errors.push(FieldError::not_supported(
                "fieldValidation",
                text,
                &["", "Ignore", "Strict", "Warn"],
            ));
            FieldValidation::Strict
        });
        ensure_valid_options(kind, errors)?;
        let manager = query.text("fieldManager").to_owned();
        let force = query.flag("force");
        Ok(Self { dry_run, validation, manager, force, admission: AdmissionOptions::default() })
    }
}

fn parse_dry_run<'a>(values: impl Iterator<Item = &'a str>, errors: &mut Vec<FieldError>) -> bool {
    let values: Vec<&str> = values.collect();
    if values.iter().any(|value| *value != "All") {
        errors.push(FieldError::not_supported("dryRun", values.clone(), &["All"]));
    }
    !values.is_empty()
}

/// The options of a delete request, from its body or its query parameters.
#[derive(Debug, Clone, Default)]
pub struct DeleteOptions {
    pub grace: Option<i64>,
    pub propagation: Option<String>,
    pub orphan: Option<bool>,
    pub uid: Option<String>,
    pub version: Option<String>,
    pub dry_run: bool,
    /// Whether admission is skipped, because the server itself deletes an object that must not remain.
    /// Clients cannot set this.
    pub skip_admission: bool,
    /// Whether `ignoreStoreReadErrorWithClusterBreakingPotential` is set.
    pub ignores_read_errors: bool,
    pub admission: AdmissionOptions,
}

impl DeleteOptions {
    /// The name of the option that deletes an unreadable object.
    pub const IGNORE_READ_ERRORS: &str = "ignoreStoreReadErrorWithClusterBreakingPotential";

    pub fn parse(query: &QueryParams<'_>, body: Option<&Value>) -> Result<Self> {
        let text =
            |pointer: &str| body.and_then(|b| b.pointer(pointer)).and_then(Value::as_str).map(str::to_owned);
        let in_query = |name: &str| query.get(name).filter(|t| !t.is_empty());
        let grace = body.and_then(|b| b.get("gracePeriodSeconds")).and_then(Value::as_i64);
        let body_dry_run = body.and_then(|b| b.get("dryRun")).and_then(Value::as_array);
        let body_dry_run = body_dry_run.into_iter().flatten().filter_map(Value::as_str);
        let body_orphan = body.and_then(|b| b.get("orphanDependents")).and_then(Value::as_bool);
        // The two options exclude each other, so either one in the body overrides both in the query.
        let (propagation, orphan) = match (text("/propagationPolicy"), body_orphan) {
            (None, None) => (
                in_query("propagationPolicy").map(str::to_owned),
                query.get("orphanDependents").map(|_| query.flag("orphanDependents")),
            ),
            from_body => from_body,
        };
        let mut errors = Vec::new();
        let options = Self {
            grace: grace.or(query.number("gracePeriodSeconds")?),
            propagation,
            orphan,
            uid: text("/preconditions/uid"),
            version: text("/preconditions/resourceVersion"),
            dry_run: parse_dry_run(query.all("dryRun").chain(body_dry_run), &mut errors),
            skip_admission: false,
            ignores_read_errors: body
                .and_then(|b| b.get(Self::IGNORE_READ_ERRORS)?.as_bool())
                .unwrap_or_else(|| query.flag(Self::IGNORE_READ_ERRORS)),
            admission: AdmissionOptions::default(),
        };
        errors.splice(..0, options.validate_propagation());
        ensure_valid_options("DeleteOptions", errors)?;
        Ok(options)
    }

    fn validate_propagation(&self) -> Vec<FieldError> {
        const POLICIES: [&str; 4] = ["Foreground", "Background", "Orphan", "nil"];
        let path = "propagationPolicy";
        let Some(policy) = self.propagation.as_deref() else { return Vec::new() };

        let both = "orphanDependents and deletionPropagation cannot be both set";
        let both = self.orphan.map(|_| FieldError::invalid(path, policy, both));
        let unknown =
            (!POLICIES[..3].contains(&policy)).then(|| FieldError::not_supported(path, policy, &POLICIES));
        both.into_iter().chain(unknown).collect()
    }
}
