//! Opens the dashboard in the browser of this user.
//!
//! All users of this machine can see the arguments of a program, so the browser's command line must not contain the
//! secret token. The browser gets an address with a different code, which only works for programs of the same user, and
//! redirects to the real address. A file with the redirection would not work: browsers from Snap and Flatpak cannot
//! read it.

use std::net::{SocketAddr, SocketAddrV4};
use std::process::Stdio;

use tokio::process::Command;

/// Opens an address in the user's browser. Does nothing if there is no browser, for example without a graphical
/// session.
pub fn open(address: &str) {
    for line in browsers(|name| std::env::var(name).ok().filter(|value| !value.is_empty())) {
        let line = if line.contains("%s") { line } else { format!("{line} %s") };
        let mut words = line.split_whitespace().map(|word| word.replace("%s", address));
        let mut command = Command::new(words.next().unwrap_or_default());
        // Starts the browser in its own process group, so that Ctrl-C stops only the dashboard.
        command.args(words).process_group(0);
        if command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().is_ok() {
            return;
        }
    }
}

/// Returns the command lines that can open an address, in the order in which to try them. `%s` is replaced by the
/// address.
fn browsers(variable: impl Fn(&str) -> Option<String>) -> Vec<String> {
    if variable("SUDO_UID").is_some() {
        return Vec::new(); // browsers refuse to run as root in the session of another user
    }
    let is_graphical = ["DISPLAY", "WAYLAND_DISPLAY"].into_iter().any(|name| variable(name).is_some());
    match variable("BROWSER") {
        Some(browsers) => {
            browsers.split(':').filter(|line| !line.trim().is_empty()).map(Into::into).collect()
        }
        None if is_graphical => vec!["xdg-open".into(), "open".into()],
        None => Vec::new(),
    }
}

/// Returns `true` if the client of a connection on this machine runs as the same user as this program.
pub fn is_same_user(client: SocketAddr, server: SocketAddr) -> bool {
    let (SocketAddr::V4(client), SocketAddr::V4(server)) = (client, server) else { return false };
    let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap_or_default();
    owner(&sockets, client, server) == Some(nix::unistd::geteuid().as_raw())
}

/// Returns the user ID of the socket at `local` that is connected to `remote`, from the content of `/proc/net/tcp`.
fn owner(sockets: &str, local: SocketAddrV4, remote: SocketAddrV4) -> Option<u32> {
    let hex = |address: SocketAddrV4| {
        format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port())
    };
    let local = hex(local);
    let remote = hex(remote);
    sockets.lines().find_map(|line| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let is_found = columns.get(1) == Some(&&*local) && columns.get(2) == Some(&&*remote);
        if is_found { columns.get(7)?.parse().ok() } else { None }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn browser_is_opened_only_in_the_session_of_the_user() {
        #[rustfmt::skip]
        let cases = [ // environment, browsers
            (&[][..],                                         &[][..]),
            (&[("DISPLAY", ":0")],                            &["xdg-open", "open"]),
            (&[("WAYLAND_DISPLAY", "wayland-0")],             &["xdg-open", "open"]),
            (&[("BROWSER", "firefox:w3m %s:")],               &["firefox", "w3m %s"]),
            (&[("DISPLAY", ":0"), ("SUDO_UID", "1000")],      &[]),
        ];
        for (environment, expected) in cases {
            let variable = |name: &str| {
                environment.iter().find(|(set, _)| *set == name).map(|(_, value)| (*value).to_owned())
            };
            assert_eq!(browsers(variable), expected, "{environment:?}");
        }
    }

    #[test]
    fn owner_of_a_connection_is_found() {
        let sockets =
            "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:22B8 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 1 1 0 100 0 0 10 0
   1: 0100007F:22B8 0100007F:D431 01 00000000:00000000 00:00000000 00000000  1000        0 2 1 0 20 4 0 10 -1
   2: 0100007F:D431 0100007F:22B8 01 00000000:00000000 00:00000000 00000000  1001        0 3 1 0 20 4 0 10 -1
";
        let address = |port| SocketAddrV4::new([127, 0, 0, 1].into(), port);
        assert_eq!(owner(sockets, address(0xD431), address(0x22B8)), Some(1001));
        assert_eq!(owner(sockets, address(0xD432), address(0x22B8)), None);
        assert_eq!(owner("", address(1), address(2)), None);
    }

    #[tokio::test]
    async fn own_connection_belongs_to_the_same_user() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let server = listener.local_addr().expect("an address");
        let stream = tokio::net::TcpStream::connect(server).await.expect("connect");
        assert!(is_same_user(stream.local_addr().expect("an address"), server));
    }
}
