//! The fence of the commands that write keys.

use annulus_client::lock::Fence;
use annulus_command::exit::Failure;
use clap::Args;

/// The variable in which `annulus lock` passes the fence of its exclusive lock.
pub(crate) const WRITE_FENCE: &str = "ANNULUS_WRITE_FENCE";

#[derive(Debug, Args)]
pub(crate) struct Fencing {
    /// Write only if TOKEN still holds the lock NAME [default: the exclusive lock of `annulus lock` or `annulus elect` around this command]
    #[arg(long, value_name = "NAME=TOKEN")]
    fence: Option<Fence>,
    /// Under `annulus lock`, write without its fence, for example to another store
    #[arg(long, conflicts_with = "fence")]
    no_fence: bool,
}

impl Fencing {
    /// Returns the fence of the command line, or else that of the environment.
    pub(crate) fn get(&self) -> Result<Option<Fence>, Failure> {
        match std::env::var(WRITE_FENCE).ok().filter(|text| self.fence.is_none() && !self.no_fence && !text.is_empty())
        {
            Some(text) => text.parse().map(Some).map_err(|error| Failure::Usage(format!("{WRITE_FENCE}: {error}"))),
            None => Ok(self.fence.clone()),
        }
    }
}
