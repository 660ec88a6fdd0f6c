//! Sets each duration and each size to zero and to its maximum, and makes calls.

use std::{num::NonZeroUsize, time::Duration};

use uuid::Uuid;

use crate::{
    CacheLimits, CallOptions, Channel, ChannelBuilder, Context, Limits, Server, ServerBuilder, rpc_trait,
    transport::memory::{MemoryHost, MemoryNetwork},
};

#[rpc_trait(crate = crate)]
trait Accounts {
    #[rpc(idempotent)]
    async fn balance(&self, account: String) -> crate::Result<u64>;
    async fn charge(&self, request_id: Uuid, account: String) -> crate::Result<u64>;
}

struct AccountService;

impl Accounts for AccountService {
    async fn balance(&self, _account: String) -> crate::Result<u64> {
        tokio::time::sleep(Duration::from_millis(10)).await;
        Ok(1)
    }

    async fn charge(&self, _request_id: Uuid, _account: String) -> crate::Result<u64> {
        assert!(Context::current().is_some());
        Ok(2)
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Extreme {
    Zero,
    Max,
}

impl Extreme {
    fn duration(self) -> Duration {
        if self == Self::Zero { Duration::ZERO } else { Duration::MAX }
    }

    fn size(self) -> usize {
        if self == Self::Zero { 0 } else { usize::MAX }
    }

    fn number(self) -> u32 {
        if self == Self::Zero { 0 } else { u32::MAX }
    }
}

/// The settings of one type, each with a function that sets it.
type SettingsTable<T> = &'static [(&'static str, fn(T, Extreme) -> T)];

/// A row for a public field.
macro_rules! field {
    ($name:ident, $value:ident) => {
        (stringify!($name), |mut settings, extreme| {
            settings.$name = extreme.$value();
            settings
        })
    };
}

/// A row for a method of a builder.
macro_rules! method {
    ($name:ident, $value:ident) => {
        (stringify!($name), |builder, extreme| builder.$name(extreme.$value()))
    };
}

const LIMITS: SettingsTable<Limits> = &[
    field!(message_bytes_max, number),
    field!(calls_max, number),
    field!(streams_max, number),
    field!(stream_window, number),
    field!(buffered_bytes_max, size),
    field!(unsent_bytes_max, size),
    field!(queued_bytes_max, size),
    field!(handshake_timeout, duration),
    field!(keepalive_interval, duration),
    field!(keepalive_timeout, duration),
];

const CACHE_LIMITS: SettingsTable<CacheLimits> = &[
    field!(window, duration),
    field!(entries_max, size),
    field!(bytes_max, size),
    field!(response_bytes_max, size),
    ("caller_percent", |mut limits, extreme| {
        limits.caller_percent = extreme.number() as u8;
        limits
    }),
];

const SERVER: SettingsTable<ServerBuilder> = &[
    method!(connections_max, size),
    method!(concurrent_calls_max, size),
    method!(queued_calls_max, size),
    method!(request_bytes_max, size),
    method!(shutdown_timeout, duration),
];

const CHANNEL: SettingsTable<ChannelBuilder> = &[
    method!(connect_timeout, duration),
    ("connections", |builder, extreme| {
        builder.connections(NonZeroUsize::new(extreme.size()).unwrap_or(NonZeroUsize::MIN))
    }),
    ("options.timeout", |builder, extreme| builder.options(CallOptions::new().timeout(extreme.duration()))),
];

/// Settings that allow nothing if they are zero: calls then fail, but neither hang nor panic.
const ZERO_ALLOWS_NOTHING: [&str; 6] =
    ["message_bytes_max", "calls_max", "entries_max", "caller_percent", "connections_max", "options.timeout"];

async fn for_each_setting<T>(
    table: SettingsTable<T>,
    check: impl AsyncFn(fn(T, Extreme) -> T, Extreme) -> Result<(), String>,
) {
    for (name, set) in table {
        for extreme in [Extreme::Zero, Extreme::Max] {
            let result = check(*set, extreme).await;
            let allows_nothing = extreme == Extreme::Zero && ZERO_ALLOWS_NOTHING.contains(name);
            assert_eq!(result.is_err(), allows_nothing, "{name}, {extreme:?}: {result:?}");
        }
    }
}

/// Starts a server, makes calls, lets the connection idle, makes further calls, and shuts the server down.
async fn make_calls(
    server: impl FnOnce(ServerBuilder) -> ServerBuilder,
    channel: impl FnOnce(ChannelBuilder) -> ChannelBuilder,
) -> Result<(), String> {
    let network = MemoryNetwork::new(1);
    let [server_host, client_host]: [MemoryHost; 2] = [1, 2].map(|host| network.host([10, 0, 0, host]));
    let builder = Server::builder().service(AccountsServer::new(AccountService)).transport(server_host);
    let server = server(builder).bind("10.0.0.1:7000").await.map_err(|error| error.to_string())?;
    let (address, stop) = (server.local_addr(), tokio::sync::oneshot::channel::<()>());
    let serving = tokio::spawn(server.serve_with_shutdown(async move { drop(stop.1.await) }));
    let accounts =
        AccountsClient::new(channel(Channel::builder(address).transport(client_host)).connect_lazy());
    let calls = async {
        for _ in 0..2 {
            accounts.balance("a".into()).await.map_err(|error| error.to_string())?;
            accounts.charge(Uuid::new_v4(), "a".into()).await.map_err(|error| error.to_string())?;
            tokio::time::sleep(Duration::from_secs(200)).await;
        }
        Ok(())
    };
    let result = tokio::time::timeout(Duration::from_secs(600), calls).await.expect("no call hangs");
    drop((stop.0, accounts));
    tokio::time::timeout(Duration::from_secs(600), serving)
        .await
        .expect("the server stops")
        .expect("no panic");
    result
}

#[tokio::test(start_paused = true)]
async fn limits_accept_zero_and_the_maximum() {
    let fields = format!("{:?}", Limits::default()).matches(": ").count();
    assert_eq!(LIMITS.len(), fields, "add the new setting to the table");
    for_each_setting(LIMITS, async |set, extreme| {
        let limits = set(Limits::default(), extreme);
        make_calls(|server| server.limits(limits), |channel| channel).await
    })
    .await;
    // The limits of a client do not concern the calls that it sends, except for its own queue and the size of responses.
    for (name, set) in LIMITS {
        for extreme in [Extreme::Zero, Extreme::Max] {
            let limits = set(Limits::default(), extreme);
            let result = make_calls(|server| server, |channel| channel.limits(limits)).await;
            let is_size = ["message_bytes_max", "queued_bytes_max"].contains(name);
            assert!(result.is_ok() || is_size && extreme == Extreme::Zero, "{name}, {extreme:?}: {result:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn servers_accept_zero_and_the_maximum() {
    for_each_setting(SERVER, async |set, extreme| {
        make_calls(|server| set(server, extreme), |channel| channel).await
    })
    .await;
    for_each_setting(CACHE_LIMITS, async |set, extreme| {
        let limits = set(CacheLimits::default(), extreme);
        make_calls(|server| server.cache_limits(limits), |channel| channel).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn channels_accept_zero_and_the_maximum() {
    for_each_setting(CHANNEL, async |set, extreme| {
        make_calls(|server| server, |channel| set(channel, extreme)).await
    })
    .await;
}

#[cfg(feature = "development")]
#[tokio::test(start_paused = true)]
async fn tls_accepts_zero_and_the_maximum() {
    use crate::transport::tls::{Tls, TlsBuilder, development::CertificateAuthority};
    const TLS: SettingsTable<TlsBuilder> = &[
        method!(handshake_timeout, duration),
        method!(handshakes_max, size),
        method!(reload_interval, duration),
    ];
    let authority = CertificateAuthority::new().expect("a new authority");
    let own = authority.issue(["10.0.0.1"]).expect("a valid name");
    let network = MemoryNetwork::new(1);
    for_each_setting(TLS, async |set, extreme| {
        let tls = |host: u8| {
            let builder = Tls::builder()
                .certificate(own.chain.clone(), own.key.clone())
                .roots(authority.roots())
                .allow_development_anywhere()
                .underlying_transport(network.host([10, 0, 0, host]));
            set(builder, extreme).build().expect("valid settings")
        };
        let limits = CacheLimits::with_window(Duration::from_secs(300));
        make_calls(
            |server| server.transport(tls(1)).cache_limits(limits),
            |channel| channel.transport(tls(2)),
        )
        .await
    })
    .await;
}
