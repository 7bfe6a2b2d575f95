//! Policies, rights and tokens.

mod policies;
mod rights;
mod tokens;
