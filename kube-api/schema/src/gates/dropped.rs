//! Drops the fields of disabled feature gates from objects.
#![expect(missing_docs, reason = "internal")]

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::RwLock;
use serde_json::Value;

use super::path_tree::{PathStep, PathTree};
use super::{FeatureGateSpec, FeatureGateState, FeatureGates, parse_gates};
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
    /// The path to the structs that may have the feature-gated field.
    path: Vec<PathStep>,
    name: &'static str,
    /// If set, the feature gate applies to the field only when the field contains this subfield.
    required_subfield: Option<&'static str>,
    /// The gate's name, if the gate is disabled because the feature is not implemented.
    unimplemented_gate: Option<&'static str>,
}

impl DisabledFieldDropper {
    pub fn new(gates: &FeatureGates) -> Self {
        let mut disabled_gates = parse_gates(gates.level);
        disabled_gates.retain(|gate| gate.state != FeatureGateState::Absent && !gates.is_gate_enabled(gate));
        Self { disabled_gates, gated_fields: RwLock::default() }
    }

    /// Drops from `new` the fields of each disabled gate that `old` does not use. Returns warnings for
    /// features that are not implemented.
    pub fn apply(&self, root: &Definition, new: &mut Value, old: Option<&Value>) -> Vec<String> {
        let Some(gated) = self.gated_fields(root) else { return Vec::new() };
        if !gated.all.matches(new) {
            return Vec::new();
        }

        let mut warnings = Vec::new();
        for fields in &gated.by_gate {
            let Some(used) = first_used(fields, new) else { continue };
            // As upstream, an object that already uses a feature may keep using all of its fields.
            if old.is_some_and(|old| first_used(fields, old).is_some()) {
                continue;
            }

            if let Some(warning) = used.warning() {
                warnings.push(warning);
            }
            for field in fields {
                field.remove(new, &field.path);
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
        for field in search.found.values().flatten() {
            all.insert(field.steps().into_iter());
        }

        let found = Arc::new(GatedFields { by_gate: search.found.into_values().collect(), all });
        self.gated_fields.write().insert(root.name.clone(), Arc::clone(&found));
        Some(found)
    }
}

fn first_used<'f>(fields: &'f [GatedFieldPath], object: &Value) -> Option<&'f GatedFieldPath> {
    fields.iter().find(|field| field.is_used_in(object, &field.path))
}

impl GatedFieldPath {
    /// Returns the whole path to the value whose presence means that the field is used.
    fn steps(&self) -> Vec<PathStep> {
        let mut steps = self.path.clone();
        steps.push(PathStep::Field(self.name.to_owned()));
        if let Some(subfield) = self.required_subfield {
            steps.push(PathStep::Field(subfield.to_owned()));
        }
        steps
    }

    fn warning(&self) -> Option<String> {
        let gate = self.unimplemented_gate?;
        let path: String = self.path.iter().flat_map(|step| [step.as_str(), "."]).collect();
        Some(format!("{path}{}: dropped, the feature {gate} is not implemented", self.name))
    }

    fn is_set_on(&self, parent: &Value) -> bool {
        let Some(field) = parent.field(self.name) else { return false };
        match self.required_subfield {
            Some(subfield) => field.field(subfield).is_some_and(|value| value != ""),
            None => true,
        }
    }

    fn is_used_in(&self, value: &Value, path: &[PathStep]) -> bool {
        match (value, path) {
            (Value::Array(list), _) => list.iter().any(|element| self.is_used_in(element, path)),
            (_, [PathStep::Field(name), rest @ ..]) => {
                value.field(name).is_some_and(|next| self.is_used_in(next, rest))
            }
            (Value::Object(map), [PathStep::AnyKey, rest @ ..]) => {
                map.values().any(|next| self.is_used_in(next, rest))
            }
            _ => self.is_set_on(value),
        }
    }

    fn remove(&self, value: &mut Value, path: &[PathStep]) {
        let is_here = path.is_empty() && self.is_set_on(value);
        match (value, path) {
            (Value::Array(list), _) => {
                for element in list {
                    self.remove(element, path);
                }
            }
            (Value::Object(map), []) if is_here => {
                map.remove(self.name);
            }
            (Value::Object(map), [step, rest @ ..]) => {
                for (key, next) in map {
                    if step.matches(key) {
                        self.remove(next, rest);
                    }
                }
            }
            _ => {}
        }
    }
}

/// Walks a schema to find its feature-gated fields.
struct GatedFieldFinder<'s> {
    disabled_gates: &'s [FeatureGateSpec],
    path: Vec<PathStep>,
    /// The definitions that are being visited, to stop at recursive ones such as `JSONSchemaProps`.
    visiting: Vec<&'s str>,
    found: BTreeMap<&'static str, Vec<GatedFieldPath>>,
}

impl<'s> GatedFieldFinder<'s> {
    fn visit_definition(&mut self, definition: &'s Definition) {
        if self.visiting.contains(&definition.name.as_str()) {
            return;
        }

        let owner = definition.name.trim_start_matches("io.k8s.api.");
        for gate in self.disabled_gates {
            let is_unimplemented = gate.state == FeatureGateState::Unimplemented;
            for field in gate.fields.iter().filter(|field| field.owner == owner) {
                self.found.entry(gate.name).or_default().push(GatedFieldPath {
                    path: self.path.clone(),
                    name: field.name,
                    required_subfield: field.required_subfield,
                    unimplemented_gate: is_unimplemented.then_some(gate.name),
                });
            }
        }

        self.visiting.push(&definition.name);
        // As upstream, a StatefulSet's claim templates are validated whole. Fields are dropped from the claims.
        for property in definition.properties.iter().filter(|it| it.name != "volumeClaimTemplates") {
            self.visit_child(PathStep::Field(property.name.clone()), &property.schema.ty);
        }
        self.visiting.pop();
    }

    fn visit_child(&mut self, step: PathStep, mut ty: &'s Type) {
        while let Type::List(element) = ty {
            ty = &element.ty;
        }
        self.path.push(step);
        match ty {
            Type::Struct(definition) => self.visit_definition(definition.get()),
            Type::Map(value) => self.visit_child(PathStep::AnyKey, &value.ty),
            _ => {}
        }
        self.path.pop();
    }
}
