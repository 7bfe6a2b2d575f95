//! Policies, rights and tokens.

mod keyspaces;
mod policies;
mod rights;
mod tokens;
