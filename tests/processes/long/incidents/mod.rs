//! The reports about a store, and its quotas, while members fail.

mod audit;
mod health;
mod load_and_space;
mod owners;
mod quotas;
mod reports;
mod scene;
mod timeline;
