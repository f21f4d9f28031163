//! Applies the feature gates that change validation to the built-in kinds.

use std::sync::Arc;

use kube_api_schema::gates::{BehaviorGate, BehaviorGates};

use super::{Kind, Kinds, NameRule, rules};

impl Kinds {
    /// Returns the table with its built-in kinds validated as `gates` say. Other kinds are kept.
    #[doc(hidden)]
    pub fn with_gates(self: Arc<Self>, gates: BehaviorGates) -> Arc<Self> {
        if gates == BehaviorGates::from(gates.level) {
            return self;
        }
        let is_builtin =
            |kind: &Arc<Kind>| Self::at(gates.level).iter().any(|builtin| Arc::ptr_eq(builtin, kind));
        let apply =
            |kind: &Arc<Kind>| if is_builtin(kind) { Arc::new(gated(kind, gates)) } else { Arc::clone(kind) };
        Arc::new(Self::new(self.iter().map(apply)))
    }
}

fn gated(kind: &Kind, gates: BehaviorGates) -> Kind {
    let name_rule = match (&*kind.group, &*kind.kind) {
        ("", "Service") if gates.is_enabled(BehaviorGate::RelaxedServiceNameValidation) => {
            NameRule::Dns1123Label
        }
        ("", "Service") => NameRule::Dns1035Label,
        _ => kind.name_rule,
    };
    Kind { name_rule, strategy: rules::strategy(gates, &kind.group, &kind.kind), ..kind.clone() }
}
