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

files![
    "audit.js",
    "base.css",
    "bytes.js",
    "changes.js",
    "chart.js",
    "confirmation.js",
    "difference.js",
    "dom.js",
    "draft.js",
    "editor.js",
    "escapes.js",
    "faults.js",
    "format.js",
    "health.js",
    "http.js",
    "icon.svg",
    "index.html",
    "json.js",
    "key_panel.js",
    "keys.js",
    "keyspace.js",
    "keyspace_list.js",
    "keyspace_locks.js",
    "line_edits.js",
    "listing.js",
    "live.js",
    "locks.js",
    "main.js",
    "member_page.js",
    "member_table.js",
    "members.js",
    "overview.js",
    "parts.css",
    "parts.js",
    "past.js",
    "pictures.css",
    "plain_keys.js",
    "revision_times.js",
    "rights.js",
    "ring.js",
    "ring_layout.js",
    "ring_tracks.js",
    "role.js",
    "route.js",
    "session.js",
    "shell.js",
    "sign_in.js",
    "slow.js",
    "source.js",
    "storage.js",
    "store.js",
    "timeline.js",
    "toast.js",
    "top.js",
    "traffic.js",
    "transactions.js",
    "usage.js",
    "value.js",
    "watches.js",
];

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

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_list_has_every_file_of_the_folder() {
        let entries = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/web")).unwrap();
        let mut names: Vec<String> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        assert_eq!(Vec::from_iter(FILES.iter().map(|file| file.name)), names, "update `files!`, in sorted order");
    }

    #[test]
    fn every_file_has_a_type_that_a_browser_accepts() {
        for file in FILES {
            assert_ne!(file.content_type(), "application/octet-stream", "{}", file.name);
        }
    }

    #[test]
    fn only_listed_names_are_found() {
        assert_eq!(File::find("").unwrap().name, "index.html");
        assert!(["../Cargo.toml", "/main.js", "main"].into_iter().all(|name| File::find(name).is_none()));
    }
}
