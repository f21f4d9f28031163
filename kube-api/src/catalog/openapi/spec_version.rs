//! The differences between OpenAPI v2 and v3.

use serde_json::{Map, Value, json};

/// The OpenAPI specification version of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OpenApiVersion {
    V2,
    V3,
}

/// The media types of response bodies.
const MEDIA_TYPES: &[&str] = &["application/json", "application/yaml"];

fn content(types: &[&str], schema: &Value) -> Map<String, Value> {
    types.iter().map(|ty| ((*ty).to_owned(), json!({"schema": schema}))).collect()
}

impl OpenApiVersion {
    /// Builds a `$ref` to a definition.
    pub(super) fn reference(self, name: &str) -> Value {
        let prefix = match self {
            Self::V2 => "#/definitions",
            Self::V3 => "#/components/schemas",
        };
        json!({"$ref": format!("{prefix}/{name}")})
    }

    /// Builds a path or query parameter.
    pub(super) fn parameter(self, location: &str, name: &str, ty: &str, description: &str) -> Value {
        let mut value = json!({"name": name, "in": location, "description": description});
        match self {
            Self::V2 => {
                value["type"] = ty.into();
                value["uniqueItems"] = true.into();
            }
            Self::V3 => value["schema"] = json!({"type": ty, "uniqueItems": true}),
        }
        if location == "path" {
            value["required"] = true.into();
        }
        value
    }

    /// Adds a request body with the schema `definition` to an operation.
    pub(super) fn add_request_body(self, operation: &mut Value, types: &[&str], definition: &str) {
        let reference = self.reference(definition);
        match self {
            Self::V2 => {
                operation["consumes"] = json!(types);
                let body = json!({"in": "body", "name": "body", "required": true, "schema": reference});
                if let Some(parameters) = operation["parameters"].as_array_mut() {
                    parameters.push(body);
                }
            }
            Self::V3 => {
                operation["requestBody"] = json!({"required": true});
                operation["requestBody"]["content"] = content(types, &reference).into();
            }
        }
    }

    /// Builds a response with the schema `definition`, or a plain text response if that is `None`.
    pub(super) fn response(self, description: &str, definition: Option<&str>) -> Value {
        let schema = definition.map_or_else(|| json!({"type": "string"}), |name| self.reference(name));
        match self {
            Self::V2 => json!({"description": description, "schema": schema}),
            Self::V3 => {
                let types = if definition.is_some() { MEDIA_TYPES } else { &["text/plain"] };
                let mut response = json!({"description": description});
                response["content"] = content(types, &schema).into();
                response
            }
        }
    }
}
