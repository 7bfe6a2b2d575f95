//! Keyspaces with real members, through the JSON gateway and the command line.

pub(crate) mod access;
mod balance;
mod commands;
mod faults;
mod named;
mod reading;
pub(crate) mod scene;
