//! Arguments of `init`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use annulus_command::credentials::Credentials;
use annulus_command::input;
use annulus_command::output::Format;
use annulus_node::config::DEFAULT_ADMIN_PORT;
use annulus_types::member::MAX_PARTITIONS;
use clap::Args;
use http::uri::Authority;

#[derive(Debug, Args)]
#[command(
    after_help = "Run `annulus node` on each machine, with an empty data folder and a unique name. `init` waits for the \
     nodes, creates the store, and returns when all members are ready. It is safe to repeat: an existing store keeps its \
     members and its data. With --tls, a store whose access rules were never changed gets the rule for `owner`.\n\n\
     Examples:\n  annulus init 10.0.0.1 10.0.0.2 10.0.0.3 --tls certs\n  annulus init 10.0.0.1 10.0.0.2 10.0.0.3 --open"
)]
pub(crate) struct Init {
    /// Admin addresses (HOST or HOST:PORT) of all nodes; the default port is 7170
    #[arg(required = true, value_name = "ADDRESS", value_delimiter = ',', value_parser = admin_address)]
    pub(crate) nodes: Vec<Authority>,
    /// Number of partitions, a power of two. It can't be changed later [default: 128]
    #[arg(long, value_name = "COUNT", value_parser = partitions)]
    pub(crate) partitions: Option<u32>,
    /// Number of replicas of each key [default: 3. With fewer nodes, it rises as you add members]
    #[arg(long, value_name = "COUNT", value_parser = input::replicas, allow_negative_numbers = true)]
    pub(crate) replicas: Option<u32>,
    /// Create a store that requires TLS and credentials. Creates certificates in DIR, or adds hosts to them, and creates the user `owner`
    /// with all rights. The nodes need three of these files, so start them while `init` waits
    #[arg(long, value_name = "DIR")]
    pub(crate) tls: Option<PathBuf>,
    /// Create a store that requires no credentials, although other machines can reach it
    #[arg(long, conflicts_with = "tls")]
    pub(crate) open: bool,
    /// Time to wait for the nodes and the store
    #[arg(long, default_value = "5m", value_parser = input::duration, value_name = "DURATION")]
    pub(crate) timeout: Duration,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
    #[command(flatten)]
    pub(crate) credentials: Credentials,
}

fn admin_address(text: &str) -> Result<Authority, String> {
    let with_port = match text.parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, DEFAULT_ADMIN_PORT).to_string(),
        Err(_) if text.ends_with(']') || !text.contains(':') => format!("{text}:{DEFAULT_ADMIN_PORT}"),
        Err(_) => text.to_owned(),
    };
    let is_complete =
        |address: &Authority| !address.host().is_empty() && address.port_u16().is_some_and(|port| port > 0);
    let address = with_port.parse().ok().filter(|address| is_complete(address) && !text.contains('@'));
    address.ok_or_else(|| format!("write a host, or a host and a port, such as 10.0.0.1:{DEFAULT_ADMIN_PORT}"))
}

fn partitions(text: &str) -> Result<u32, String> {
    let count = text.parse::<u32>().ok().filter(|count| count.is_power_of_two() && *count <= MAX_PARTITIONS);
    count.ok_or_else(|| format!("write a power of two from 1 to {MAX_PARTITIONS}, such as 128"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_without_a_port_gets_the_admin_port() {
        for (typed, meant) in
            [("a", "a:7170"), ("a:1", "a:1"), ("::1", "[::1]:7170"), ("[::1]", "[::1]:7170"), ("[::1]:2", "[::1]:2")]
        {
            assert_eq!(admin_address(typed).unwrap(), meant);
        }
        for wrong in ["", ":1", "a:", "a:0", "a:65536", "a b", "http://a:1", "me@a", "a/b"] {
            assert!(admin_address(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn partitions_are_a_power_of_two() {
        assert_eq!([partitions("1"), partitions("4096")], [Ok(1), Ok(4096)]);
        assert!(["0", "100", "8192", "-1", "x"].iter().all(|wrong| partitions(wrong).is_err()));
    }
}
