//! The frameworks that are compared.

use std::{fmt, path::Path};

/// The framework of a sample crate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Framework {
    /// No framework: types and plain functions.
    Baseline,
    RpcNet,
    Tarpc,
    Tonic,
}

impl Framework {
    pub(crate) const ALL: [Self; 4] = [Self::Baseline, Self::RpcNet, Self::Tarpc, Self::Tonic];

    /// Returns the name, which is also the name of the crate's folder.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Baseline => "baseline",
            Self::RpcNet => "rpcnet",
            Self::Tarpc => "tarpc",
            Self::Tonic => "tonic",
        }
    }

    /// Returns the name of the sample crate.
    pub(crate) fn package(self) -> String {
        format!("sample-{}", self.name())
    }

    /// Returns the dependencies whose versions are reported.
    pub(crate) const fn reported_dependencies(self) -> &'static [&'static str] {
        match self {
            Self::Baseline => &["tokio", "serde"],
            Self::RpcNet => &["rpcnet-app"],
            Self::Tarpc => &["tarpc"],
            Self::Tonic => &["tonic", "prost"],
        }
    }

    /// Returns the manifest of the sample crate. `repository` is the path to the crates of RpcNet.
    pub(crate) fn manifest(self, repository: &Path) -> String {
        let manifest = match self {
            Self::Baseline => include_str!("templates/baseline.toml"),
            Self::RpcNet => include_str!("templates/rpcnet.toml"),
            Self::Tarpc => include_str!("templates/tarpc.toml"),
            Self::Tonic => include_str!("templates/tonic.toml"),
        };
        manifest.replace("{repository}", &repository.to_string_lossy())
    }
}

impl fmt::Display for Framework {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}
