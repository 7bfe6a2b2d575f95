//! The files of the web console. They are embedded as they are, so the build needs no Node.js.

/// One file of the folder `web`.
#[derive(Debug, Clone, Copy)]
pub struct File {
    /// Path below `/ui/`.
    pub name: &'static str,
    /// The content.
    pub bytes: &'static [u8],
}

macro_rules! files {
    ($($name:literal),* $(,)?) => {
        /// All files.
        pub const FILES: &[File] = &[$(File { name: $name, bytes: include_bytes!(concat!("../web/", $name)) }),*];
    };
}

files!["index.html"];

impl File {
    /// Returns the file with this name. The empty name is that of the page.
    pub fn find(name: &str) -> Option<Self> {
        let name = if name.is_empty() { "index.html" } else { name };
        FILES.iter().find(|file| file.name == name).copied()
    }

    /// Returns the value of `Content-Type`.
    pub fn content_type(self) -> &'static str {
        match self.name.rsplit('.').next() {
            Some("html") => "text/html; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            Some("svg") => "image/svg+xml",
            _ => "application/octet-stream",
        }
    }
}
