//! The reports about a store, and its quotas, while members fail.

mod audit;
mod quotas;
mod reports;
mod scene;
