//! TCP connections that another thread can close.
//!
//! # Why a mutex
//!
//! A duplicate of each socket would halve the number of connections that the limit on open files allows. The mutex is held only during
//! calls that don't block.

use std::io;
use std::net::Shutdown;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use slab::Slab;
use socket2::SockRef;
use tokio::net::TcpStream;

/// A set of open connections.
#[derive(Debug, Clone, Default)]
pub struct Sockets(Arc<Mutex<Slab<Arc<Mutex<TcpStream>>>>>);

/// A connection that is in a [`Sockets`] until it is dropped.
#[derive(Debug)]
pub struct Closable {
    stream: Arc<Mutex<TcpStream>>,
    sockets: Sockets,
    key: usize,
}

impl Sockets {
    /// Adds a connection.
    pub fn add(&self, stream: TcpStream) -> Closable {
        let stream = Arc::new(Mutex::new(stream));
        Closable { key: lock(&self.0).insert(Arc::clone(&stream)), stream, sockets: self.clone() }
    }

    /// Ends all connections, and returns their number.
    pub fn close_all(&self) -> usize {
        let close = |stream: &Mutex<TcpStream>| SockRef::from(&*lock(stream)).shutdown(Shutdown::Both);
        lock(&self.0).iter().map(|(_, stream)| close(stream)).filter(io::Result::is_ok).count()
    }
}

impl Closable {
    pub(crate) fn with<T>(&self, call: impl FnOnce(Pin<&mut TcpStream>) -> T) -> T {
        call(Pin::new(&mut lock(&self.stream)))
    }
}

impl Drop for Closable {
    fn drop(&mut self) {
        lock(&self.sockets.0).remove(self.key);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
