//! Takes the fields of gates that are off out of objects.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::RwLock;
use serde_json::Value;

use super::{FeatureGates, Field, Gate, State, table};
use crate::pointer::Reach;
use crate::schema::{self, Definition, Type};

/// The gates that are off, and where in the objects of each built-in kind their fields lie.
#[derive(Debug)]
#[doc(hidden)]
pub struct Dropped {
    off: Vec<Gate>,
    /// By the name of the definition; found when a kind is first written, so that a start parses no schema for this.
    places: RwLock<HashMap<String, Arc<[Vec<Place>]>>>,
}

/// One field of a gate in one kind.
#[derive(Debug)]
struct Place {
    /// To the structures that may have it, through lists; `None` is every value of a map.
    way: Vec<Option<String>>,
    name: &'static str,
    holding: Option<&'static str>,
    /// The gate, if it is off because nothing honours the field.
    missing: Option<&'static str>,
}

impl Dropped {
    #[doc(hidden)]
    pub fn new(gates: &FeatureGates) -> Self {
        let is_off = |gate: &Gate| gate.state != State::Absent && !gates.has(gate);
        Self { off: table(gates.level).into_iter().filter(is_off).collect(), places: RwLock::default() }
    }

    /// Takes out of `new` the fields of each gate that `old` makes no use of. Returns warnings about those that are not implemented.
    #[doc(hidden)]
    pub fn apply(&self, root: &Definition, new: &mut Value, old: Option<&Value>) -> Vec<String> {
        let mut warnings = Vec::new();
        for places in self.places(root).iter().flat_map(|gates| gates.iter()) {
            let used = |object: &Value| places.iter().find(|place| place.is_in(object, &place.way));
            if let Some(first) = used(new).filter(|_| old.and_then(used).is_none()) {
                warnings.extend(first.warning());
                places.iter().for_each(|place| place.remove(new, &place.way));
            }
        }
        warnings
    }

    /// For each gate that has fields in these objects, where. Schemas that are not built in have none.
    fn places(&self, root: &Definition) -> Option<Arc<[Vec<Place>]>> {
        if let Some(known) = self.places.read().get(&root.name) {
            return Some(Arc::clone(known));
        }
        let root = schema::builtin_at(root.level, &root.name)?;
        let mut search =
            Search { off: &self.off, way: Vec::new(), inside: Vec::new(), found: BTreeMap::new() };
        search.definition(&root);
        let found: Arc<[_]> = search.found.into_values().collect();
        self.places.write().insert(root.name.clone(), Arc::clone(&found));
        Some(found)
    }
}

impl Place {
    fn warning(&self) -> Option<String> {
        let gate = self.missing?;
        let way = String::from_iter(self.way.iter().flat_map(|step| [step.as_deref().unwrap_or("*"), "."]));
        Some(format!("{way}{}: dropped, the feature {gate} is not implemented", self.name))
    }

    fn is_at(&self, holder: &Value) -> bool {
        let holds = |value: &Value, inner| value.field(inner).is_some_and(|inner: &Value| inner != "");
        holder.field(self.name).is_some_and(|field| self.holding.is_none_or(|inner| holds(field, inner)))
    }

    fn is_in(&self, value: &Value, way: &[Option<String>]) -> bool {
        match (value, way) {
            (Value::Array(list), _) => list.iter().any(|element| self.is_in(element, way)),
            (_, [Some(name), rest @ ..]) => value.field(name).is_some_and(|next| self.is_in(next, rest)),
            (Value::Object(map), [None, rest @ ..]) => map.values().any(|next| self.is_in(next, rest)),
            _ => self.is_at(value),
        }
    }

    fn remove(&self, value: &mut Value, way: &[Option<String>]) {
        let is_here = way.is_empty() && self.is_at(value);
        match (value, way) {
            (Value::Array(list), _) => list.iter_mut().for_each(|element| self.remove(element, way)),
            (Value::Object(map), []) if is_here => _ = map.remove(self.name),
            (Value::Object(map), [step, rest @ ..]) => {
                let next = map.iter_mut().filter(|(key, _)| step.as_ref().is_none_or(|name| name == *key));
                next.for_each(|(_, next)| self.remove(next, rest));
            }
            _ => {}
        }
    }
}

/// A way through a schema.
struct Search<'s> {
    off: &'s [Gate],
    way: Vec<Option<String>>,
    /// The definitions on the way; that of schemas holds itself.
    inside: Vec<&'s str>,
    found: BTreeMap<&'static str, Vec<Place>>,
}

impl<'s> Search<'s> {
    fn definition(&mut self, definition: &'s Definition) {
        if self.inside.contains(&definition.name.as_str()) {
            return;
        }
        let short = definition.name.trim_start_matches("io.k8s.api.");
        for gate in self.off {
            let missing = (gate.state == State::Missing).then_some(gate.name);
            for &Field { name, holding, .. } in gate.fields.iter().filter(|field| field.owner == short) {
                let place = Place { way: self.way.clone(), name, holding, missing };
                self.found.entry(gate.name).or_default().push(place);
            }
        }
        self.inside.push(&definition.name);
        for property in &definition.properties {
            self.below(Some(property.name.clone()), &property.schema.ty);
        }
        self.inside.pop();
    }

    fn below(&mut self, step: Option<String>, mut ty: &'s Type) {
        while let Type::List(element) = ty {
            ty = &element.ty;
        }
        self.way.push(step);
        match ty {
            Type::Struct(definition) => self.definition(definition.get()),
            Type::Map(value) => self.below(None, &value.ty),
            _ => {}
        }
        self.way.pop();
    }
}
