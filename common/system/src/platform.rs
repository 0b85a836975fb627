//! The platform of this machine.

use model::object::node::Platform;

/// The architecture has the kernel's name, such as `x86_64` or `armv7l`, as in Docker.
pub fn of_this_machine() -> Platform {
    let kernel = nix::sys::utsname::uname().ok();
    let architecture = kernel.as_ref().and_then(|kernel| kernel.machine().to_str());
    Platform {
        architecture: architecture.unwrap_or(std::env::consts::ARCH).into(),
        os: std::env::consts::OS.into(),
    }
}
