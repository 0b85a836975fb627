//! The time at which a connection has last transferred data, and the signal that cuts the connection.

use std::future::poll_fn;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use futures_util::task::AtomicWaker;
use tokio::time::Instant;

use crate::primary::PrimaryConnection;
use crate::silent_nodes::RemoteTask;

/// Belongs to one connection, UDP flow or HTTP request.
#[derive(Debug)]
pub struct Progress {
    began: Instant,
    /// Time of the last transfer, in milliseconds after `began`.
    moved_ms: AtomicU64,
    is_cut: AtomicBool,
    waker: AtomicWaker,
    /// For an HTTP request, the connection of its client. A request that is stuck can only be ended with this connection.
    connection: Option<Arc<Progress>>,
    /// The task at the other end, if it runs on another node.
    pub remote: OnceLock<RemoteTask>,
    /// This is boxed to save memory, because few connections lead to a primary task.
    pub primary: OnceLock<Box<PrimaryConnection>>,
}

impl Progress {
    pub fn new() -> Arc<Self> {
        Self::begin(None)
    }

    pub fn of_request(connection: &Arc<Self>) -> Arc<Self> {
        Self::begin(Some(connection.clone()))
    }

    fn begin(connection: Option<Arc<Self>>) -> Arc<Self> {
        Arc::new(Self {
            began: Instant::now(),
            moved_ms: AtomicU64::new(0),
            is_cut: AtomicBool::new(false),
            waker: AtomicWaker::new(),
            connection,
            remote: OnceLock::new(),
            primary: OnceLock::new(),
        })
    }

    pub fn record(&self) {
        let now = Instant::now();
        for progress in [Some(self), self.connection.as_deref()].into_iter().flatten() {
            progress.moved_ms.store((now - progress.began).as_millis() as u64, Ordering::Relaxed);
        }
    }

    pub fn moved_at(&self) -> Instant {
        self.began + Duration::from_millis(self.moved_ms.load(Ordering::Relaxed))
    }

    pub fn cut(&self) {
        let connection = self.connection.as_deref().unwrap_or(self);
        connection.is_cut.store(true, Ordering::Release);
        connection.waker.wake();
    }

    pub fn is_cut(&self) -> bool {
        self.is_cut.load(Ordering::Acquire)
    }

    /// Returns the error with which the connection must be reset. Only one task can wait at a time.
    pub fn wait_until_cut(&self) -> impl Future<Output = io::Error> {
        poll_fn(|context| {
            self.waker.register(context.waker());
            if self.is_cut() { Poll::Ready(io::ErrorKind::ConnectionAborted.into()) } else { Poll::Pending }
        })
    }
}
