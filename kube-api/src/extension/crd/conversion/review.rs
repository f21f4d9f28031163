//! `ConversionReview`s: what a webhook is asked, and what it may answer.

use http::StatusCode;
use kube_api_schema::nesting;
use kube_api_schema::object::{clear_meta, text};
use serde_json::{Value, json};

const GROUP: &str = "apiextensions.k8s.io";

/// The question for objects in another version. Who owns their fields is no business of the webhook, and is often half of an object.
pub(super) fn question(review: &str, uid: &str, version: &str, objects: &[&Value]) -> String {
    let bare = |object: &&Value| {
        let mut object = Value::clone(object);
        clear_meta(&mut object, "managedFields");
        object
    };
    let objects: Vec<Value> = objects.iter().map(bare).collect();
    let request = json!({"uid": uid, "desiredAPIVersion": version, "objects": objects});
    json!({"kind": "ConversionReview", "apiVersion": format!("{GROUP}/{review}"), "request": request})
        .to_string()
}

/// Why an answer with this status is none. What stands in it is not repeated.
pub(super) fn refusal(status: StatusCode) -> Option<String> {
    Some(match status {
        StatusCode::OK | StatusCode::CREATED | StatusCode::ACCEPTED => return None,
        StatusCode::BAD_REQUEST => "the server rejected our request for an unknown reason".to_owned(),
        StatusCode::NOT_FOUND => "the server could not find the requested resource".to_owned(),
        status if status.is_server_error() => {
            "an error on the server (\"unknown\") has prevented the request from succeeding".to_owned()
        }
        status => format!("the server answered {status}"),
    })
}

/// Reads an answer, or says in upstream's words why there is none.
pub(super) fn answer(review: &str, uid: &str, body: &[u8]) -> Result<Vec<Value>, String> {
    let mut answer = nesting::parse(body).map_err(|error| error.to_string())?;
    let (version, kind) = (text(&answer, "/apiVersion"), text(&answer, "/kind"));
    if review == "v1" && (version != "apiextensions.k8s.io/v1" || kind != "ConversionReview") {
        let expected = format!("{GROUP}/v1, Kind=ConversionReview");
        return Err(format!("expected webhook response of {expected}, got {version}, Kind={kind}"));
    }
    let response = answer.get_mut("response").filter(|response| response.is_object());
    let response = response.ok_or("no response provided")?;
    let found = text(response, "/uid");
    if review == "v1" && found != uid {
        return Err(format!("expected response.uid={uid:?}, got {found:?}"));
    }
    let (status, message) = (text(response, "/result/status"), text(response, "/result/message"));
    if status != "Success" {
        let said = format!("response.result.status was '{status}', not 'Success'");
        return Err(if message.is_empty() { said } else { message.to_owned() });
    }
    match response.get_mut("convertedObjects").map(Value::take) {
        Some(Value::Array(objects)) => Ok(objects),
        _ => Ok(Vec::new()),
    }
}
