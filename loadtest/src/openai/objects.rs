//! Objects that the mock keeps: responses and conversations.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use serde_json::{Value, json};

/// Most responses that are kept; then all are forgotten.
const KEPT_MAX: usize = 10_000;

/// The responses by their id, and how often each is still reported as running.
#[derive(Debug, Default)]
pub(crate) struct Objects {
    responses: Mutex<HashMap<String, (Value, u32)>>,
    conversations: AtomicU64,
}

impl Objects {
    /// Keeps a complete response unless its request says not to. Returns what the client gets: of a
    /// background response only its id and status.
    pub(crate) fn keep(&self, response: Value, request: &Value) -> Value {
        let background = request["background"] == true;
        if request["store"] == false && !background {
            return response;
        }
        let id = response["id"].as_str().unwrap_or_default().to_owned();
        let sent = if background {
            running(&response, "queued")
        } else {
            response.clone()
        };
        let mut kept = self
            .responses
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if kept.len() >= KEPT_MAX {
            kept.clear();
        }
        kept.insert(id, (response, u32::from(background)));
        sent
    }

    /// Answers a request about an object; `None` if there is no such path or object.
    pub(crate) fn answer(&self, method: &str, parts: &[&str]) -> Option<Value> {
        let list = json!({"object": "list", "data": [], "first_id": null, "last_id": null, "has_more": false});
        let item = |id| json!({"type": "message", "id": id, "status": "completed", "role": "user", "content": []});
        Some(match (method, parts) {
            ("GET", ["responses", id]) => self.read(id),
            ("GET", ["responses", _, "input_items"]) => list,
            ("DELETE", ["responses", id]) => {
                json!({"id": id, "object": "response", "deleted": true})
            }
            ("POST", ["responses", id, "cancel"]) => running(&self.read(id), "cancelled"),
            ("POST", ["conversations"]) => {
                let number = self.conversations.fetch_add(1, Ordering::Relaxed);
                conversation(&format!("conv_mock_{number}"))
            }
            ("GET" | "POST", ["conversations", id]) => conversation(id),
            ("DELETE", ["conversations", id]) => {
                json!({"id": id, "object": "conversation.deleted", "deleted": true})
            }
            ("GET" | "POST", ["conversations", _, "items"]) => list,
            ("GET", ["conversations", _, "items", id]) => item(*id),
            ("DELETE", ["conversations", id, "items", _]) => conversation(id),
            _ => return None,
        })
    }

    fn read(&self, id: &str) -> Value {
        let mut kept = self
            .responses
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        match kept.get_mut(id) {
            Some((response, 0)) => response.clone(),
            Some((response, left)) => {
                *left -= 1;
                running(response, "in_progress")
            }
            None => {
                json!({"id": id, "object": "response", "created_at": 1, "status": "completed", "output": [], "model": "mock"})
            }
        }
    }
}

fn running(response: &Value, status: &str) -> Value {
    let mut response = response.clone();
    response["status"] = json!(status);
    response["output"] = json!([]);
    response["usage"] = Value::Null;
    response["background"] = json!(true);
    response
}

fn conversation(id: &str) -> Value {
    json!({"id": id, "object": "conversation", "created_at": 1, "metadata": {}})
}
