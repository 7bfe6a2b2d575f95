//! A value that is built from files, and built again when they change.
//!
//! Contents are compared, not times: Kubernetes replaces the files of a volume through a symbolic link.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::error::Error;
use crate::pem::{Content, Pem};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

type Build<T> = dyn Fn(&[Content]) -> Result<T, Error> + Send + Sync;

pub(crate) struct Reloading<T> {
    sources: Vec<Pem>,
    build: Box<Build<T>>,
    state: Mutex<State<T>>,
}

struct State<T> {
    value: Arc<T>,
    /// The contents that `value` was built from.
    contents: Vec<Content>,
    checked_at: Instant,
    error: Option<Error>,
}

impl<T> Reloading<T> {
    /// `build` receives the contents in the order of `sources`.
    pub(crate) fn new(
        sources: Vec<Pem>,
        build: impl Fn(&[Content]) -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let contents = read_all(&sources)?;
        let state = State { value: Arc::new(build(&contents)?), contents, checked_at: Instant::now(), error: None };
        Ok(Self { sources, build: Box::new(build), state: Mutex::new(state) })
    }

    /// The value of the newest files that could be used.
    pub(crate) fn get(&self) -> Arc<T> {
        Arc::clone(&self.checked().value)
    }

    /// Returns the error that prevents the use of the current files.
    pub(crate) fn error(&self) -> Option<Error> {
        self.checked().error.clone()
    }

    fn checked(&self) -> MutexGuard<'_, State<T>> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.checked_at.elapsed() >= CHECK_INTERVAL {
            state.checked_at = Instant::now();
            let error = self.reload(&mut state).err();
            if let Some(error) = error.as_ref().filter(|_| state.error.is_none()) {
                tracing::warn!(%error, "the changed TLS files are ignored; the previous ones stay in use");
            }
            state.error = error;
        }
        state
    }

    fn reload(&self, state: &mut State<T>) -> Result<(), Error> {
        let contents = read_all(&self.sources)?;
        if contents != state.contents {
            state.value = Arc::new((self.build)(&contents)?);
            state.contents = contents;
            tracing::info!("the TLS files were reloaded");
        }
        Ok(())
    }
}

fn read_all(sources: &[Pem]) -> Result<Vec<Content>, Error> {
    sources.iter().map(Pem::read).collect()
}

impl<T> std::fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.sources.fmt(f)
    }
}
