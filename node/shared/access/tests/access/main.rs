//! Policies, rights and tokens.

mod keyspaces;
mod limits;
mod policies;
mod rights;
mod tokens;
