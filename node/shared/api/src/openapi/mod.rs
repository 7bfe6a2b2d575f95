//! The description of the API in the format of OpenAPI 3.1.
//!
//! `openapi.json` is generated: edit `paths.json` or a body, and run `ANNULUS_REWRITE=1 cargo crate annulus-api`.

#[cfg(test)]
mod generate;
#[cfg(test)]
mod policy;
#[cfg(test)]
mod tests;

/// The document that members serve.
pub const DESCRIPTION: &str = include_str!("openapi.json");
