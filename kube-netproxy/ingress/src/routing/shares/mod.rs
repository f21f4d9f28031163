//! Limits the memory that the routes of one namespace's Ingresses may take.
//!
//! An Ingress that does not fit cannot simply be left out, since its requests would reach a broader rule without its
//! access checks. It is *closed* instead: replaced by a small stand-in that keeps its hosts and answers 503 on its
//! paths. The stand-ins have a second budget of the same size.

mod size;
mod stand_in;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::networking::v1::Ingress;
use kube::Resource;

use crate::annotations::access::may_restrict_host;
use crate::annotations::canary::is_canary;
use crate::annotations::classify::find_access_annotation;
use crate::resources::events::{TOO_LARGE, WarningEvent};
use crate::resources::service::ServiceWithSlices;
pub(crate) use size::regex_bytes;
use size::{SizeEstimator, reserve_certificates, stand_in_bytes};
use stand_in::closed_stand_in;

/// The Ingresses to build routes from.
#[derive(Default)]
pub(crate) struct AdmittedIngresses {
    /// The Ingresses in their original order, with a stand-in for each closed one.
    pub(crate) ingresses: Vec<Arc<Ingress>>,
    /// The positions of the stand-ins, in ascending order. Their own problems mean nothing to the user.
    pub(crate) closed: Vec<usize>,
    /// A `TooLarge` Event for each Ingress that is not served.
    pub(crate) problems: Vec<(ObjectReference, WarningEvent)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Admission {
    Served,
    /// The hosts stay with the Ingress's namespace, and the paths answer 503.
    Closed {
        /// The number of leading `spec.tls` entries that keep their Secret.
        certificates: usize,
    },
    /// There is no room even for the hosts and paths.
    Omitted,
}

struct Candidate<'i> {
    ingress: &'i Arc<Ingress>,
    bytes: usize,
    admission: Admission,
}

/// Admits the smallest Ingresses of each namespace, up to `limit` bytes. `find` looks up a Service.
pub(crate) fn admit_ingresses(
    ingresses: &[Arc<Ingress>],
    limit: usize,
    find: &dyn Fn(&str, &str) -> ServiceWithSlices,
) -> AdmittedIngresses {
    let mut estimator = SizeEstimator::new(find);
    let mut candidates = Vec::new();
    for ingress in ingresses {
        candidates.push(Candidate { ingress, bytes: estimator.bytes(ingress), admission: Admission::Served });
    }

    // Each namespace sorts references to its candidates, so that the Ingresses keep their order of age.
    let mut namespaces = HashMap::<_, Vec<_>>::new();
    for candidate in &mut candidates {
        let ingress = candidate.ingress;
        namespaces.entry(&ingress.metadata.namespace).or_default().push(candidate);
    }
    for namespace in namespaces.values_mut() {
        admit_namespace(namespace, limit);
    }

    let mut admitted = AdmittedIngresses::default();
    for Candidate { ingress, bytes, admission } in candidates {
        match admission {
            Admission::Served => admitted.ingresses.push(ingress.clone()),
            Admission::Closed { certificates } => {
                admitted.closed.push(admitted.ingresses.len());
                admitted.ingresses.push(Arc::new(closed_stand_in(ingress, certificates)));
            }
            Admission::Omitted => {}
        }

        if admission != Admission::Served {
            admitted.problems.push((ingress.object_ref(&()), too_large(bytes, limit)));
        }
    }
    admitted
}

/// Sets the admission of each Ingress of one namespace. Among equal ones, the older come first.
fn admit_namespace(candidates: &mut [&mut Candidate<'_>], limit: usize) {
    // An Ingress that restricts a whole host comes first. If it were omitted, the host's guests would be served
    // without that restriction.
    candidates.sort_by_cached_key(|candidate| (!may_restrict_host(candidate.ingress), candidate.bytes));

    let mut free = limit;
    let mut free_for_closed = limit;
    let mut omits_restriction = false;
    for candidate in candidates.iter_mut() {
        let ingress = candidate.ingress;
        if let Some(rest) = free.checked_sub(candidate.bytes) {
            free = rest;
        } else if is_canary(ingress) {
            // A canary needs no stand-in, since its requests go to the main rule.
            candidate.admission = Admission::Omitted;
        } else if let Some(rest) = free_for_closed.checked_sub(stand_in_bytes(ingress)) {
            free_for_closed = rest;
            candidate.admission = Admission::Closed { certificates: 0 };
        } else {
            candidate.admission = Admission::Omitted;
            omits_restriction = omits_restriction || find_access_annotation(&ingress.metadata).is_some();
        }
    }

    // Certificates come last, so that they take no room from the paths of another stand-in.
    for candidate in candidates.iter_mut() {
        if let Admission::Closed { certificates } = &mut candidate.admission {
            *certificates = reserve_certificates(candidate.ingress, &mut free_for_closed);
        }
    }

    // The requests for an omitted path would reach a broader rule, without their checks.
    if omits_restriction {
        // The first budget already covers the certificates of these Ingresses.
        let closed = Admission::Closed { certificates: usize::MAX };
        for candidate in candidates.iter_mut().filter(|candidate| candidate.admission == Admission::Served) {
            candidate.admission = if is_canary(candidate.ingress) { Admission::Omitted } else { closed };
        }
    }
}

fn too_large(bytes: usize, limit: usize) -> WarningEvent {
    // Rounding keeps a change of endpoints from causing another Event.
    let kibibytes = bytes.div_ceil(1024).next_power_of_two();
    let message = format!(
        "not served: the Ingresses of this namespace need more than {} KiB together; this one needs up to {kibibytes} \
         KiB for its hosts, paths, endpoints, regular expressions and annotations",
        limit / 1024
    );
    WarningEvent::new(TOO_LARGE, message)
}
