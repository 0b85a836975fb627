//! Virtual time, and simulated processes: tokio runtimes whose clocks only advance when the simulation says so.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use model::time::{Clock, Monotonic, Timestamp};
use system::clock::SystemClock;
use system::shutdown::{BackgroundTasks, wake_ups};
use tokio::runtime::{Builder, EnterGuard, Runtime};
use tokio::task::JoinHandle;

/// Idle threads end early, because the simulation often looks at all threads.
const THREAD_IDLE_TIME: Duration = Duration::from_millis(2);

static UPTIME_MS: AtomicU64 = AtomicU64::new(0);
/// Virtual time starts at the last full minute, because TLS libraries compare certificates with the real clock.
static START: LazyLock<Duration> =
    LazyLock::new(|| Duration::from_secs(Duration::from_nanos(SystemClock.now().0).as_secs() / 60 * 60));

pub fn uptime() -> Duration {
    Duration::from_millis(UPTIME_MS.load(Ordering::Relaxed))
}

pub fn wall_time() -> Duration {
    *START + uptime()
}

pub fn advance_time(time: Duration) {
    UPTIME_MS.fetch_add(time.as_millis() as u64, Ordering::Relaxed);
}

#[derive(Default)]
pub struct VirtualClock {
    pub error_seconds: AtomicI64,
}

impl Clock for VirtualClock {
    fn now(&self) -> Timestamp {
        let error = self.error_seconds.load(Ordering::Relaxed) * 1_000_000_000;
        Timestamp((wall_time().as_nanos() as u64).saturating_add_signed(error))
    }

    fn monotonic(&self) -> Monotonic {
        Monotonic(uptime())
    }
}

/// Dropping the process kills it: its tasks end at their current `await`.
pub struct VirtualProcess {
    runtime: Option<Runtime>,
    main: JoinHandle<()>,
    ran_until: Duration,
}

impl VirtualProcess {
    pub fn start(main: impl Future<Output = ()> + Send + 'static) -> Self {
        let mut builder = Builder::new_current_thread();
        builder.enable_all().start_paused(true).event_interval(10_000).thread_keep_alive(THREAD_IDLE_TIME);
        let runtime = builder.build().expect("create a runtime");
        let _entered = runtime.enter();
        let main = BackgroundTasks::new().spawn(main);
        Self { runtime: Some(runtime), main, ran_until: uptime() }
    }

    /// Runs the tasks that timers and sockets have woken since the last call. Returns `true` if there were any, apart from
    /// the tasks of libraries.
    pub fn run(&mut self) -> bool {
        let before = wake_ups();
        let passed = uptime() - std::mem::replace(&mut self.ran_until, uptime());
        self.runtime().block_on(async {
            tokio::time::advance(passed).await;
            tokio::task::yield_now().await;
        });
        wake_ups() > before
    }

    pub fn has_ended(&self) -> bool {
        self.main.is_finished()
    }

    pub fn enter(&self) -> EnterGuard<'_> {
        self.runtime().enter()
    }

    fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("only `drop` takes the runtime")
    }
}

impl Drop for VirtualProcess {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
