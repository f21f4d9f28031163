//! The device requests of ResourceClaims, parsed for the allocator.

use k8s_openapi::api::resource::v1::{
    CapacityRequirements, DeviceClass, DeviceRequest, DeviceSelector as Selector, DeviceToleration,
    ResourceClaim,
};
use kube_api_values::quantity::{Quantity, parse_nanos};

use super::super::selector::{CompiledSelector, SelectorCache};
use super::AllocationError;
use super::constraint::AttributeConstraint;
use crate::snapshot::{
    ConsumableCapacity, DeviceAttributeValue, DeviceFacts, Devices, claim_key, class_spec, device_claim,
};

/// A ResourceClaim with its parsed requests and constraints.
#[derive(Debug)]
pub(super) struct ParsedClaim<'a> {
    /// The claim's `namespace/name` key.
    pub(super) key: String,
    pub(super) claim: &'a ResourceClaim,
    pub(super) requests: Vec<ParsedDeviceRequest<'a>>,
    pub(super) constraints: Vec<AttributeConstraint<'a>>,
}

/// A device request: its alternatives in order of preference, of which one must be satisfied.
#[derive(Debug)]
pub(super) struct ParsedDeviceRequest<'a> {
    pub(super) alternatives: Vec<RequestAlternative<'a>>,
}

/// One way to satisfy a request: its `exactly` field, or one `firstAvailable` subrequest.
#[derive(Debug)]
pub(super) struct RequestAlternative<'a> {
    /// The position in the flattened list of the `exactly` requests and subrequests of all the pod's claims.
    pub(super) index: usize,
    pub(super) request: &'a str,
    /// The subrequest name, for a `firstAvailable` request.
    pub(super) subrequest: Option<&'a str>,
    pub(super) class: &'a DeviceClass,
    pub(super) mode: AllocationMode,
    pub(super) admin_access: bool,
    pub(super) tolerations: &'a [DeviceToleration],
    capacity: Option<&'a CapacityRequirements>,
    selectors: Vec<NamedSelector>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AllocationMode {
    ExactCount(usize),
    All,
}

/// A compiled selector, and its name in error messages.
#[derive(Debug)]
struct NamedSelector {
    name: String,
    selector: CompiledSelector,
}

/// The fields common to `ExactDeviceRequest` and `DeviceSubRequest`.
struct DeviceRequestFields<'a> {
    request: &'a str,
    subrequest: Option<&'a str>,
    class: &'a str,
    selectors: &'a [Selector],
    mode: Option<&'a str>,
    count: Option<i64>,
    admin_access: bool,
    tolerations: &'a [DeviceToleration],
    capacity: Option<&'a CapacityRequirements>,
}

impl<'a> ParsedClaim<'a> {
    /// Parses a claim. Its alternatives are numbered from `next_index`, which is advanced past them.
    pub(super) fn new(
        claim: &'a ResourceClaim,
        devices: &'a Devices,
        selectors: &SelectorCache,
        next_index: &mut usize,
    ) -> Result<Self, AllocationError> {
        let key = claim_key(claim).to_string();
        let spec = device_claim(claim);

        let mut requests = Vec::new();
        for request in spec.and_then(|spec| spec.requests.as_deref()).unwrap_or_default() {
            let mut alternatives = Vec::new();
            for fields in request_fields(request) {
                alternatives.push(RequestAlternative::new(&key, *next_index, &fields, devices, selectors)?);
                *next_index += 1;
            }
            requests.push(ParsedDeviceRequest { alternatives });
        }

        let mut constraints = Vec::new();
        let listed = spec.and_then(|spec| spec.constraints.as_deref()).unwrap_or_default();
        for (index, constraint) in listed.iter().enumerate() {
            let Some(constraint) = AttributeConstraint::new(constraint) else {
                return Err(AllocationError::Fatal(format!(
                    "claim {key}, constraint #{index}: empty constraint (unsupported constraint type?)"
                )));
            };
            constraints.push(constraint);
        }
        Ok(Self { key, claim, requests, constraints })
    }
}

/// Returns the fields of a request's `exactly`, or else those of each of its subrequests.
fn request_fields(request: &DeviceRequest) -> Vec<DeviceRequestFields<'_>> {
    if let Some(exactly) = &request.exactly {
        return vec![DeviceRequestFields {
            request: &request.name,
            subrequest: None,
            class: &exactly.device_class_name,
            selectors: exactly.selectors.as_deref().unwrap_or_default(),
            mode: exactly.allocation_mode.as_deref(),
            count: exactly.count,
            admin_access: exactly.admin_access == Some(true),
            tolerations: exactly.tolerations.as_deref().unwrap_or_default(),
            capacity: exactly.capacity.as_ref(),
        }];
    }

    let subrequests = request.first_available.iter().flatten().map(|subrequest| DeviceRequestFields {
        request: &request.name,
        subrequest: Some(&subrequest.name),
        class: &subrequest.device_class_name,
        selectors: subrequest.selectors.as_deref().unwrap_or_default(),
        mode: subrequest.allocation_mode.as_deref(),
        count: subrequest.count,
        admin_access: false,
        tolerations: subrequest.tolerations.as_deref().unwrap_or_default(),
        capacity: subrequest.capacity.as_ref(),
    });
    subrequests.collect()
}

/// Compiles the CEL selectors of a class or a claim, which `owner` names.
fn compile_selectors(owner: &str, selectors: &[Selector], cache: &SelectorCache) -> Vec<NamedSelector> {
    let mut compiled = Vec::new();
    for (index, selector) in selectors.iter().enumerate() {
        if let Some(cel) = &selector.cel {
            compiled.push(NamedSelector {
                name: format!("{owner}: selector #{index}"),
                selector: cache.get(&cel.expression),
            });
        }
    }
    compiled
}

impl<'a> RequestAlternative<'a> {
    fn new(
        claim: &str,
        index: usize,
        fields: &DeviceRequestFields<'a>,
        devices: &'a Devices,
        cache: &SelectorCache,
    ) -> Result<Self, AllocationError> {
        let name = fields.subrequest.unwrap_or(fields.request);
        let invalid = |detail: &str| AllocationError::Fatal(format!("claim {claim}, request {name}{detail}"));
        if let Some(index) = fields.selectors.iter().position(|selector| selector.cel.is_none()) {
            return Err(invalid(&format!(
                ", selector #{index}: CEL expression empty (unsupported selector type?)"
            )));
        }
        if fields.class.is_empty() {
            return Err(invalid(": missing device class name (unsupported request type?)"));
        }
        let Some(class) = devices.class(fields.class) else {
            let absent = format!("deviceclass.resource.k8s.io {:?} not found", fields.class);
            return Err(invalid(&format!(": could not retrieve device class {}: {absent}", fields.class)));
        };
        let mode = match fields.mode {
            None | Some("" | "ExactCount") => AllocationMode::ExactCount(device_count(fields.count)),
            Some("All") => AllocationMode::All,
            Some(mode) => return Err(invalid(&format!(": unsupported count mode {mode}"))),
        };

        // The class's selectors run first, so that the request's may rely on the attributes of that class.
        let class_name = class.metadata.name.as_deref().unwrap_or_default();
        let class_selectors =
            class_spec(class).and_then(|spec| spec.selectors.as_deref()).unwrap_or_default();
        let mut selectors = compile_selectors(&format!("class {class_name}"), class_selectors, cache);
        selectors.extend(compile_selectors(&format!("claim {claim}"), fields.selectors, cache));
        Ok(Self {
            index,
            request: fields.request,
            subrequest: fields.subrequest,
            class,
            mode,
            admin_access: fields.admin_access,
            tolerations: fields.tolerations,
            capacity: fields.capacity,
            selectors,
        })
    }

    pub(super) fn class_name(&self) -> &'a str {
        self.class.metadata.name.as_deref().unwrap_or_default()
    }

    /// The name in allocation results: `request` or `request/subrequest`.
    pub(super) fn name(&self) -> String {
        match self.subrequest {
            Some(subrequest) => format!("{}/{subrequest}", self.request),
            None => self.request.to_owned(),
        }
    }

    /// The name in error messages: the subrequest's name, or else the request's.
    pub(super) fn short_name(&self) -> &str {
        self.subrequest.unwrap_or(self.request)
    }

    /// Whether `names` contains this request's name or, for a subrequest, its full `request/subrequest` name.
    pub(super) fn is_named_in(&self, names: &[String]) -> bool {
        names.iter().any(|name| name == self.request || self.subrequest.is_some() && *name == self.name())
    }

    /// Whether a device matches the class's and the request's selectors, and has the requested capacity.
    pub(super) fn matches(&self, device: &DeviceFacts, budget: &mut u64) -> Result<bool, AllocationError> {
        for NamedSelector { name, selector } in &self.selectors {
            let reason = match selector {
                Ok(selector) => match selector.matches(device, budget) {
                    Ok(true) => continue,
                    Ok(false) => return Ok(false),
                    Err(error) => format!("{name}: CEL runtime error: {error}"),
                },
                Err(error) => format!("{name}: CEL compile error: {error}"),
            };
            // An evaluation that the search's budget has cut short is not the selector's fault.
            return Err(if *budget == 0 {
                AllocationError::BudgetExceeded
            } else {
                AllocationError::Fatal(reason)
            });
        }
        Ok(self.has_capacity(device))
    }

    /// Returns the amount of a shared device's capacity that the request consumes; `None` if the capacity's request
    /// policy forbids the requested amount.
    pub(super) fn consumption(
        &self,
        device: &DeviceFacts,
        capacity: &ConsumableCapacity,
    ) -> Option<Quantity> {
        let mut requests = self.capacity.iter().flat_map(|capacity| capacity.requests.iter().flatten());
        match requests.find(|(name, _)| qualified(device, name) == qualified(device, &capacity.name)) {
            Some((_, requested)) => capacity.consumption(Some(requested.0.parse().ok()?)),
            None => capacity.consumption(None),
        }
    }

    fn has_capacity(&self, device: &DeviceFacts) -> bool {
        let Some(requests) = self.capacity.and_then(|capacity| capacity.requests.as_ref()) else {
            return true;
        };
        requests.iter().all(|(name, requested)| {
            let (domain, id) = qualified(device, name);
            let Some(DeviceAttributeValue::Quantity(available)) = device.capacity.find(domain, id) else {
                return false;
            };
            parse_nanos(&requested.0).is_some_and(|requested| requested <= *available)
        })
    }
}

/// Splits a capacity's name into its domain, by default the driver's, and its identifier.
fn qualified<'n>(device: &'n DeviceFacts, name: &'n str) -> (&'n str, &'n str) {
    name.split_once('/').unwrap_or((&device.driver, name))
}

/// The requested device count. The API server defaults a missing or zero count to 1, and rejects a negative one.
fn device_count(count: Option<i64>) -> usize {
    usize::try_from(count.unwrap_or(1).max(1)).unwrap_or(1)
}
