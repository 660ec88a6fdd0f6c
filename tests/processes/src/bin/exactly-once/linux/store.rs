//! The store for the idempotency records of the workers.

/// A kind of store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum StoreKind {
    Memory,
    Redb,
    Redis,
    RedisSentinel,
    RedisCluster,
    Postgres,
}

impl StoreKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Redb => "redb",
            Self::Redis => "redis",
            Self::RedisSentinel => "redis-sentinel",
            Self::RedisCluster => "redis-cluster",
            Self::Postgres => "postgres",
        }
    }

    /// Returns whether the records are in a database that all workers use.
    pub(crate) fn is_shared(self) -> bool {
        !matches!(self, Self::Memory | Self::Redb)
    }
}
