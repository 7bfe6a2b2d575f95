//! Tests of repositories in folders and in an S3 server.

mod chains;
mod choices;
mod damage;
mod deletion;
mod faults;
mod fixture;
mod keyspaces;
mod locations;
mod reads;
mod round_trips;
mod rules;
mod support;
mod tls;
