//! Keyspaces with real members, through the JSON gateway and the command line.

pub(crate) mod access;
mod commands;
mod faults;
pub(crate) mod scene;
