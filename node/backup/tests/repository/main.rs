//! Tests of repositories in folders and in an S3 server.

mod chains;
mod damage;
mod deletion;
mod faults;
mod fixture;
mod locations;
mod round_trips;
mod support;
mod tls;
