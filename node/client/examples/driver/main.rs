//! The Rust driver of the scenarios for all clients. `tests/clients/scenarios/README.md` has the protocol.

mod operations;

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::{Value, json};
use tokio::task::AbortHandle;

use operations::{Failure, Objects, meaning};

fn main() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let (objects, mut running) = (Arc::new(Objects::default()), HashMap::<u64, (AbortHandle, Value)>::new());
    for line in std::io::stdin().lines() {
        let request: Value = serde_json::from_str(&line.expect("the input is text")).expect("a line is JSON");
        let number = request["n"].as_u64().expect("a request has a number");
        if request["op"] == "cancel" {
            request["target"].as_u64().and_then(|target| running.remove(&target)).inspect(|(task, _)| task.abort());
            respond(number, Ok(Value::Null));
            continue;
        }
        let (objects, client) = (Arc::clone(&objects), request["client"].clone());
        if request["op"] == "close" {
            // Each call has a clone of its client, so a program closes a client by dropping its calls.
            running.values().filter(|(_, of)| *of == client).for_each(|(task, _)| task.abort());
        }
        let task = runtime.spawn(async move { objects.run(&request).await });
        running.retain(|_, (task, _)| !task.is_finished());
        running.insert(number, (task.abort_handle(), client));
        runtime.spawn(async move {
            let ended =
                |error: tokio::task::JoinError| if error.is_panic() { Failure::Panicked } else { Failure::Cancelled };
            respond(number, task.await.unwrap_or_else(|error| Err(ended(error))));
        });
    }
    runtime.shutdown_background();
}

fn respond(number: u64, result: Result<Value, Failure>) {
    let (error, text) = match result {
        Ok(value) => return println!("{}", json!({"n": number, "ok": value})),
        Err(Failure::Library(error)) => (meaning(&error), error.to_string()),
        Err(Failure::Cancelled) => ("cancelled", String::new()),
        Err(Failure::Unsupported) => ("unsupported", String::new()),
        Err(Failure::Panicked) => ("other", "the driver has panicked".to_owned()),
    };
    println!("{}", json!({"n": number, "error": error, "text": text}));
}
