//! `annulus kube` in a build without the feature `kube`: every call fails and names the build that has it.
//!
//! It takes the place of the crate `annulus-kubectl`, so that the rest of the command line is the same in both builds.

use annulus_command::exit::Failure;
use args::Kube;

/// Fails without contacting anything.
#[expect(clippy::unused_async, reason = "the same signature as in the build with the feature")]
pub(crate) async fn run(_: Kube) -> Result<(), Failure> {
    Err(Failure::Usage(
        "this build has no Kubernetes commands; run `cargo build --release --package annulus`, and use \
         target/release/annulus"
            .to_owned(),
    ))
}

pub(crate) mod args {
    use std::ffi::OsString;

    use clap::{Args, Parser};

    /// Any arguments, because the build with the feature may accept them.
    #[derive(Debug, Args)]
    #[command(disable_help_flag = true)]
    pub(crate) struct Kube {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
        arguments: Vec<OsString>,
    }

    #[derive(Debug, Parser)]
    #[command(name = "kubectl annulus")]
    pub(crate) struct Plugin {
        #[command(flatten)]
        pub(crate) kube: Kube,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::args::Plugin;

    #[test]
    fn the_error_names_the_build_that_has_the_commands() {
        let plugin = Plugin::try_parse_from(["kubectl-annulus", "status", "-n", "shop", "--help"]).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let error = runtime.block_on(super::run(plugin.kube)).unwrap_err().to_string();
        assert!(error.contains("cargo build --release --package annulus"), "{error}");
    }
}
