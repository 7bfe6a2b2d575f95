//! Tests of the custom resources: their generated files, their validation rules and the examples.

mod examples;
mod manifests;
mod rules;
