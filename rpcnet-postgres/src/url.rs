//! Reads the URL of a database without logging its values.

use sqlx::postgres::PgConnectOptions;
use tracing::subscriber::{NoSubscriber, with_default};

use crate::error::DatabaseError;

/// The parameters that sqlx reads, besides `options[name]`.
const PARAMETERS: [&str; 18] = [
    "application_name",
    "dbname",
    "host",
    "hostaddr",
    "options",
    "password",
    "port",
    "ssl-ca",
    "ssl-cert",
    "ssl-key",
    "ssl-mode",
    "ssl-root-cert",
    "sslcert",
    "sslkey",
    "sslmode",
    "sslrootcert",
    "statement-cache-capacity",
    "user",
];

/// Returns the connection settings in a URL, and warns about each parameter that has no effect.
pub(crate) fn parse(url: &str) -> Result<PgConnectOptions, DatabaseError> {
    let url = rpcnet::private::text::unquote(url);

    // sqlx accepts any scheme.
    if !url.starts_with("postgres://") && !url.starts_with("postgresql://") {
        return Err(DatabaseError::Settings);
    }

    // sqlx logs an unknown parameter with its value, which can be the password after a misspelled name.
    let options = with_default(NoSubscriber::new(), || url.parse()).map_err(|_| DatabaseError::Settings)?;
    for parameter in unknown_parameters(url) {
        tracing::warn!(
            parameter,
            "the URL of PostgreSQL has an unknown parameter, which is ignored: correct or remove it"
        );
    }
    Ok(options)
}

fn unknown_parameters(url: &str) -> impl Iterator<Item = &str> {
    let query = url.split_once('?').map_or("", |(_, query)| query);
    let names = query.split('&').filter_map(|pair| Some(pair.split_once('=')?.0));

    names.filter(|name| !PARAMETERS.contains(name) && !name.starts_with("options"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;
    use tracing::{Event, Metadata, Subscriber, field::Field, span};

    use super::*;

    /// Collects the values of all fields.
    struct Log(Arc<Mutex<String>>);

    impl Subscriber for Log {
        fn event(&self, event: &Event<'_>) {
            event.record(&mut |_: &Field, value: &dyn std::fmt::Debug| {
                *self.0.lock() += &format!("{value:?} ");
            });
        }

        fn enabled(&self, _: &Metadata<'_>) -> bool {
            true
        }

        fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
            span::Id::from_u64(1)
        }

        fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
        fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
        fn enter(&self, _: &span::Id) {}
        fn exit(&self, _: &span::Id) {}
    }

    #[test]
    fn an_unknown_parameter_is_logged_without_its_value() {
        let log = Arc::default();
        let url = "postgres://shop@db/orders?sslmode=require&pasword=hunter2";
        let options = with_default(Log(Arc::clone(&log)), || parse(url)).unwrap();

        let log = log.lock();
        assert_eq!(options.get_database(), Some("orders"));
        assert!(log.contains("pasword") && !log.contains("hunter2") && !log.contains("sslmode"), "{log}");
    }

    #[test]
    fn rejects_the_url_of_another_database() {
        assert!(matches!(parse("mysql://shop@db/orders"), Err(DatabaseError::Settings)));
    }
}
