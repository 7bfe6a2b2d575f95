//! Watches with real members. The simulator checks their guarantees under many more faults.

mod api;
mod browsers;
mod command_line;
mod faults;
mod limits;
mod replacements;
mod resets;

use annulus_client::Client;
use annulus_harness::Store;

fn client(store: &Store, indices: &[usize]) -> Client {
    Client::builder(store.addresses(indices)).deadline(std::time::Duration::from_secs(60)).build().unwrap()
}
