//! The address of a server.

use std::{
    fmt, io,
    net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV4},
    path::{Path, PathBuf},
};

use crate::base::text::{is_blank, split_list, unquote};

const EXAMPLE: &str = "orders.internal:7000";

/// The address of a server: `host:port`, where the host is a name or an IP address, or `unix:` and the path of a Unix
/// domain socket.
///
/// A host name is resolved each time a connection is opened. If it has several IP addresses, a client connects to the first
/// one that responds, and a server listens on the first one that belongs to its host. `unix:@name` is an abstract socket, which has a name but no
/// file and exists only on Linux. Text that starts with `unix:` is never parsed as a host.
///
/// White space and quotes around the text are ignored. A link-local IPv6 address has the number or the name of its interface as its
/// zone: `[fe80::11%3]:7000` or `[fe80::11%eth0]:7000`. An IPv4 address can have brackets too, so that the template `[$IP]:7000`
/// works for both versions.
///
/// ```
/// use rpcnet::Address;
///
/// let address = Address::from("unix:/run/orders.sock");
/// assert_eq!(address.path(), Some("/run/orders.sock".as_ref()));
/// assert_eq!(address, Address::from(std::path::Path::new("/run/orders.sock")));
/// assert_eq!(Address::from("127.0.0.1:7000").socket_addr(), Some(([127, 0, 0, 1], 7000).into()));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address(AddressKind);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum AddressKind {
    Socket(SocketAddr),
    HostPort(String),
    /// A path, or the name of an abstract socket after a zero byte, which is Linux's own notation.
    Unix(PathBuf),
}

impl Address {
    /// Parses a list of servers, such as the value of an environment variable.
    ///
    /// Commas, semicolons and white space separate the addresses. Quotes and empty items are ignored, so the list can be empty.
    ///
    /// ```
    /// use rpcnet::Address;
    ///
    /// assert_eq!(Address::parse_list("a:7946, b:7946,\n")?, ["a:7946".into(), "b:7946".into()]);
    /// assert_eq!(Address::parse_list("")?, []);
    /// # Ok::<(), std::io::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an error with the position of the first address that is not [connectable](Self::check_connectable), and its correct
    /// form. It does not quote the address, which can be a secret in the wrong variable.
    pub fn parse_list(text: &str) -> io::Result<Vec<Self>> {
        let parse = |(item, position)| {
            let address = Self::from(item);
            match address.check_connectable() {
                Ok(()) => Ok(address),
                Err(error) => Err(invalid_address_error(format!("address {position}: {error}"))),
            }
        };

        split_list(text).zip(1_usize..).map(parse).collect()
    }

    /// Returns the IP address and port, or `None` for a host name and for a Unix domain socket.
    pub fn socket_addr(&self) -> Option<SocketAddr> {
        match self.0 {
            AddressKind::Socket(addr) => Some(addr),
            AddressKind::HostPort(_) | AddressKind::Unix(_) => None,
        }
    }

    /// Returns whether this is an IP address of the loopback interface, with a port.
    #[doc(hidden)]
    pub fn is_loopback(&self) -> bool {
        self.socket_addr().is_some_and(|addr| addr.ip().to_canonical().is_loopback())
    }

    /// Returns the host name without its port, or `None` for an IP address and for a Unix domain socket.
    pub fn host(&self) -> Option<&str> {
        match &self.0 {
            AddressKind::HostPort(name) => {
                Some(name.rsplit_once(':').map_or(name.as_str(), |(host, _)| host))
            }
            AddressKind::Socket(_) | AddressKind::Unix(_) => None,
        }
    }

    /// Returns the host name with its port, or `None` for an IP address and for a Unix domain socket.
    pub(crate) fn host_and_port(&self) -> Option<&str> {
        match &self.0 {
            AddressKind::HostPort(name) => Some(name),
            AddressKind::Socket(_) | AddressKind::Unix(_) => None,
        }
    }

    /// Checks whether a client can connect to this kind of address, without using the network.
    ///
    /// ```
    /// use rpcnet::Address;
    ///
    /// assert!(Address::from("orders.internal:7000").check_connectable().is_ok());
    /// let error = Address::from("http://orders.internal:7000").check_connectable().unwrap_err();
    /// assert_eq!(error.to_string(), "it is a URL; use `host:port`, such as `orders.internal:7000`");
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an error with the correct form if the address is not `host:port`, or if it is one on which only a server can
    /// listen, such as `0.0.0.0:7000`.
    pub fn check_connectable(&self) -> io::Result<()> {
        self.check_form()?;
        let has_port = match &self.0 {
            AddressKind::Socket(addr) => addr.port() != 0,
            AddressKind::HostPort(name) => !name.ends_with(":0"),
            AddressKind::Unix(_) => true,
        };
        if !has_port {
            return Err(invalid_address_error(
                "port 0 is only valid for a server, which then chooses a free port; use `host:port` with the port from \
                 `Server::local_addr()`",
            ));
        }
        match self.socket_addr().filter(|addr| !is_single_host(*addr)) {
            Some(addr) if addr.ip().is_unspecified() => Err(invalid_address_error(format!(
                "{} stands for all interfaces of a server; use `host:port` with an address of the server's host, such as \
                 `127.0.0.1:{}` on the same host",
                addr.ip(),
                addr.port()
            ))),
            Some(addr) => Err(invalid_address_error(format!(
                "{} stands for several hosts; use `host:port` with the address of one host",
                addr.ip()
            ))),
            None => Ok(()),
        }
    }

    /// Checks whether the address has the form `host:port`, or is a Unix domain socket. For `rpcnet-app`.
    ///
    /// The text can be a secret, so the example in the error takes only an IP address or a whole `host:port` from it.
    #[doc(hidden)]
    pub fn check_form(&self) -> io::Result<()> {
        let Some((problem, example)) = self.host_and_port().and_then(find_problem) else { return Ok(()) };
        let has_login = self.host_and_port().is_some_and(|text| text.contains('@'));
        let is_invalid = Self::from(&example).host_and_port().and_then(find_problem).is_some();
        let example = if has_login || is_invalid { EXAMPLE } else { &example };
        Err(invalid_address_error(format!("{problem}; use `host:port`, such as `{example}`")))
    }

    /// Returns the path of a Unix domain socket, or `None` for an abstract socket and for every other address.
    pub fn path(&self) -> Option<&Path> {
        self.unix_socket_name().filter(|path| !is_abstract_socket(path))
    }

    /// Returns the path of a Unix domain socket, or the name of an abstract socket after a zero byte.
    pub(crate) fn unix_socket_name(&self) -> Option<&Path> {
        match &self.0 {
            AddressKind::Unix(path) => Some(path),
            AddressKind::Socket(_) | AddressKind::HostPort(_) => None,
        }
    }
}

fn invalid_address_error(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, message.into())
}

/// Returns whether an address belongs to one host, unlike `0.0.0.0` and multicast addresses.
fn is_single_host(addr: SocketAddr) -> bool {
    let is_broadcast = matches!(addr, SocketAddr::V4(addr) if addr.ip().is_broadcast());
    !addr.ip().is_unspecified() && !addr.ip().is_multicast() && !is_broadcast
}

/// Returns the reason why `text` is not a host name with a port, and a similar address in the correct form.
fn find_problem(text: &str) -> Option<(&'static str, String)> {
    let with_port = |host: &str| {
        let ip = strip_brackets(host);
        if ip.parse::<IpAddr>().is_ok() || is_ipv6_with_zone(ip) {
            format!("{host}:7000")
        } else {
            EXAMPLE.to_owned()
        }
    };
    if let Some(problem) = find_stray_character(text) {
        return Some(problem);
    }
    if let Some((_, rest)) = text.split_once("://") {
        let host = rest.split('/').find(|part| !part.is_empty()).unwrap_or_default();
        return Some(("it is a URL", if host.contains(':') { host.to_owned() } else { with_port(host) }));
    }
    if text.parse::<Ipv6Addr>().is_ok() || is_ipv6_with_zone(text) {
        return Some(("it is an IPv6 address without brackets and port", with_port(&format!("[{text}]"))));
    }
    let item = unquote(text.trim_matches(['[', ']']));
    if text.starts_with('[') && item.matches(':').count() == 1 && !item.contains(']') {
        return Some(("it is in the brackets of a list, which needs only commas", item.to_owned()));
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => (host, port),
        _ if text.is_empty() => return Some(("it is empty", with_port("127.0.0.1"))),
        _ if text.parse::<u16>().is_ok() => return Some(("it has no host", format!("127.0.0.1:{text}"))),
        _ => return Some(("it has no port", with_port(text))),
    };
    if host.is_empty() {
        return Some(("it has no host", format!("127.0.0.1:{port}")));
    }
    // An IPv6 address with the name of an interface is resolved like a host name.
    let unbracketed = strip_brackets(host);
    let is_ipv6 =
        is_ipv6_with_zone(unbracketed) || host != unbracketed && unbracketed.parse::<Ipv6Addr>().is_ok();
    if !is_ipv6 && host.contains(['/', '@', '[', ']', ':', '=', '$', '{', '"', '\'']) {
        return Some(("its host name is invalid", EXAMPLE.to_owned()));
    }
    port.parse::<u16>().is_err().then(|| ("its port is not a number up to 65535", with_port(host)))
}

/// Finds a list in the place of one address, and characters that no address contains.
fn find_stray_character(text: &str) -> Option<(&'static str, String)> {
    let is_stray = |c: char| is_blank(c) || c.is_control() || matches!(c, ',' | ';');
    let problem = match text.chars().find(|&c| is_stray(c))? {
        ',' => "it contains a comma",
        ';' => "it contains a semicolon",
        '\n' | '\r' => "it contains a line break",
        c if c.is_whitespace() => "it contains a space",
        _ => "it contains an invisible character",
    };

    let is_valid = |part: &&str| Address::from(*part).check_form().is_ok();
    let mut addresses = text.split(is_stray).filter(is_valid);
    if let (Some(first), Some(_)) = (addresses.next(), addresses.next()) {
        return Some(("it is a list, but only one address is expected", first.to_owned()));
    }

    let joined = text.replace(is_stray, "");
    let first_valid = text.split(is_stray).find(is_valid);
    let example = Some(&*joined).filter(is_valid).or(first_valid).unwrap_or(EXAMPLE);
    Some((problem, example.to_owned()))
}

/// Returns whether `host` is an IPv6 address with a zone, such as `fe80::1%eth0`.
fn is_ipv6_with_zone(host: &str) -> bool {
    let is_zone = |zone: &str| !zone.is_empty() && !zone.contains([':', ']']);
    host.split_once('%').is_some_and(|(ip, zone)| ip.parse::<Ipv6Addr>().is_ok() && is_zone(zone))
}

/// Removes the brackets around an IPv6 address.
pub(super) fn strip_brackets(host: &str) -> &str {
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

fn parse_ipv4_in_brackets(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.strip_prefix('[')?.split_once("]:")?;
    Some(SocketAddrV4::new(ip.parse().ok()?, port.parse().ok()?).into())
}

pub(crate) fn is_abstract_socket(name: &Path) -> bool {
    name.as_os_str().as_encoded_bytes().starts_with(b"\0")
}

/// Formats a socket path, or `@` and the name of an abstract socket.
pub(crate) fn display_socket_name(name: &Path) -> String {
    let text = name.to_string_lossy();
    text.strip_prefix('\0').map_or_else(|| text.to_string(), |name| format!("@{name}"))
}

fn parse_unix_socket_name(text: &str) -> PathBuf {
    match text.strip_prefix('@') {
        Some(name) => format!("\0{name}").into(),
        None => text.into(),
    }
}

/// Converts an IPv4 address in IPv6 notation, such as `::ffff:127.0.0.1`, into the IPv4 address. Sockets that accept both
/// versions report the addresses of IPv4 clients in this notation.
pub(super) fn unmap_ipv4(addr: SocketAddr) -> SocketAddr {
    match addr.ip().to_canonical() {
        ip if ip.is_ipv4() => SocketAddr::new(ip, addr.port()),
        _ => addr,
    }
}

impl From<SocketAddr> for Address {
    fn from(addr: SocketAddr) -> Self {
        Self(AddressKind::Socket(unmap_ipv4(addr)))
    }
}

impl From<&str> for Address {
    fn from(text: &str) -> Self {
        let text = unquote(text);
        match text.strip_prefix("unix:") {
            Some(path) => Self(AddressKind::Unix(parse_unix_socket_name(path))),
            None => text
                .parse::<SocketAddr>()
                .ok()
                .or_else(|| parse_ipv4_in_brackets(text))
                .map_or_else(|| Self(AddressKind::HostPort(text.to_owned())), Self::from),
        }
    }
}

impl From<&Path> for Address {
    /// Returns the address of the Unix domain socket with this path.
    fn from(path: &Path) -> Self {
        // As text, `unix:@name` is an abstract socket. The prefix `./` keeps a file `@name` distinct from it.
        let looks_abstract = path.as_os_str().as_encoded_bytes().starts_with(b"@");
        Self(AddressKind::Unix(if looks_abstract { Path::new(".").join(path) } else { path.to_owned() }))
    }
}

impl From<PathBuf> for Address {
    fn from(path: PathBuf) -> Self {
        path.as_path().into()
    }
}

impl From<&PathBuf> for Address {
    fn from(path: &PathBuf) -> Self {
        path.as_path().into()
    }
}

impl From<String> for Address {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl From<&String> for Address {
    fn from(text: &String) -> Self {
        text.as_str().into()
    }
}

impl From<&Address> for Address {
    fn from(address: &Address) -> Self {
        address.clone()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            AddressKind::Socket(addr) => addr.fmt(f),
            // An invalid name can contain a line break, which would look like a second message in a log.
            AddressKind::HostPort(name) => name.escape_debug().fmt(f),
            AddressKind::Unix(path) => write!(f, "unix:{}", display_socket_name(path)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn displays_an_address_as_the_text_it_was_parsed_from() {
        let texts = [
            "127.0.0.1:80",
            "[::1]:80",
            "host:80",
            "unix:/run/x.sock",
            "unix:x",
            "unix:@x",
            "unix:",
            "unix:7000",
        ];
        for text in texts {
            assert_eq!(Address::from(text).to_string(), text);
        }
    }

    #[test]
    fn distinguishes_a_file_from_an_abstract_socket() {
        let file = Address::from(Path::new("@x"));
        assert_eq!((file.path(), file.to_string()), (Some(Path::new("./@x")), "unix:./@x".to_owned()));
        assert_eq!(Address::from(file.to_string()), file);
        assert_eq!((Address::from("unix:@x").path(), Address::from("host:80").path()), (None, None));
    }

    #[test]
    fn explains_addresses_that_no_client_can_connect_to() {
        let cases = [
            ("http://orders:7000/x", "it is a URL; use `host:port`, such as `orders:7000`"),
            ("127.0.0.1:\n7000", "it contains a line break; use `host:port`, such as `127.0.0.1:7000`"),
            ("a:1 b:1", "it is a list, but only one address is expected; use `host:port`, such as `a:1`"),
            ("a:1,b:1", "it is a list, but only one address is expected; use `host:port`, such as `a:1`"),
            ("a:1,", "it contains a comma; use `host:port`, such as `a:1`"),
            ("a:1 # first", "it contains a space; use `host:port`, such as `a:1`"),
            ("a b", "it contains a space; use `host:port`, such as `orders.internal:7000`"),
            ("${HOST}:7000", "its host name is invalid"),
            ("[::1]:70000", "its port is not a number up to 65535; use `host:port`, such as `[::1]:7000`"),
            ("fe80::1%eth0", "use `host:port`, such as `[fe80::1%eth0]:7000`"),
            ("[fe80::1%eth0]", "use `host:port`, such as `[fe80::1%eth0]:7000`"),
            ("0.0.0.0", "it has no port; use `host:port`, such as `0.0.0.0:7000`"),
            ("[::ffff:127.0.0.1]", "it has no port; use `host:port`, such as `[::ffff:127.0.0.1]:7000`"),
            ("::1", "use `host:port`, such as `[::1]:7000`"),
            (":7000", "it has no host; use `host:port`, such as `127.0.0.1:7000`"),
            ("orders:70000", "its port is not a number up to 65535; use `host:port`"),
            ("orders/x:7000", "its host name is invalid; use `host:port`"),
            ("", "it is empty; use `host:port`"),
            ("0.0.0.0:7000", "0.0.0.0 stands for all interfaces of a server; use `host:port`"),
            ("[::]:7000", ":: stands for all interfaces of a server"),
            ("224.0.0.1:7000", "224.0.0.1 stands for several hosts"),
            ("127.0.0.1:0", "port 0 is only valid for a server"),
            ("orders:0", "port 0 is only valid for a server"),
        ];
        for (text, expected) in cases {
            let error = Address::from(text).check_connectable().expect_err(text);
            assert!(error.to_string().contains(expected), "{text}: {error}");
            assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
        }
        let valid = ["orders:7000", "localhost:1", "[::1]:80", "unix:/run/x.sock", "[::ffff:127.0.0.1]:80"];
        for text in valid.into_iter().chain(["fe80::1%eth0:7000", "[fe80::1%eth0]:7000", "[fe80::1%3]:7000"])
        {
            Address::from(text).check_connectable().expect(text);
        }
    }

    #[test]
    fn the_error_for_a_list_contains_no_secret() {
        for text in
            ["hunter2", "ann:hunter2", "hunter2:x", "https://hunter2", "redis://hunter2:1/x@db", "[hunter2]"]
        {
            let error = Address::parse_list(text).unwrap_err().to_string();
            assert!(!error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn ignores_white_space_and_quotes_around_an_address() {
        for clean in ["127.0.0.1:80", "orders:80", "unix:/run/my orders.sock"] {
            for typed in [format!("{clean}\r\n"), format!("\u{feff} {clean}\u{a0}"), format!("\"{clean}\"")] {
                assert_eq!(Address::from(&typed).to_string(), clean, "{typed:?}");
            }
        }
    }

    #[test]
    fn parses_lists_as_people_type_them() {
        let lists = [
            "a:1,[::1]:2",
            "a:1, [::1]:2,",
            " a:1 [::1]:2",
            "a:1\r\n[::1]:2\r\n",
            "'a:1'; \"[::1]:2\"",
            "\u{feff}a:1,,[::1]:2",
        ];
        for text in lists {
            assert_eq!(Address::parse_list(text).unwrap(), ["a:1".into(), "[::1]:2".into()], "{text:?}");
        }
        for text in ["", " \n", ",", "\"\""] {
            assert_eq!(Address::parse_list(text).unwrap(), [], "{text:?}");
        }

        let error = Address::parse_list("a:1, b").unwrap_err().to_string();
        assert_eq!(error, "address 2: it has no port; use `host:port`, such as `orders.internal:7000`");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn resolves_the_name_of_an_interface_to_its_number() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let resolve = |text: &str| runtime.block_on(Address::from(text).resolve());

        assert_eq!(resolve("[fe80::11%lo]:7012").unwrap(), ["[fe80::11%1]:7012".parse().unwrap()]);
        let error = resolve("[fe80::11%none7]:7012").unwrap_err().to_string();
        assert!(error.contains("`none7` is not a network interface of this host"), "{error}");
    }

    #[test]
    fn an_ipv4_address_in_ipv6_notation_is_the_ipv4_address() {
        let address = Address::from("[::ffff:127.0.0.1]:80");
        assert_eq!(address, Address::from("127.0.0.1:80"));
        assert_eq!(address.to_string(), "127.0.0.1:80");
        assert_eq!(Address::from("a\nb:80").to_string(), "a\\nb:80");
    }
}
