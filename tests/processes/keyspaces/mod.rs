//! Keyspaces with real members, through the JSON gateway and the command line.

mod access;
mod commands;
mod faults;
mod scene;
