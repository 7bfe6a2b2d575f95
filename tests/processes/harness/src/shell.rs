//! Runs the command line as a user does.

use std::path::Path;
use std::process::{Child, Output, Stdio};

use crate::child::annulus;
use crate::credentials::Credentials;

/// A shell with variables for one store.
#[derive(Debug, Clone)]
pub struct Shell<'a> {
    /// `ANNULUS_ENDPOINT`.
    pub endpoint: String,
    /// The working folder.
    pub folder: &'a Path,
    /// `ANNULUS_CA` and `ANNULUS_TOKEN_FILE`.
    pub credentials: Credentials,
}

impl Shell<'_> {
    /// Starts `annulus` with these arguments, which are separated by spaces.
    pub fn start(&self, arguments: &str) -> Child {
        let mut command = annulus();
        command.env("ANNULUS_ENDPOINT", &self.endpoint).envs(self.credentials.environment());
        command.current_dir(self.folder).args(arguments.split_whitespace());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the command starts")
    }

    /// Runs a command with an empty standard input, and checks its exit code. Returns its output and its errors.
    #[track_caller]
    pub fn run(&self, arguments: &str, code: i32) -> (String, String) {
        let Output { status, stdout, stderr } = self.start(arguments).wait_with_output().expect("the command ends");
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("the output is text");
        let (stdout, stderr) = (text(stdout), text(stderr));
        assert_eq!(status.code(), Some(code), "annulus {arguments}: {stdout}{stderr}");
        (stdout, stderr)
    }

    /// As [`Shell::run`], and checks that the output or the errors contain `expected`.
    #[track_caller]
    pub fn check(&self, arguments: &str, code: i32, expected: &str) {
        let (stdout, stderr) = self.run(arguments, code);
        assert!(stdout.contains(expected) || stderr.contains(expected), "annulus {arguments}: {stdout}{stderr}");
    }

    /// Writes a file in the working folder.
    pub fn write(&self, name: &str, content: &str) {
        std::fs::write(self.folder.join(name), content).expect("a file can be written");
    }

    /// Creates a token for a user in `USER.token`. Returns the shell of that user.
    pub fn add_user(&self, user: &str) -> Self {
        self.run(&format!("access token create {user} --file {user}.token"), 0);
        let mut shell = self.clone();
        shell.credentials.token_file = Some(self.folder.join(format!("{user}.token")));
        shell
    }
}
