//! Creates and upgrades the tables in the schema `rpcnet`, or in that of a namespace.

use std::time::Duration;

use rpcnet::workspace::namespace_name;
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection, Row};

use crate::{connections::Connections, error::DatabaseError, requirements, sql::limit_lock_waits};

/// Other processes can be creating the schema at the same time.
pub(crate) const INSTALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The advisory lock that serializes concurrent upgrades: "rpcnet" in ASCII.
const UPGRADE_LOCK: i64 = 0x7270_636e_6574;

/// The name of the schema without a namespace, which the SQL files use.
pub(crate) const DEFAULT_SCHEMA: &str = "rpcnet";

/// Returns the name of the schema of a namespace. It needs no quotes.
pub(crate) fn schema_name(namespace: Option<&str>) -> Result<String, String> {
    namespace.map_or_else(|| Ok(DEFAULT_SCHEMA.to_owned()), namespace_name)
}

/// The tables of one part of this crate. Each part has its own version in the table `rpcnet.versions`.
#[derive(Debug)]
pub(crate) struct Schema {
    /// The name of the part, in the plural.
    pub(crate) part: &'static str,
    /// The SQL statements of each version, starting with version 1. Never change a released one: append another.
    pub(crate) steps: &'static [&'static str],
    /// The tables of the part, each with the rights that its statements need.
    pub(crate) rights: &'static [(&'static str, &'static str)],
}

pub(crate) const READ_AND_WRITE: &str = "SELECT, INSERT, UPDATE, DELETE";

impl Schema {
    /// Returns one SQL statement that applies the missing steps. It is atomic, and can run repeatedly.
    pub(crate) fn script(&self, schema: &str) -> String {
        Self::script_of(&[self], schema)
    }

    /// Like [`script`](Self::script), for several parts in their order.
    pub(crate) fn script_of(parts: &[&Self], schema: &str) -> String {
        let mut script = format!(
            "DO $rpcnet$ BEGIN
PERFORM pg_advisory_xact_lock({UPGRADE_LOCK});
IF to_regnamespace('{schema}') IS NULL THEN CREATE SCHEMA {schema}; END IF;
CREATE TABLE IF NOT EXISTS rpcnet.versions (part text, version integer, PRIMARY KEY (part, version));
"
        );
        let steps =
            parts.iter().flat_map(|of| (1..).zip(of.steps).map(|(version, step)| (of.part, version, step)));
        for (part, version, step) in steps {
            script += &format!(
                "
IF NOT EXISTS (SELECT FROM rpcnet.versions WHERE part = '{part}' AND version = {version}) THEN
{step}
INSERT INTO rpcnet.versions VALUES ('{part}', {version});
END IF;
"
            );
        }

        script.replace("rpcnet.", &format!("{schema}.")) + "END $rpcnet$;\n"
    }

    /// Checks the server and the rights, and applies the missing steps. If none is missing, the user of the connection needs no right to
    /// create tables.
    pub(crate) async fn install(
        &self,
        connection: &mut PgConnection,
        schema: &str,
    ) -> Result<(), DatabaseError> {
        let supported = self.steps.len() as i32;
        requirements::check_version(connection).await?;

        let rights = connection
            .fetch_one(AssertSqlSafe(requirements::missing_rights_sql(self.rights, schema)))
            .await?;
        requirements::check_rights(&rights, self.steps, schema)?;

        if self.installed_version(connection, schema).await? < supported {
            // At a stricter level, the script would not see the work of the process for which it has waited.
            let mut transaction = connection.begin_with("BEGIN ISOLATION LEVEL READ COMMITTED").await?;
            let script = format!("SELECT {}; {}", limit_lock_waits(INSTALL_TIMEOUT), self.script(schema));
            transaction.execute(AssertSqlSafe(script)).await?;
            transaction.commit().await?;
        }

        match self.installed_version(connection, schema).await? {
            found if found > supported => {
                Err(DatabaseError::NewerSchema { part: self.part, found, supported })
            }
            _ => Ok(()),
        }
    }

    /// Like [`install`](Self::install), for a store that is open, and therefore has the table `versions`.
    pub(crate) async fn install_further_part(
        &self,
        connections: &Connections,
        schema: &str,
        timeout: Duration,
    ) -> Result<(), DatabaseError> {
        let supported = self.steps.len() as i32;
        let read_version = self.version_sql(schema);

        let rights = connections.run(&requirements::missing_rights_sql(self.rights, schema), timeout).await?;
        requirements::check_rights(&rights, self.steps, schema)?;

        let mut found: i32 = connections.run(&read_version, timeout).await?.try_get(0)?;
        if found < supported {
            // The log would otherwise get the notice that `versions` exists.
            let statements =
                format!("SET LOCAL client_min_messages = warning; {} {read_version}", self.script(schema));
            found = connections.run(&statements, timeout.max(INSTALL_TIMEOUT)).await?.try_get(0)?;
        }

        if found > supported {
            return Err(DatabaseError::NewerSchema { part: self.part, found, supported });
        }
        Ok(())
    }

    /// Returns whether an open store has this part. It needs no right besides those of the store.
    pub(crate) async fn is_installed(
        &self,
        connections: &Connections,
        schema: &str,
        timeout: Duration,
    ) -> Result<bool, DatabaseError> {
        let supported = self.steps.len() as i32;

        match connections.run(&self.version_sql(schema), timeout).await?.try_get(0)? {
            found if found > supported => {
                Err(DatabaseError::NewerSchema { part: self.part, found, supported })
            }
            found => Ok(found == supported),
        }
    }

    fn version_sql(&self, schema: &str) -> String {
        format!("SELECT coalesce(max(version), 0) FROM {schema}.versions WHERE part = '{}'", self.part)
    }

    async fn installed_version(
        &self,
        connection: &mut PgConnection,
        schema: &str,
    ) -> Result<i32, DatabaseError> {
        // Without prepared statements, which PgBouncer does not always support.
        let exists = format!("SELECT to_regclass('{schema}.versions') IS NOT NULL");
        let exists = connection.fetch_one(AssertSqlSafe(exists)).await?;
        if !exists.try_get::<bool, _>(0)? {
            return Ok(0);
        }

        Ok(connection.fetch_one(AssertSqlSafe(self.version_sql(schema))).await?.try_get(0)?)
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;
    use crate::test_server::TestPostgres;

    const CREATE: &str = "CREATE TABLE rpcnet.orders (id bigint);";
    const FIRST: Schema = Schema { part: "orders", steps: &[CREATE], rights: &[] };
    const SECOND: Schema =
        Schema { part: "orders", steps: &[CREATE, "ALTER TABLE rpcnet.orders ADD note text;"], rights: &[] };

    async fn install(schema: &Schema, url: &str) -> Result<(), DatabaseError> {
        schema.install(&mut PgConnection::connect(url).await?, DEFAULT_SCHEMA).await
    }

    #[tokio::test]
    #[ignore = "needs PostgreSQL"]
    async fn concurrent_upgrades_apply_each_step_once_and_an_older_release_is_rejected() {
        let postgres = TestPostgres::spawn_with(&["default_transaction_isolation=serializable"]);
        let url = postgres.url();

        for schema in [&FIRST, &SECOND] {
            tokio::try_join!(install(schema, &url), install(schema, &url), install(schema, &url)).unwrap();
        }
        assert_eq!(postgres.sql(&SECOND.script(DEFAULT_SCHEMA)), "");
        assert_eq!(postgres.sql("SELECT count(note) FROM rpcnet.orders"), "0");

        let error = install(&FIRST, &url).await.unwrap_err().to_string();
        assert!(error.contains("schema version 2, but this release of RpcNet reads version 1"), "{error}");
    }
}
