//! The limit on open files of this process. Every connection is an open file.

use std::error::Error;
use std::io;

#[cfg(unix)]
pub use unix::{limit, raise_limit};

/// Error codes of the system for too many open files.
#[cfg(unix)]
mod codes {
    use rustix::io::Errno;

    pub(super) const OF_PROCESS: i32 = Errno::MFILE.raw_os_error();
    pub(super) const OF_MACHINE: i32 = Errno::NFILE.raw_os_error();
}

#[cfg(not(unix))]
mod codes {
    /// `WSAEMFILE` of Windows.
    pub(super) const OF_PROCESS: i32 = 10024;
}

#[cfg(unix)]
mod unix {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    /// Raises the soft limit to the hard limit. Returns how many files the process can have open.
    ///
    /// Child processes inherit the limit, and some programs cannot handle files with numbers above 1024.
    pub fn raise_limit() -> usize {
        let allowed = getrlimit(Resource::Nofile).maximum;
        // If this fails, the soft limit stays.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: allowed, maximum: allowed });
        limit()
    }

    /// Returns the soft limit on open files.
    pub fn limit() -> usize {
        getrlimit(Resource::Nofile).current.map_or(usize::MAX, |files| usize::try_from(files).unwrap_or(usize::MAX))
    }
}

/// Returns `usize::MAX`, because Windows has no limit on open files.
#[cfg(not(unix))]
pub fn limit() -> usize {
    usize::MAX
}

/// Returns an explanation if `error` was caused by too many open files in the process or on the machine.
pub fn exhausted(error: &(dyn Error + 'static)) -> Option<String> {
    let causes = std::iter::successors(Some(error), |&error| error.source());
    let code = causes.filter_map(|cause| cause.downcast_ref::<io::Error>()?.raw_os_error()).last()?;
    match code {
        codes::OF_PROCESS => {
            Some(format!("too many open files: this process can have {}; raise the limit (ulimit -n)", limit()))
        }
        #[cfg(unix)]
        codes::OF_MACHINE => Some("too many open files on this machine; raise fs.file-max".to_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::fmt;

    use super::*;

    #[derive(Debug)]
    struct Outer(io::Error);

    impl fmt::Display for Outer {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("no connection")
        }
    }

    impl Error for Outer {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            Some(&self.0)
        }
    }

    #[test]
    fn descriptor_exhaustion_is_found_in_nested_errors() {
        let reason = |code| exhausted(&Outer(io::Error::from_raw_os_error(code)));
        assert!(reason(24).unwrap().contains(&format!("can have {}", limit())));
        assert!(reason(23).unwrap().contains("on this machine"));
        assert_eq!((reason(111), exhausted(&Outer(io::Error::other("24")))), (None, None));
    }

    #[test]
    fn the_limit_is_never_lowered() {
        let before = limit();
        assert!(raise_limit() >= before && limit() >= before);
    }
}
