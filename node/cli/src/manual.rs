//! Generates man pages and completion scripts from the clap definition.

use std::path::Path;
use std::{fs, io};

use annulus_command::exit::Failure;
use clap::CommandFactory;
use clap_complete::Shell;

use crate::args::Cli;

/// After `--`, bash completes the command that `lock` and `elect` run as if it were the whole line. clap's script completes only our own
/// options. `_command_offset` is part of the package bash-completion.
const COMMAND_IN_BASH: &str = r#"
_annulus_and_command() {
    local i
    for ((i = 1; i < COMP_CWORD; i++)); do
        if [[ ${COMP_WORDS[i]} == -- ]] && declare -F _command_offset >/dev/null; then
            _command_offset $((i + 1))
            return
        fi
    done
    _annulus "$@"
}
complete -F _annulus_and_command -o bashdefault -o default annulus
"#;

/// The completion script for a shell.
pub(crate) fn completions(shell: Shell) -> Vec<u8> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "annulus", &mut script);
    if shell == Shell::Bash {
        script.extend_from_slice(COMMAND_IN_BASH.as_bytes());
    }
    script
}

/// Writes `annulus.1`, and a page for each command such as `annulus-lock.1`.
pub(crate) fn write(folder: &Path) -> Result<(), Failure> {
    let failed =
        |error: io::Error| Failure::system(format!("the man pages can't be written to `{}`", folder.display()), &error);
    fs::create_dir_all(folder).map_err(failed)?;
    clap_mangen::generate_to(Cli::command(), folder).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_a_man_page() {
        let folder = tempfile::tempdir().unwrap();
        write(folder.path()).unwrap();
        for command in Cli::command().get_subcommands().filter(|command| !command.is_hide_set()) {
            let page = folder.path().join(format!("annulus-{}.1", command.get_name()));
            let text = fs::read_to_string(&page).unwrap_or_else(|error| panic!("{}: {error}", page.display()));
            assert!(text.contains(".SH SYNOPSIS"), "{}", page.display());
        }
    }

    #[test]
    fn bash_completes_the_command_after_two_hyphens() {
        let script = String::from_utf8(completions(Shell::Bash)).unwrap();
        assert!(script.contains("_annulus()") && script.ends_with(COMMAND_IN_BASH));
    }
}
