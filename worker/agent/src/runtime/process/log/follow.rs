//! Notifies readers when a task's log has grown. All logs that are being followed share one inotify instance.

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::path::Path;
use std::sync::{Arc, Mutex};

use nix::errno::Errno;
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify, WatchDescriptor};
use system::shutdown::BackgroundTasks;
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;

/// Watches log folders for changes. The inotify instance is created when a log is followed for the first time, which
/// never happens on most nodes.
#[derive(Default)]
pub struct LogWatch {
    inner: Mutex<Option<Arc<LogWatchState>>>,
}

struct LogWatchState {
    inotify: AsyncFd<Descriptor>,
    /// Watched log folders, with a counter that changes when the log in the folder has grown.
    watched: Mutex<HashMap<WatchDescriptor, watch::Sender<u64>>>,
}

struct Descriptor(Inotify);

impl AsRawFd for Descriptor {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_fd().as_raw_fd()
    }
}

#[expect(
    deprecated,
    reason = "the other constructor is unsafe; it is sound for a descriptor that its value owns"
)]
fn readiness(inotify: Descriptor) -> io::Result<AsyncFd<Descriptor>> {
    AsyncFd::new(inotify)
}

impl LogWatch {
    /// Returns a counter that changes each time the log in `folder` grows.
    pub fn follow(&self, folder: &Path, tasks: &BackgroundTasks) -> io::Result<watch::Receiver<u64>> {
        let inner = self.inner(tasks)?;
        let mut watched = inner.watched.lock().expect("no holder panics");
        inner.forget_unwatched(&mut watched);
        let flags = AddWatchFlags::IN_MODIFY | AddWatchFlags::IN_CREATE;
        // inotify returns the existing watch descriptor for a folder that is already watched.
        let descriptor = inner.inotify.get_ref().0.add_watch(folder, flags)?;
        Ok(watched.entry(descriptor).or_insert_with(|| watch::channel(0).0).subscribe())
    }

    fn inner(&self, tasks: &BackgroundTasks) -> io::Result<Arc<LogWatchState>> {
        let mut inner = self.inner.lock().expect("no holder panics");
        if let Some(inner) = &*inner {
            return Ok(inner.clone());
        }
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
        let made =
            Arc::new(LogWatchState { inotify: readiness(Descriptor(inotify))?, watched: Mutex::default() });
        *inner = Some(made.clone());
        tasks.spawn_until_stopped(made.clone().dispatch_events());
        Ok(made)
    }
}

impl LogWatchState {
    async fn dispatch_events(self: Arc<Self>) {
        loop {
            let Ok(mut ready) = self.inotify.readable().await else { return };
            match self.inotify.get_ref().0.read_events() {
                Ok(events) => {
                    let mut watched = self.watched.lock().expect("no holder panics");
                    for event in events {
                        if event.mask.contains(AddWatchFlags::IN_Q_OVERFLOW) {
                            // The kernel has dropped events, so any log may have grown. Notify all readers.
                            watched.values().for_each(grown);
                        } else if let Some(sender) = watched.get(&event.wd) {
                            grown(sender);
                        }
                    }
                    self.forget_unwatched(&mut watched);
                }
                Err(Errno::EAGAIN) => ready.clear_ready(),
                Err(Errno::EINTR) => {}
                Err(_) => return,
            }
        }
    }

    fn forget_unwatched(&self, watched: &mut HashMap<WatchDescriptor, watch::Sender<u64>>) {
        watched.retain(|descriptor, sender| {
            let followed = sender.receiver_count() > 0;
            if !followed {
                let _ = self.inotify.get_ref().0.rm_watch(*descriptor); // fails if the folder was deleted
            }
            followed
        });
    }
}

fn grown(sender: &watch::Sender<u64>) {
    sender.send_modify(|count| *count = count.wrapping_add(1));
}
