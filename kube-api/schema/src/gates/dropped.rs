//! Drops the fields of disabled feature gates from objects.
#![expect(missing_docs, reason = "internal")]

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::RwLock;
use serde_json::Value;

use super::path_tree::PathTree;
use super::{FeatureGateSpec, FeatureGateState, FeatureGates, GatedField, parse_gates};
use crate::pointer::JsonLookupExt;
use crate::schema::{self, Definition, Type};

/// The disabled feature gates, and the paths of their fields in each built-in kind.
#[derive(Debug)]
pub struct DisabledFieldDropper {
    disabled_gates: Vec<FeatureGateSpec>,
    /// A cache of feature-gated field paths by schema definition name. Filled on the first write of a kind,
    /// so that startup need not parse schemas.
    gated_fields: RwLock<HashMap<String, Arc<GatedFields>>>,
}

/// The feature-gated fields of one kind.
#[derive(Debug)]
struct GatedFields {
    by_gate: Vec<Vec<GatedFieldPath>>,
    /// The paths of all gates together, since most objects use none of them.
    all: PathTree,
}

/// The path of one feature-gated field in one kind.
#[derive(Debug)]
struct GatedFieldPath {
    /// The path to the structs that may have the feature-gated field. Lists are traversed implicitly, and
    /// `None` matches every value of a map.
    path: Vec<Option<String>>,
    name: &'static str,
    holding: Option<&'static str>,
    /// The gate's name, if the gate is disabled because the feature is not implemented.
    unimplemented_gate: Option<&'static str>,
}

impl DisabledFieldDropper {
    pub fn new(gates: &FeatureGates) -> Self {
        let is_off =
            |gate: &FeatureGateSpec| gate.state != FeatureGateState::Absent && !gates.is_gate_enabled(gate);
        Self {
            disabled_gates: parse_gates(gates.level).into_iter().filter(is_off).collect(),
            gated_fields: RwLock::default(),
        }
    }

    /// Drops from `new` the fields of each disabled gate that `old` does not use. Returns warnings for
    /// features that are not implemented.
    pub fn apply(&self, root: &Definition, new: &mut Value, old: Option<&Value>) -> Vec<String> {
        let mut warnings = Vec::new();
        let gated = self.gated_fields(root).filter(|gated| gated.all.matches(new));
        for fields in gated.iter().flat_map(|gated| &gated.by_gate) {
            let used = |object: &Value| {
                fields.iter().find(|gated_field| gated_field.is_used_in(object, &gated_field.path))
            };
            if let Some(first) = used(new).filter(|_| old.and_then(used).is_none()) {
                warnings.extend(first.warning());
                fields.iter().for_each(|gated_field| gated_field.remove(new, &gated_field.path));
            }
        }
        warnings
    }

    /// Returns the paths of gated fields in `root`, grouped by gate, or `None` if the schema is not built in.
    fn gated_fields(&self, root: &Definition) -> Option<Arc<GatedFields>> {
        if let Some(cached) = self.gated_fields.read().get(&root.name) {
            return Some(Arc::clone(cached));
        }
        let root = schema::builtin(root.level, &root.name)?;
        let mut search = GatedFieldFinder {
            disabled_gates: &self.disabled_gates,
            path: Vec::new(),
            visiting: Vec::new(),
            found: BTreeMap::new(),
        };
        search.visit_definition(&root);
        let mut all = PathTree::default();
        search.found.values().flatten().for_each(|field| all.insert(field.steps()));
        let found = Arc::new(GatedFields { by_gate: search.found.into_values().collect(), all });
        self.gated_fields.write().insert(root.name.clone(), Arc::clone(&found));
        Some(found)
    }
}

impl GatedFieldPath {
    fn steps(&self) -> impl Iterator<Item = Option<String>> {
        let names = std::iter::once(self.name).chain(self.holding);
        self.path.iter().cloned().chain(names.map(|name| Some(name.to_owned())))
    }

    fn warning(&self) -> Option<String> {
        let gate = self.unimplemented_gate?;
        let path = String::from_iter(self.path.iter().flat_map(|step| [step.as_deref().unwrap_or("*"), "."]));
        Some(format!("{path}{}: dropped, the feature {gate} is not implemented", self.name))
    }

    fn is_set_on(&self, parent: &Value) -> bool {
        let holds = |value: &Value, inner| value.field(inner).is_some_and(|inner: &Value| inner != "");
        parent.field(self.name).is_some_and(|field| self.holding.is_none_or(|inner| holds(field, inner)))
    }

    fn is_used_in(&self, value: &Value, path: &[Option<String>]) -> bool {
        match (value, path) {
            (Value::Array(list), _) => list.iter().any(|element| self.is_used_in(element, path)),
            (_, [Some(name), rest @ ..]) => value.field(name).is_some_and(|next| self.is_used_in(next, rest)),
            (Value::Object(map), [None, rest @ ..]) => map.values().any(|next| self.is_used_in(next, rest)),
            _ => self.is_set_on(value),
        }
    }

    fn remove(&self, value: &mut Value, path: &[Option<String>]) {
        let is_here = path.is_empty() && self.is_set_on(value);
        match (value, path) {
            (Value::Array(list), _) => list.iter_mut().for_each(|element| self.remove(element, path)),
            (Value::Object(map), []) if is_here => _ = map.remove(self.name),
            (Value::Object(map), [step, rest @ ..]) => {
                let next = map.iter_mut().filter(|(key, _)| step.as_ref().is_none_or(|name| name == *key));
                next.for_each(|(_, next)| self.remove(next, rest));
            }
            _ => {}
        }
    }
}

/// Walks a schema to find its feature-gated fields.
struct GatedFieldFinder<'s> {
    disabled_gates: &'s [FeatureGateSpec],
    path: Vec<Option<String>>,
    /// The definitions that are being visited, to stop at recursive ones such as `JSONSchemaProps`.
    visiting: Vec<&'s str>,
    found: BTreeMap<&'static str, Vec<GatedFieldPath>>,
}

impl<'s> GatedFieldFinder<'s> {
    fn visit_definition(&mut self, definition: &'s Definition) {
        if self.visiting.contains(&definition.name.as_str()) {
            return;
        }
        let short = definition.name.trim_start_matches("io.k8s.api.");
        for gate in self.disabled_gates {
            let missing = (gate.state == FeatureGateState::Unimplemented).then_some(gate.name);
            for &GatedField { name, required_subfield: holding, .. } in
                gate.fields.iter().filter(|field| field.owner == short)
            {
                let gated_field =
                    GatedFieldPath { path: self.path.clone(), name, holding, unimplemented_gate: missing };
                self.found.entry(gate.name).or_default().push(gated_field);
            }
        }
        self.visiting.push(&definition.name);
        // As upstream, a StatefulSet's claim templates are validated whole. Fields are dropped from the claims.
        for property in definition.properties.iter().filter(|it| it.name != "volumeClaimTemplates") {
            self.visit_child(Some(property.name.clone()), &property.schema.ty);
        }
        self.visiting.pop();
    }

    fn visit_child(&mut self, step: Option<String>, mut ty: &'s Type) {
        while let Type::List(element) = ty {
            ty = &element.ty;
        }
        self.path.push(step);
        match ty {
            Type::Struct(definition) => self.visit_definition(definition.get()),
            Type::Map(value) => self.visit_child(None, &value.ty),
            _ => {}
        }
        self.path.pop();
    }
}
